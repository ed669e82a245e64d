"""Gives the writes of each ordinary caller a lane to the log, so that it can't take every member's loop.

A member applies all commands of an entry in one turn. Each of them keeps the budget of a turn, but hundreds at once
would hold a leader for longer than its followers wait. So a caller's writes wait for each other here. They are weighed
when their turn has come: the writes before them may have made their rows larger.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from volstore.core.store.errors import Overloaded
from volstore.http.limits.limits import WRITTEN_A_SECOND, RequestRate

AT_ONCE = 256 * 1024
"""The effort (core/cost.py) of one caller's commands in the log at a time. A single command may have more."""
LEAST = AT_ONCE // 32
"""The least room that a command takes in its lane."""
_SHORTEST_SLEEP = 0.001


class _Lane:
    __slots__ = ("first", "flying", "landed", "waiting")

    def __init__(self) -> None:
        self.first = asyncio.Lock()
        self.landed = asyncio.Event()
        self.flying = self.waiting = 0


class Lanes:
    """Belongs to one event loop. `clock` is that loop's."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._rate = RequestRate(WRITTEN_A_SECOND, clock, burst=AT_ONCE / WRITTEN_A_SECOND)
        self._lanes: dict[str, _Lane] = {}

    async def enter(self, caller: str, weigh: Callable[[], int], patience: float) -> Callable[[], None]:
        """Wait until the write may be proposed. Returns a function that frees its room. `weigh` returns the write's
        present effort. Raises Overloaded after `patience` seconds."""
        lane = self._lanes.get(caller) or self._lanes.setdefault(caller, _Lane())
        lane.waiting += 1
        try:
            async with asyncio.timeout(patience), lane.first:
                held = await self._room(caller, lane, weigh)
            lane.flying += held
        except TimeoutError:
            text = f"this write waited {patience:g} s for your earlier ones, and was not applied: send fewer at once"
            raise Overloaded(text) from None
        finally:
            lane.waiting -= 1
            self._forget(caller, lane)

        def leave() -> None:
            lane.flying -= held
            lane.landed.set()
            self._forget(caller, lane)

        return leave

    async def _room(self, caller: str, lane: _Lane, weigh: Callable[[], int]) -> int:
        """Wait for room in the lane and in the caller's rate. Returns the room that the write takes."""
        while True:
            effort = weigh()
            if lane.flying and lane.flying + max(effort, LEAST) > AT_ONCE:
                lane.landed.clear()
                await lane.landed.wait()
            elif seconds := self._rate.wait_for(caller, effort):
                await asyncio.sleep(max(seconds, _SHORTEST_SLEEP))
            else:
                return max(effort, LEAST)

    def _forget(self, caller: str, lane: _Lane) -> None:
        if not lane.flying and not lane.waiting:
            del self._lanes[caller]
