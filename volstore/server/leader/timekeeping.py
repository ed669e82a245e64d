"""Measures log time (logtime.py) on one member, and advances it while the member leads.

The clock is the event loop's, which is monotonic: nobody can set it, and it stands still while the machine sleeps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from volstore.core.cluster_commands import AdvanceTime
from volstore.core.commands import DECLARATIONS, Command
from volstore.core.schedules.commands import RunSchedules
from volstore.core.state import State
from volstore.core.store.errors import NoLeader, Overloaded
from volstore.core.store.logtime import TICK_EVERY
from volstore.http.server.registry import Registry

LOOK_EVERY = 1.0
"""Seconds between two checks whether log time must advance."""
_DEADLINE = 10.0


class LogClock:
    """The time since log time advanced last, as this member saw it.

    `clock` is monotonic, in seconds. `wall` is the time of day in nanoseconds since 1970; no measurement uses it.
    """

    __slots__ = ("_at", "_clock", "base", "measured", "wall")

    def __init__(self, clock: Callable[[], float], wall: Callable[[], int]) -> None:
        self._clock = clock
        self.wall = wall
        self._at = clock()
        self.base = 0
        """The last log time."""
        self.measured = False
        """Whether measured time has begun."""

    def follow(self, state: State) -> None:
        """Start again at a new log time, or as measured time begins. Call this at once; time that passed on other
        members before doesn't count.
        """
        self.base, self.measured, self._at = state.log_time, state.timers.measured, self._clock()

    def elapsed(self) -> int:
        """A lower bound of the nanoseconds since log time advanced."""
        return max(0, int((self._clock() - self._at) * 1e9))

    def now(self, state: State) -> int:
        """The log time that a measurement now would give. Before measured time began it follows the wall clock."""
        if state.timers.measured:
            return state.log_time + self.elapsed()
        return max(self.wall(), state.log_time)

    async def prepare(self, command: Command, registry: Registry, deadline: float) -> None:
        """Move log time before `command`, if a new token's TTL or the pause before a repeated controller call must
        count from now. Raises NoLeader past the deadline.

        First this member catches up: one that is new or far behind knows neither the log time nor whether measured time
        has begun. Then it proposes a measure. That moves log time, or a move that came after the request has voided it:
        either way all members measure again from a moment after the request, and no later leader adds time from before.
        """
        fresh_time = DECLARATIONS[type(command)].fresh_time
        if fresh_time is None or not fresh_time(command, self.elapsed()):
            return
        await registry.barrier(stale=False, deadline=deadline)
        state = registry.state
        if state.timers.measured:
            # Only a move makes the other members measure again, so propose at least one nanosecond.
            await registry.submit(AdvanceTime(state.log_time, max(1, self.elapsed())), deadline)

    def measure(self, state: State) -> AdvanceTime:
        return AdvanceTime(state.log_time, self.elapsed())


def is_due(state: State, elapsed: int, down_for: int) -> bool:
    """Whether log time must advance, `elapsed` nanoseconds after the last time. Nodes are swept after `down_for`."""
    expiries = (
        state.outcomes.next_expiry(),
        state.access.next_expiry(),
        state.upload.next_expiry(),
        state.attachments.next_due(),
        state.lifecycle.next_due(),
        state.schedules.next_due(),
        state.kept.next_due(),
        state.failover.next_due(),
    )
    waited_for = [expiry for expiry in expiries if expiry is not None]
    if waited_for and state.log_time + elapsed >= min(waited_for):
        return True
    is_timed = bool(waited_for) or state.lifecycle.has_unfinished()  # health says how long an operation has waited
    return elapsed >= TICK_EVERY and (is_timed or _waits_for_a_node(state, down_for))


def _waits_for_a_node(state: State, down_for: int) -> bool:
    """Whether a node is down, but not long enough to be swept."""
    last, epoch = state.timers.last_down(), state.timers.epoch
    if last is not None and state.log_time - last < down_for:
        return True
    if epoch is None or state.log_time - epoch.at >= down_for:
        return False
    return any(node.status == "down" for node in state.nodes())


class Timekeeper:
    """Advances log time while this member leads. `term` returns the term in which it leads, otherwise None.

    `began` is called when this member has begun measured time. `failed` is called with a defect, after which the
    server must stop.
    """

    def __init__(
        self,
        registry: Registry,
        clock: LogClock,
        *,
        term: Callable[[], int | None],
        node_gc_threshold: float,
        failed: Callable[[BaseException], None],
        began: Callable[[], None] = lambda: None,
    ) -> None:
        self._registry = registry
        self._clock = clock
        self._term = term
        self._down_for = round(node_gc_threshold * 1e9)
        self._failed = failed
        self._began = began
        self._led_term: int | None = None
        self._task: asyncio.Task[None] | None = None

    def leadership_changed(self) -> None:
        """Begin or end the work when this server's role or term changed."""
        term = self._term()
        if term == self._led_term:
            return
        self._led_term = term
        if self._task is not None:
            self._task.cancel()
            self._task = None
        if term is not None:
            self._task = asyncio.get_running_loop().create_task(self._lead())

    async def stop(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _lead(self) -> None:
        try:
            while True:
                await self._look()
                await self._run_schedules()
                await asyncio.sleep(LOOK_EVERY)
        except Exception as error:
            self._failed(error)

    async def _look(self) -> None:
        state = self._registry.state
        measured = state.timers.measured
        if not measured:
            command = AdvanceTime(0, 0, self._clock.wall())
        elif is_due(state, self._clock.elapsed(), self._down_for):
            command = self._clock.measure(state)
        else:
            return
        try:
            await self._registry.submit(command, asyncio.get_running_loop().time() + _DEADLINE)
        except (NoLeader, Overloaded):
            return  # the next check tries again
        if not measured:
            self._began()

    async def _run_schedules(self) -> None:
        state = self._registry.state
        if state.schedules.due(state.log_time, 1):
            with suppress(NoLeader, Overloaded):  # the next check tries again
                await self._registry.submit(RunSchedules(), asyncio.get_running_loop().time() + _DEADLINE)
