"""The log's state machine: applies each command to the FSM, times it, and wakes the waiters that it concerns."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from cluster.api import Captured
from volstore.api.events.buffer import EventBuffer
from volstore.core.events import Event
from volstore.core.fsm import Fsm
from volstore.http.server.request_metrics import Histogram
from volstore.http.watch.waiters import Watch
from volstore.server.leader.timekeeping import LogClock


class WatchedFsm:
    """A `cluster.api.StateMachine`. `applied` is called with the events of each command; `clock` follows log time, and
    `events` buffers the changes."""

    def __init__(self, watch: Watch, clock: LogClock, events: EventBuffer) -> None:
        self.fsm = Fsm()
        self.clock = clock
        self.applies = Histogram()
        self.applied: Callable[[Iterable[Event]], None] = lambda events: None
        self._watch = watch
        self._events = events

    def apply(self, command: bytes) -> bytes:
        started, restored_at = time.perf_counter(), self.fsm.state.restored_at
        outcome = self.fsm.apply(command)
        self.applies.observe(time.perf_counter() - started)
        state = self.fsm.state
        if state.log_time != self.clock.base or state.timers.measured is not self.clock.measured:
            self.clock.follow(state)
        events = self.fsm.take_events()
        if events:
            self._events.add(state, events, len(command))
            self._watch.notify(events)
        if state.attachments.restored_at == state.index and state.restored_at == restored_at:
            self._events.install(state.index)  # A recovery: streams may have told of changes that are lost.
        self.applied(events)
        return outcome

    def capture(self) -> Captured:
        return self.fsm.capture()

    def load(self, chunks: Iterable[bytes]) -> Callable[[], None]:
        adopt = self.fsm.load(chunks)

        def adopt_and_wake() -> None:
            adopt()
            self.clock.follow(self.fsm.state)
            self._events.install(self.fsm.state.index)
            self._watch.wake_all()

        return adopt_and_wake

    def digest(self) -> bytes:
        return self.fsm.digest()
