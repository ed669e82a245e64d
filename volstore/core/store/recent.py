"""Tells a blocking query whether a part of a table has changed, at a cost that doesn't grow with the table.

A short list is checked row by row. A long one is checked against the latest changes. If those don't reach back far
enough, it counts as changed: as with tombstones, the query is then answered without need. Nothing here is replicated.
"""

from __future__ import annotations

from collections import deque
from itertools import takewhile
from typing import Generic, TypeVar

K = TypeVar("K")

SHORT = 1000
"""The most rows of a list that are checked one by one."""
KEPT = 4096
"""The most changes remembered."""


class Recent(Generic[K]):
    """The keys of the rows that changed last. `note` takes an FSM index and a key, as a pair."""

    __slots__ = ("_changes", "_loaded", "note")

    def __init__(self) -> None:
        self._changes: deque[tuple[int, K]] = deque(maxlen=KEPT)
        self._loaded = 0
        self.note = self._changes.append

    def loaded(self, index: int) -> None:
        """A row of a snapshot last changed at `index`."""
        self._loaded = max(self._loaded, index)

    def since(self, index: int) -> set[K] | None:
        """The keys that changed after `index`; None if not all of them are known."""
        changes = self._changes
        if self._loaded > index or (len(changes) == changes.maxlen and changes[0][0] > index):
            return None
        return {key for _, key in takewhile(lambda change: change[0] > index, reversed(changes))}
