"""Keeps all volumes in blocks with columns, so that a search reads a few lists instead of each row.

A column has one value for each volume of a block, such as its searchable text. The first search builds the catalog.
From then on the table of volumes notes which rows change, and each search first copies those changes. The table stops
noting after MOST_CHANGES rows, and the catalog is dropped after IDLE_SECONDS, so a server on which nobody searches pays
nothing.
"""

import asyncio
import time
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import islice
from operator import attrgetter
from typing import Any

from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.core.volumes.tables import ChangedRows
from volstore.registry.http import toolkit as http

BLOCK = 500
"""A new block has so many volumes. A block that grows to twice as many is split."""
MOST_CHANGES = 20_000
"""If so many volumes change between two searches, the catalog is rebuilt."""
IDLE_SECONDS = 600.0
SLICE_SECONDS = 0.002

_key: Callable[[Volume], Key] = attrgetter("namespace", "id")


class TimeSlice:
    """A search's slice of time on the event loop.

    It is measured by the clock and not in blocks, because a block takes thirty times as long when it is read for the
    first time.
    """

    def __init__(self) -> None:
        self._begun = time.perf_counter()

    async def share(self) -> None:
        """Let other tasks run if this search has worked for SLICE_SECONDS."""
        if time.perf_counter() - self._begun >= SLICE_SECONDS:
            await http.next_slice()
            self._begun = time.perf_counter()


def searched_text(volume: Volume) -> str:
    """Return the text of a volume in which searches look."""
    return "\n".join((volume.id, volume.name, volume.external_id, *labels_of(volume))).lower()


def labels_of(volume: Volume) -> tuple[str, ...]:
    """Return each label of a volume as NAME=VALUE."""
    return tuple(map("=".join, volume.meta.items())) if volume.meta else ()


class Block:
    """A run of volumes that are neighbours in the order of namespace and ID."""

    __slots__ = ("_columns", "rows")

    def __init__(self, rows: list[Volume]) -> None:
        self.rows = rows
        self._columns: dict[Callable[[Volume], Any], list[Any]] = {}

    def column[T](self, value: Callable[[Volume], T]) -> list[T]:
        """Return the result of `value` for each row. The block caches the list under that function, so never pass a
        function that was made for a single request."""
        if value not in self._columns:
            self._columns[value] = list(map(value, self.rows))
        return self._columns[value]

    def put(self, key: Key, volume: Volume | None) -> None:
        """Add or replace a row, or remove it if `volume` is None."""
        start = bisect_left(self.rows, key, key=_key)
        end = start + (start < len(self.rows) and _key(self.rows[start]) == key)
        new = [] if volume is None else [volume]
        self.rows[start:end] = new
        for value, column in self._columns.items():
            column[start:end] = map(value, new)


def in_blocks(volumes: list[Volume]) -> list[Block]:
    return [Block(volumes[start : start + BLOCK]) for start in range(0, len(volumes), BLOCK)]


class VolumeCatalog:
    """The catalog of a server. Only one search uses it at a time, as parallel searches would take just as long.

    A browser cancels its search at each new letter. So if a search is cancelled while it builds the catalog, the next
    search goes on where it stopped.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._idle: asyncio.TimerHandle | None = None
        self._changed = ChangedRows(0)
        self._taken: dict[Key, Volume | None] = {}
        """These changes were taken from `_changed`, and aren't in the blocks yet."""
        self._blocks: list[Block] = []
        self._built = False

    @asynccontextmanager
    async def blocks(self, state: State, time_slice: TimeSlice) -> AsyncIterator[list[Block]]:
        """Provide all volumes as they were at one moment during the call. No block is empty, and no block changes
        within the context.

        If MOST_CHANGES volumes change while this builds the catalog, each volume may be of another moment during the
        call.
        """
        # The first slice may have to wait for the caller's other answers, and must not hold the lock meanwhile. This
        # also ensures that only a few searches of one caller can be ahead of another caller's.
        await http.next_slice()
        async with self._lock:
            if self._idle is not None:
                self._idle.cancel()
            try:
                await self._catch_up(state, time_slice)
                yield self._blocks
            finally:
                self._idle = asyncio.get_running_loop().call_later(IDLE_SECONDS, self._drop)

    async def _catch_up(self, state: State, time_slice: TimeSlice) -> None:
        if not state.notes_volumes_in(self._changed):
            self._changed, self._taken, self._built = ChangedRows(0), {}, False
            # The blocks are freed singly, because freeing all texts at once would hold up the event loop.
            while self._blocks:
                self._blocks.pop()
                await time_slice.share()
            self._changed = state.note_volumes(MOST_CHANGES)
        while not self._built:
            after = _key(self._blocks[-1].rows[-1]) if self._blocks else None
            rows = list(islice(state.volumes(VolumeQuery(), after), BLOCK))
            self._blocks += in_blocks(rows)
            self._built = len(rows) < BLOCK
            await time_slice.share()
        await self._copy_taken(time_slice)  # First copy the changes that a cancelled search has left.
        self._taken, self._changed.rows = self._changed.rows, {}
        await self._copy_taken(time_slice)

    async def _copy_taken(self, time_slice: TimeSlice) -> None:
        while self._taken:
            self._put(*self._taken.popitem())
            await time_slice.share()

    def _put(self, key: Key, volume: Volume | None) -> None:
        blocks = self._blocks
        if not blocks:
            blocks.append(Block([]))
        place = bisect_right(blocks, key, lo=1, key=lambda block: _key(block.rows[0])) - 1
        blocks[place].put(key, volume)
        if not 0 < len(blocks[place].rows) < 2 * BLOCK:
            blocks[place : place + 1] = in_blocks(blocks[place].rows)

    def _drop(self) -> None:
        """Drop the catalog: stop the table from noting changes, and free one block in each pass of the event loop."""
        self._changed.most, self._changed.rows, self._taken = 0, {}, {}
        if self._blocks:
            self._blocks.pop()
            self._idle = asyncio.get_running_loop().call_later(0.001, self._drop)
