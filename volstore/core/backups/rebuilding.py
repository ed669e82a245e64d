"""Loads a restore's pieces into a state as they arrive, so that each command takes only as long as its own piece.

It is derived from the staged pieces and no part of the replicated state. A member that started from a snapshot in the
middle has none: it loads all pieces at the commit, with the same result or refusal.
"""

from __future__ import annotations

from volstore.core.state import Loading, State
from volstore.core.store.snapshot import Reader


class Rebuilding:
    """Create it with the first piece. Raises ValueError if that isn't the beginning of a backup's state."""

    def __init__(self, first: bytes) -> None:
        self._reader = Reader([first])
        self._loading: Loading = State.loading(self._reader)
        self._flaw: ValueError | None = None
        self._advance()

    def feed(self, piece: bytes) -> None:
        """Add the next piece. `finish` reports errors in it."""
        self._reader.feed(piece)
        self._advance()

    def finish(self) -> State:
        """Return the state. Raises ValueError if the pieces are invalid."""
        if self._flaw is not None:
            raise self._flaw
        while True:
            try:
                next(self._loading)
            except StopIteration as end:
                state: State = end.value
                return state

    def _advance(self) -> None:
        """Load all complete rows. A state's last frame is no row, so this never ends the loading."""
        try:
            while self._flaw is None and self._reader.has_row:
                next(self._loading)
        except ValueError as error:
            self._flaw = error
