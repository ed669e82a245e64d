"""Streams that wait for an event, indexed by their topics and keys: a change wakes only those that it concerns.

Invariant: the entries between a sleeping stream's place and `place` have nothing for it. All methods belong to one
event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from volstore.http.watch.waiters import Deadlines, Waiter, wake

WOKEN_AT_ONCE = 256
"""Streams woken in one turn of the loop: some 5 ms of work."""

Subject = tuple[str, str]
"""A topic and a key."""


class Place(NamedTuple):
    """Where a stream goes on: the number of an entry, and an FSM index up to which it needs nothing."""

    number: int
    seen: int


class _Group:
    """The streams with the same subjects. `woken_at` is None while they sleep."""

    __slots__ = ("subjects", "waiters", "woken_at")

    def __init__(self, subjects: frozenset[Subject]) -> None:
        self.subjects = subjects
        self.waiters: dict[Waiter, None] = {}
        self.woken_at: Place | None = None


class Sleepers:
    """`place` is the first entry for which nobody was woken yet. The buffer moves it."""

    def __init__(self) -> None:
        self.place = Place(0, 0)
        self.groups: dict[frozenset[Subject], _Group] = {}
        self._by_subject: dict[Subject, dict[_Group, None]] = {}
        self._woken: deque[Waiter] = deque()
        self._deadlines = Deadlines()

    async def sleep(self, subjects: frozenset[Subject], until: float) -> Place:
        """Wait for one of `subjects`, or until soon after `until`, in seconds of the loop's clock."""
        group = self.groups.get(subjects)
        if group is None:
            group = self.groups[subjects] = _Group(subjects)
            for subject in subjects:
                self._by_subject.setdefault(subject, {})[group] = None
        waiter: Waiter = asyncio.get_running_loop().create_future()
        group.waiters[waiter] = None
        self._deadlines.add(until, waiter)
        try:
            await waiter
        finally:
            self._deadlines.discard(until, waiter)
            del group.waiters[waiter]
            if not group.waiters:
                self._forget(group)
        return self.place if group.woken_at is None else group.woken_at

    def wake(self, subjects: Iterable[Subject]) -> None:
        for subject in subjects:
            for group in self._by_subject.pop(subject, ()):
                self._queue(group)

    def wake_all(self) -> None:
        for group in list(self.groups.values()):
            self._queue(group)

    def close(self) -> None:
        self.wake_all()
        self._deadlines.close()

    def _forget(self, group: _Group) -> None:
        """The last stream of a group does this in its own turn, so that waking thousands of groups stays cheap."""
        if group.woken_at is None:
            del self.groups[group.subjects]
        for subject in group.subjects:
            if (others := self._by_subject.get(subject)) is not None:
                others.pop(group, None)
                if not others:
                    del self._by_subject[subject]

    def _queue(self, group: _Group) -> None:
        """Wake the group's streams in FIFO order, a few in each turn of the loop."""
        if group.woken_at is not None:
            return
        group.woken_at = self.place
        del self.groups[group.subjects]
        if not self._woken:
            asyncio.get_running_loop().call_soon(self._wake_some)
        self._woken.extend(group.waiters)

    def _wake_some(self) -> None:
        wake(self._woken.popleft() for _ in range(min(WOKEN_AT_ONCE, len(self._woken))))
        if self._woken:
            asyncio.get_running_loop().call_soon(self._wake_some)
