"""The tables of replicated disks."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.core.replicas.rows import HostCopies, ReplicatedDisk, Retired, SeenCopy
from volstore.core.store.tables import Stored, Table
from volstore.protocol.replicas import Copy


class Replicas(Table[tuple[str, str], ReplicatedDisk]):
    """The disks by plugin and external ID, with the hosts' `reports` by node and the `retired` copies by their ID.

    There are no more disks than ports, so a scan is cheap.
    """

    __slots__ = ("reports", "retired")

    def __init__(self) -> None:
        super().__init__("replicas", ReplicatedDisk, lambda row: row.key)
        self.reports: Table[str, HostCopies] = Table("copy_reports", HostCopies, lambda row: row.node_id)
        self.retired: Table[str, Retired] = Table("retired_copies", Retired, lambda row: row.copy.id)

    def stored(self) -> Iterator[Stored]:
        for table in (self, self.reports, self.retired):
            yield Stored(table, table.load, bool(table))

    def on_node(self, node_id: str) -> list[ReplicatedDisk]:
        return [row for row in self if row.pair.is_on(node_id)]

    def retired_on(self, node_id: str) -> list[Retired]:
        return [row for row in self.retired if row.copy.node_id == node_id]

    def seen(self, copy: Copy) -> SeenCopy | None:
        """Return what the copy's host has last said about it, or None if its last report didn't have the copy."""
        report = self.reports.get(copy.node_id)
        return None if report is None else report.copies.get(copy.id)
