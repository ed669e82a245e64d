"""The table of standbys, with its indexes."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.core.standbys.rows import STANDBY, Standby
from volstore.core.store.rows import Note, Rows
from volstore.core.store.tables import Stored
from volstore.core.store.tombstones import Tombstones
from volstore.core.volumes.rows import Key


class Standbys:
    """Empty, and absent from the state's bytes, while there is no standby."""

    __slots__ = ("_by_node", "_by_volume", "rows")

    def __init__(self, tombstones: Tombstones, note: Note) -> None:
        self.rows = Rows(STANDBY, "standbys", Standby, lambda row: row.id, tombstones, note)
        self._by_volume: dict[Key, dict[str, Standby]] = {}
        self._by_node: dict[str, dict[Key, Standby]] = {}

    def get(self, namespace: str, volume_id: str, node_id: str) -> Standby | None:
        return self._by_volume.get((namespace, volume_id), {}).get(node_id)

    def has_queue(self, key: Key) -> bool:
        return key in self._by_volume

    def queues(self) -> list[Key]:
        """The volumes that have standbys, in order."""
        return sorted(self._by_volume)

    def of_volume(self, namespace: str, volume_id: str) -> list[Standby]:
        """The volume's queue, in order."""
        return sorted(self._by_volume.get((namespace, volume_id), {}).values(), key=lambda row: row.place)

    def on_node(self, node_id: str) -> list[Standby]:
        """By namespace and volume."""
        rows = self._by_node.get(node_id, {})
        return [rows[key] for key in sorted(rows)]

    def count_on(self, node_id: str) -> int:
        return len(self._by_node.get(node_id, ()))

    def put(self, row: Standby) -> None:
        """Its `modify_index` must be the present index."""
        self.rows.store(row)
        self._index(row)

    def remove(self, row: Standby, index: int) -> None:
        self.rows.delete(row.id, index)
        key = row.namespace, row.volume_id
        del self._by_volume[key][row.node_id], self._by_node[row.node_id][key]
        if not self._by_volume[key]:
            del self._by_volume[key]
        if not self._by_node[row.node_id]:
            del self._by_node[row.node_id]

    def _index(self, row: Standby) -> None:
        key = row.namespace, row.volume_id
        self._by_volume.setdefault(key, {})[row.node_id] = row
        self._by_node.setdefault(row.node_id, {})[key] = row

    def stored(self) -> Iterator[Stored]:
        yield Stored(self.rows, lambda row: self._index(self.rows.load(row)), bool(self.rows))
