"""Shares the event loop between costly work and everything else, and the costly work's part between its callers.

A write needs about ten turns of the loop. If each of them also ran a slice of every long list and large body, the write
would wait for all of those ten times. So costly work waits here. It runs in rounds of about a millisecond for all of it
together, callers alternate, and the loop rests from it between two rounds.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from heapq import heappop, heappush
from itertools import count

SLICE = 0.001
"""Seconds after which a round lets nobody else begin."""
LONGEST_SLICE = 0.005
LEAST_SHARE = 0.25
"""On a busy loop a round lasts this part of the processor time since the last one, up to LONGEST_SLICE. Otherwise
costly work would starve."""
LONGEST_REST = 0.05
"""Seconds. A round also looks long if the process was stopped during it."""


class Turns:
    """`rest` gets the number of waiting tasks, and returns the rest after a round in lengths of that round. Belongs to
    one event loop."""

    def __init__(self, rest: Callable[[int], int]) -> None:
        self._rest = rest
        self._queue: list[tuple[int, int, asyncio.Future[None]]] = []
        """A heap by rank and arrival. Each further task of one caller has the next rank."""
        self._arrivals = count()
        self._rank = 0
        self._callers: dict[str, tuple[int, int]] = {}
        """The last rank of each caller, and the number of its waiting tasks."""
        self._waiting = 0
        self._is_planned = False
        """Whether `_begin` or `_end` will be called."""
        self._passed = 0
        self._slice = SLICE
        self._began = self._ended = self._took = 0.0

    @property
    def callers(self) -> Collection[str]:
        """Those whose tasks wait."""
        return self._callers

    async def wait(self, caller: str, later_seconds: float = 0.0) -> None:
        """Return when the task may work until it next waits; at once if there is room. `later_seconds`: an estimate of
        the work that it causes in later turns of the loop."""
        if self._waiting or not self._pass(later_seconds):
            await self.wait_again(caller, later_seconds)
        elif not self._is_planned:
            self._is_planned = True
            asyncio.get_running_loop().call_soon(self._end)

    async def wait_again(self, caller: str, later_seconds: float = 0.0) -> None:
        """As `wait`, but other tasks always run first."""
        loop, arrival = asyncio.get_running_loop(), next(self._arrivals)
        last, tasks = self._callers.get(caller, (0, 0))
        rank = max(self._rank, last) + 1
        self._callers[caller] = rank, tasks + 1
        self._waiting += 1
        if not self._is_planned:
            self._is_planned = True
            loop.call_soon(self._end)
        try:
            while True:
                woken = loop.create_future()
                heappush(self._queue, (rank, arrival, woken))
                await woken
                if self._pass(later_seconds):
                    self._rank = max(self._rank, rank)
                    return
        finally:
            self._waiting -= 1
            last, tasks = self._callers.pop(caller)
            if tasks > 1:
                self._callers[caller] = last, tasks - 1

    def _pass(self, later_seconds: float) -> bool:
        now = time.perf_counter()
        if not self._passed:
            if self._rests(now):
                return False
            self._began = now
        elif now - self._began >= self._slice:
            return False
        self._began -= later_seconds
        self._passed += 1
        return True

    def _rests(self, now: float) -> bool:
        return self._took >= SLICE / 2 and now < self._ended + min(self._took * self._rest(self._waiting), LONGEST_REST)

    def _end(self) -> None:
        if self._passed:
            self._ended = time.perf_counter()
            self._took = self._ended - self._began
        self._is_planned = bool(self._queue)
        if self._is_planned:
            # Not at once: the loop first reads its sockets, so that a write that has arrived counts for the rest.
            asyncio.get_running_loop().call_soon(self._begin, max(2 * self._passed, 2), time.thread_time())
        self._passed, self._slice = 0, SLICE

    def _begin(self, most: int, used: float) -> None:
        """Wake `most` tasks; those that don't fit into the round return to their places. `used`: the loop's processor
        time at the end of the last round."""
        loop = asyncio.get_running_loop()
        if self._rests(time.perf_counter()):
            loop.call_later(SLICE, self._begin, most, used)
            return
        self._slice = min(max(SLICE, (time.thread_time() - used) * LEAST_SHARE), LONGEST_SLICE)
        while self._queue and most:
            _, _, woken = heappop(self._queue)
            if not woken.done():  # otherwise its client has left
                woken.set_result(None)
                most -= 1
        loop.call_soon(self._end)
