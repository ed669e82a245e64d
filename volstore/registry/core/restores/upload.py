"""A restore in progress: pieces of a backup that came through the log, until it is complete and replaces the state.

It is part of the replicated state, so that a member that starts from a snapshot in the middle can continue with the
rest.
"""

from collections.abc import Callable, Generator
from hashlib import sha256

from volstore.registry.core.store.frozen import Frozen
from volstore.registry.core.store.snapshot import SnapshotReader
from volstore.registry.core.store.tables import Table

KEPT_FOR = 3600 * 10**9
"""Nanoseconds of log time after which an unfinished restore is dropped."""


class Piece(Frozen, frozen=True, kw_only=True):
    """One piece of a backup's state, numbered from 1. Number 0 has no data, but the announced size and SHA-256 of the
    backup, and the log time at which the restore began."""

    id: str
    number: int
    data: bytes = b""
    size: int = 0
    digest: bytes = b""
    time: int = 0

    def __repr__(self) -> str:
        """A backup holds secrets."""
        return f"Piece({self.id}, {self.number})"


class Rebuilding[S]:
    """Loads the pieces into a state as they arrive, so that each command takes only as long as its own piece.

    It is no part of the replicated state. A member that started from a snapshot in the middle has none: it loads all
    pieces at the commit, with the same result or refusal.
    """

    def __init__(self, first: bytes, loading: Callable[[SnapshotReader], Generator[None, None, S]]) -> None:
        """Raises ValueError if the piece `first` isn't the beginning of a backup's state."""
        self._reader = SnapshotReader([first])
        self._loading = loading(self._reader)
        self._flaw: ValueError | None = None
        self._advance()

    def feed(self, piece: bytes) -> None:
        """Add the next piece. `finish` reports errors in it."""
        self._reader.feed(piece)
        self._advance()

    def finish(self) -> S:
        """Return the state. Raises ValueError if the pieces are invalid."""
        if self._flaw is not None:
            raise self._flaw
        while True:
            try:
                next(self._loading)
            except StopIteration as end:
                state: S = end.value
                return state

    def _advance(self) -> None:
        """Load all complete rows. A state's last frame is no row, so this never ends the loading."""
        try:
            while self._flaw is None and self._reader.has_row:
                next(self._loading)
        except ValueError as error:
            self._flaw = error


class Upload[S]:
    """At most one restore at a time, and its pieces in order."""

    __slots__ = ("_hash", "_received", "rebuilding", "table")

    def __init__(self) -> None:
        self.table: Table[int, Piece] = Table("staged", Piece, lambda row: row.number)
        self.rebuilding: Rebuilding[S] | None = None
        """The state loaded from the pieces so far; None if they aren't loaded as they arrive."""
        self._received = 0
        self._hash = sha256()

    @property
    def announced(self) -> Piece | None:
        """The announcement of the present restore."""
        return self.table.get(0)

    def begin(self, id: str, size: int, digest: bytes, time: int) -> None:
        """Begin a restore. An earlier unfinished one is dropped."""
        self.clear()
        self.table.put(Piece(id=id, number=0, size=size, digest=digest, time=time))

    def add(self, id: str, number: int, data: bytes) -> str | None:
        """Add a piece; returns the reason if it is refused. A repeated piece is accepted."""
        announced = self.announced
        if announced is None or announced.id != id:
            return "this restore has not begun, or another one replaced it: begin again"
        if 0 <= number < len(self.table):
            return None if self.table.rows[number].data == data else f"piece {number} came before with other bytes"
        if number != len(self.table):
            return f"piece {number} came before piece {len(self.table)}"
        if self._received + len(data) > announced.size:
            return f"the pieces are longer than the {announced.size} bytes that were announced"
        self.table.put(Piece(id=id, number=number, data=data))
        self._took(data)
        return None

    def whole(self, id: str) -> list[bytes] | str:
        """All pieces in order, or the reason why they aren't complete."""
        announced = self.announced
        if announced is None or announced.id != id:
            return "this restore has not begun, or another one replaced it: begin again"
        if self._received != announced.size:
            return f"{self._received} of {announced.size} bytes came: send the rest first"
        if self._hash.digest() != announced.digest:
            return "the pieces are not what was announced: their SHA-256 differs"
        return [self.table.rows[number].data for number in range(1, len(self.table))]

    def next_expiry(self) -> int | None:
        """The log time at which the present restore is dropped; None without one."""
        return None if self.announced is None else self.announced.time + KEPT_FOR

    def forget_expired(self, now: int) -> None:
        announced = self.announced
        if announced is not None and now - announced.time >= KEPT_FOR:
            self.clear()

    def clear(self) -> None:
        for number in list(self.table.rows):
            self.table.remove(number)
        self.rebuilding = None
        self._received = 0
        self._hash = sha256()

    def load(self, encoded: bytes) -> None:
        """Add a row of a snapshot. Raises ValueError if it isn't the next one."""
        row = self.table.load(encoded)
        if row.number != len(self.table) - 1:
            raise ValueError("the staged pieces are not in order")
        self._took(row.data)

    def _took(self, data: bytes) -> None:
        self._received += len(data)
        self._hash.update(data)
