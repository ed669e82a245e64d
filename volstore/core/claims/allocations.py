"""The table of allocations, with indexes for lists and blocking queries."""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice

from volstore.core.model import Allocation
from volstore.core.store import recent, tombstones
from volstore.core.store.tables import Ordered, Sizes, Table, with_prefix
from volstore.core.store.tombstones import Tombstone, Tombstones


class Allocations:
    """Allocations by ID. Allocations that leave the table or a namespace's list are recorded in `departures`."""

    __slots__ = ("_departures", "_ids", "_recent", "_touched", "sizes", "table")

    def __init__(self, left: Tombstones) -> None:
        self.sizes = Sizes()
        self.table: Table[str, Allocation] = Table("allocations", Allocation, lambda row: row.id, sizes=self.sizes)
        self._ids: defaultdict[str, Ordered[str]] = defaultdict(Ordered)
        """By namespace."""
        self._recent: recent.Recent[str] = recent.Recent()
        self._touched = 0
        self._departures = left

    def put(self, allocation: Allocation, index: int) -> Allocation | None:
        """Add or replace a row, at FSM index `index`. Returns the previous row."""
        old = self.table.put(allocation)
        if old is None:
            self._ids[allocation.namespace].add(allocation.id)
        elif old.namespace != allocation.namespace:
            self._left(old, index)
            self._ids[allocation.namespace].add(allocation.id)
        self._recent.note((index, allocation.id))
        self._touched = index
        return old

    def remove(self, id: str, index: int) -> Allocation:
        old = self.table.remove(id)
        self._left(old, index)
        return old

    def load(self, encoded: bytes) -> Allocation:
        """Add a row of a snapshot, and return it."""
        allocation = self.table.load(encoded)
        self._ids[allocation.namespace].add(allocation.id)
        self._recent.loaded(allocation.modify_index)
        self._touched = max(self._touched, allocation.modify_index)
        return allocation

    def matching(self, prefix: str, namespace: str | None) -> Iterator[Allocation]:
        names = self._ids.keys() if namespace is None else self._ids.keys() & {namespace}
        return map(self.table.rows.__getitem__, heapq.merge(*(with_prefix(self._ids[name], prefix) for name in names)))

    def moved_since(self, id: str, index: int) -> bool:
        allocation = self.table.get(id)
        if allocation is not None:
            return allocation.modify_index > index
        return self._departures.floor > index or any(gone.id == id for gone in self._gone_since(index))

    def list_moved_since(self, prefix: str, namespace: str | None, index: int) -> bool:
        if self._departures.floor > index:
            return True
        if max(self._touched, self._departures.last_of(tombstones.ALLOCATION, None)) <= index:
            return False
        rows = list(islice(self.matching(prefix, namespace), recent.SHORT + 1))
        if len(rows) > recent.SHORT:
            if (changed := self._recent.since(index)) is None:
                return True
            rows = [row for id in changed if id.startswith(prefix) and (row := self.table.get(id)) is not None]
        return any(row.modify_index > index and namespace in (None, row.namespace) for row in rows) or any(
            gone.id.startswith(prefix) and namespace in (None, gone.namespace) for gone in self._gone_since(index)
        )

    def _gone_since(self, index: int) -> Iterator[Tombstone]:
        return (gone for gone in self._departures.since(index) if gone.kind == tombstones.ALLOCATION)

    def _left(self, old: Allocation, index: int) -> None:
        self._ids[old.namespace].remove(old.id)
        if not self._ids[old.namespace]:
            del self._ids[old.namespace]
        self._departures.record(index, tombstones.ALLOCATION, old.id, namespace=old.namespace)
