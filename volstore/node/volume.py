"""The agent's state of a volume in memory, besides its record: running steps and pauses."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import NamedTuple

from volstore.node.codes import BACKOFFS, WAITS
from volstore.node.transitions import NOT_MOUNTED, Outcome
from volstore.node.work import Attachment

HURRIED_SECONDS = 3.0
"""The time limit of a driver's call that holds up a forced unmount."""


class Awaited(NamedTuple):
    """A call that a volume waits for, in words, and its age."""

    what: str
    seconds: float

    def __str__(self) -> str:
        return f"it has waited {self.seconds:.0f} s for {self.what}"


class _Call(NamedTuple):
    what: str
    began: float
    limit: asyncio.Timeout


@dataclass
class Pause:
    """An item (see `steps.STAGING`) that rests until this time of the agent's clock. `final`: as in `Outcome`."""

    until: float
    reason: str
    failures: int
    final: bool = False


@dataclass
class Volume:
    """`waits`: the reasons why items aren't in their desired state. `doubts_end`: when a failed call can no longer take
    effect. `calls_end`: when an unanswered call has certainly ended. `forgotten`: the epoch of the attachment whose
    record was removed; until the registry has processed the report, its work still lists the volume here.
    `secrets` and `options`: what its set-up told the driver in confidence. The work lacks the secrets once the volume
    leaves, but the driver's errors may still quote them. `step`: the kind of the running step; `hurried`: a user
    waits for its end. `controller`: the controller's call that it waits for, and since when, on the event loop's clock.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    task: asyncio.Task[None] | None = None
    pauses: dict[str, Pause] = field(default_factory=dict)
    waits: dict[str, str] = field(default_factory=dict)
    timer: asyncio.TimerHandle | None = None
    doubts_end: float | None = None
    calls_end: float | None = None
    forgotten: int | None = None
    secrets: tuple[str, ...] = field(default=(), repr=False)
    options: tuple[str, ...] = field(default=(), repr=False)
    step: str = ""
    hurried: bool = False
    controller: tuple[str, float] = ("", 0.0)
    _call: _Call | None = None
    _forced: frozenset[str] = frozenset()

    def is_wanted_as(self, desired: Attachment) -> None:
        """Its work has changed, for example by new secrets or another claim: try again at once."""
        self.pauses.clear()
        self.secrets = tuple(desired.secrets.values()) or self.secrets
        self.options = (*desired.mount_flags, *desired.publish_context.values())
        if desired.awaits != self.controller[0]:
            self.controller = desired.awaits, asyncio.get_running_loop().time()
        before, self._forced = self._forced, frozenset(claim.allocation_id for claim in desired.claims if claim.force)
        if self._forced - before:
            self.hurry()

    @contextlib.asynccontextmanager
    async def calling(self, what: str) -> AsyncIterator[None]:
        """Surrounds a call to the node's driver. Raises TimeoutError if it is hurried and takes too long."""
        try:
            async with asyncio.timeout(HURRIED_SECONDS if self.hurried else None) as limit:
                self._call = _Call(what, asyncio.get_running_loop().time(), limit)
                yield
        finally:
            self._call = None

    def hurry(self) -> None:
        """Cut the time of the running step's call short."""
        self.hurried = True
        if self._call is not None and not self._call.limit.expired():
            self._call.limit.reschedule(self._call.began + HURRIED_SECONDS)

    def awaited(self) -> Awaited | None:
        what, since = self._call[:2] if self._call is not None else self.controller
        return Awaited(what, asyncio.get_running_loop().time() - since) if what else None

    def resting(self, now: float) -> dict[str, str]:
        """The resting items with their reasons. Failures are counted until a success."""
        self.pauses = {item: pause for item, pause in self.pauses.items() if pause.until > now or pause.failures}
        return {item: pause.reason for item, pause in self.pauses.items() if pause.until > now}

    def rest(self, item: str, until: float, reason: str) -> None:
        self.pauses[item] = Pause(until, reason, 0)

    def pause(self, item: str, outcome: Outcome, now: float) -> None:
        """Let an item rest after a failure: longer each time. CSI forbids repeating a call that the driver doesn't
        have, so that rests until the plugin or the work changes."""
        failures = self.pauses[item].failures + 1 if item in self.pauses else 1
        backoff = BACKOFFS[WAITS if outcome.kind == NOT_MOUNTED else outcome.kind]
        until = math.inf if outcome.code == "UNIMPLEMENTED" else now + backoff.after(failures)
        self.pauses[item] = Pause(until, outcome.text, failures, outcome.is_final)

    def reasons(self) -> dict[str, str]:
        """The reasons why items aren't in their desired state. The last failure counts until there is a newer
        reason."""
        return {item: pause.reason for item, pause in self.pauses.items()} | self.waits
