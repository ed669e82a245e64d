"""Tells which changes concern a list of volumes that has a filter: those whose old or new row passes the filter.

The state has no old rows, so a server keeps the latest changes here. Where those don't reach back far enough, or the
filters take too long, a list counts as changed. Its query is then answered early, which does no harm.
"""

import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec import Struct

from volstore.bexpr import EvaluationError
from volstore.registry.api.common.filters import compiled
from volstore.registry.api.volumes.lists import VOLUME, Page, filter_of
from volstore.registry.core.claims import counts
from volstore.registry.core.events import Event, VolumeChanged
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume

KEPT_BYTES = 16 * 1024 * 1024
"""The remembered changes take about so many bytes at most, which is over 5,000 small changes."""
_ROW_BYTES, _CLAIM_BYTES = 1024, 100
MOST_SECONDS = 0.01
"""The filters get so much time for one command, and one filter gets as much for the changes since a query's index."""


class FilteredList(Struct, frozen=True):
    """The topic of a list with a filter. `page` has only what decides whether a volume is in the list."""

    page: Page

    def shows(self, state: State) -> Callable[[Volume], bool]:
        """Make the test of a row. A row on which the filter fails counts, so that the list's answer names the fault."""
        page, passes = self.page, filter_of(self.page, state.plugin_row)

        def is_shown(volume: Volume) -> bool:
            try:
                return page.covers(volume) and passes(volume)
            except EvaluationError:
                return True

        return is_shown

    @property
    def is_costly(self) -> bool:
        """Whether the filter has blocks or patterns. Its test is then large, and counts its steps over all rows."""
        return compiled(self.page.filter, VOLUME).is_costly


class _Command(NamedTuple):
    at: int
    changes: list[VolumeChanged]
    size: int


class RecentChanges:
    """The old and new rows of the latest commands that have changed volumes."""

    def __init__(self) -> None:
        self._state: weakref.ref[State] | None = None
        self._commands: deque[_Command] = deque()
        self._known_after = self._bytes = 0

    def add(self, state: State, events: Sequence[Event], command_bytes: int) -> list[VolumeChanged]:
        """Remember the changes of volumes among a command's events, and return them."""
        changes = [event for event in events if type(event) is VolumeChanged]
        if self._state is None or self._state() is not state:
            self._state, self._known_after, self._bytes = weakref.ref(state), state.index, 0
            self._commands.clear()
        elif changes:
            size = 3 * command_bytes + sum(_ROW_BYTES + _CLAIM_BYTES * counts.size(row) for row in rows_of(changes))
            self._commands.append(_Command(state.index, changes, size))
            self._bytes += size
            while self._bytes > KEPT_BYTES:
                self._known_after, _, size = self._commands.popleft()
                self._bytes -= size
        return changes

    def since(self, state: State, index: int) -> Iterator[VolumeChanged] | None:
        """Yield the changes after `index`, the latest first. Returns None if not all of them are known."""
        if self._state is None or self._state() is not state or index < self._known_after:
            return None
        later = takewhile(lambda command: command.at > index, reversed(self._commands))
        return (change for command in later for change in command.changes)

    def concern(self, topic: FilteredList, state: State, index: int) -> bool:
        """Whether a change of a volume after `index` may have changed the list."""
        if (changes := self.since(state, index)) is None:
            return True
        is_shown, until = topic.shows(state), time.perf_counter() + MOST_SECONDS
        return any(is_shown(row) or time.perf_counter() > until for row in rows_of(changes))


def rows_of(changes: Iterable[VolumeChanged]) -> Iterator[Volume]:
    return (row for change in changes for row in (change.old, change.new) if row is not None)
