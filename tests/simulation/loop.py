"""Virtual time: one scheduler for the whole world, and an asyncio loop per process on it, each with its own clock.

Nothing ever waits: when nothing is due, time jumps to the next timer. Callbacks due at the same time run in the order
of scheduling, so that a run depends only on its inputs.
"""

import asyncio
import contextlib
import heapq
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context, copy_context
from typing import Any, cast

from msgspec import Struct

BUSY = 100_000
"""More steps than this within one virtual second mean an endless loop. Some 700 rounds go through a log in that time,
and before each a leader may check 40 times for more commands."""
_EARLY = 1e-6
"""Seconds by which a timer may fire early, from rounding between a node's clock and true time."""


class Handle(Struct, eq=False):
    """A scheduled callback, cheaper than asyncio's own. `due` is by the loop's clock."""

    loop: NodeLoop
    callback: Callable[..., object] | None
    args: tuple[Any, ...]
    context: Context
    due: float | None = None

    def cancel(self) -> None:
        self.callback, self.args = None, ()

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float | None:
        return self.due


class Scheduler:
    """True time, in seconds from 0, with the scheduled callbacks."""

    def __init__(self) -> None:
        self.now = 0.0
        self.steps = 0
        self.stopped = False
        self.busy: Callable[[], None] | None = None
        """Called when time doesn't get on."""
        self._second = (0.0, 0)
        self._timers: list[tuple[float, int, Handle]] = []
        self.ready: deque[Handle] = deque()
        self._sequence = 0

    def push(self, when: float, handle: Handle) -> None:
        self._sequence += 1
        heapq.heappush(self._timers, (max(self.now, when), self._sequence, handle))

    def run(self, until: float) -> None:
        """Let time pass up to `until`, or until somebody sets `stopped`."""
        timers, ready = self._timers, self.ready
        running = None
        try:
            while not self.stopped:
                while timers and timers[0][0] <= self.now:
                    ready.append(heapq.heappop(timers)[2])
                if ready:
                    handle = ready.popleft()
                    if handle.callback is not None:
                        self.steps += 1
                        if handle.loop is not running:  # each change is a system call
                            running = handle.loop
                            events._set_running_loop(running.face)
                        handle.loop.execute(handle)
                    if self.steps > self._second[1] + BUSY:
                        self._check_pace()
                elif timers and timers[0][0] <= until:
                    self.now = timers[0][0]
                else:
                    self.now = until
                    return
        finally:
            events._set_running_loop(None)

    def _check_pace(self) -> None:
        if self.now < self._second[0] + 1.0 and self.busy is not None:
            self.busy()
        self._second = (self.now, self.steps)


class NodeLoop:
    """As much of asyncio's loop as a process needs. It can be paused, and it can die.

    `offset` and `rate` make its clock: `offset + rate * true time`. `failed` gets the errors that asyncio would only
    log.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        offset: float = 0.0,
        rate: float = 1.0,
        failed: Callable[[BaseException], None],
        after: Callable[[], None] | None = None,
    ) -> None:
        self.scheduler = scheduler
        self.face = cast(asyncio.AbstractEventLoop, self)
        """This loop, typed for asyncio's own classes. They need no other methods."""
        self.dead = False
        self._offset = offset
        self._rate = rate
        self._failed = failed
        self._after = after
        self._tasks: list[asyncio.Task[Any]] = []
        self._prune_at = 256
        self._paused = False
        self._frozen_at: float | None = None
        self.was_frozen = False
        self._withheld: list[Handle] = []

    # Asyncio's side.

    def time(self) -> float:
        if self._frozen_at is not None:
            return self._frozen_at
        return self._offset + self._rate * self.scheduler.now

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> Handle:
        handle = Handle(self, callback, args, context or copy_context())
        if not self.dead:
            self.scheduler.ready.append(handle)
        return handle

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(self, callback, args, context or copy_context(), when)
        if not self.dead:
            self.scheduler.push(self.true_time(when), handle)
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self.face)

    def create_task[T](
        self, coro: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[T]:
        task = asyncio.Task(coro, loop=self.face, name=name or "task", context=context)
        if self.dead:
            # Coroutines that `kill` drops may begin work that nobody will do.
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # asyncio's own switch, untyped
            coro.close()
            return task
        self._tasks.append(task)
        if len(self._tasks) >= self._prune_at:
            self._tasks = [task for task in self._tasks if not task.done()]
            self._prune_at = 2 * len(self._tasks) + 256
        return task

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return self.dead

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.dead:
            self._failed(context.get("exception") or RuntimeError(context["message"]))

    # The world's side.

    def execute(self, handle: Handle) -> None:
        if self.dead:
            return
        if self._paused:
            self._withheld.append(handle)
            return
        if handle.due is not None and handle.due > self.time() + _EARLY:
            # The clock stood still for a while.
            self.scheduler.push(self.true_time(handle.due), handle)
            return
        assert handle.callback is not None
        try:
            handle.context.run(handle.callback, *handle.args)
        except (Exception, asyncio.CancelledError) as error:
            self.call_exception_handler({"exception": error})
        if self._after is not None:
            self._after()

    def pause(self, *, freeze: bool) -> None:
        """Do nothing until `resume`, as after SIGSTOP; with `freeze` the clock stands still too, as a paused VM's."""
        if not self._paused:
            self._paused = True
            self._frozen_at = self.time() if freeze else None
            self.was_frozen = self.was_frozen or freeze

    @property
    def paused(self) -> bool:
        return self._paused

    def resume(self) -> None:
        if not self._paused:
            return
        if self._frozen_at is not None:
            self._offset = self._frozen_at - self._rate * self.scheduler.now
        self._paused, self._frozen_at = False, None
        self.scheduler.ready.extend(self._withheld)
        self._withheld.clear()

    def kill(self) -> None:
        """End the process. Only the clean-up of dropped coroutines still runs, and it finds loop, disk and network
        dead."""
        self.dead = True
        self._withheld.clear()
        tasks, self._tasks = self._tasks, []
        running = events._get_running_loop()
        events._set_running_loop(self.face)
        for task in tasks:
            if task.done():
                continue
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # asyncio's own switch, untyped
            coroutine = cast("Coroutine[Any, Any, Any]", task.get_coro())
            # One that awaits while it is dropped, or fails on the dead disk, isn't heard any more.
            with contextlib.suppress(Exception):
                coroutine.close()
        events._set_running_loop(running)

    def true_time(self, local: float) -> float:
        """The true time at which this loop's clock shows `local`, if it isn't frozen meanwhile."""
        return (local - self._offset) / self._rate
