"""The agent's state of a volume in memory, besides its record: running steps and pauses."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from volstore.node.codes import BACKOFFS, WAITS
from volstore.node.transitions import NOT_MOUNTED
from volstore.node.work import Attachment


@dataclass
class Pause:
    """An item (see `steps.STAGING`) that rests until this time of the agent's clock."""

    until: float
    reason: str
    failures: int


@dataclass
class Volume:
    """`waits`: the reasons why items aren't in their desired state. `doubts_end`: when a failed call can no longer take
    effect. `calls_end`: when an unanswered call has certainly ended. `forgotten`: the epoch of the attachment whose
    record was removed; until the registry has processed the report, its work still lists the volume here.
    `secrets` and `options`: what its set-up told the driver in confidence. The work lacks the secrets once the volume
    leaves, but the driver's errors may still quote them.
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

    def is_wanted_as(self, desired: Attachment) -> None:
        """Its work has changed, for example by new secrets or another claim: try again at once."""
        self.pauses.clear()
        self.secrets = tuple(desired.secrets.values()) or self.secrets
        self.options = (*desired.mount_flags, *desired.publish_context.values())

    def resting(self, now: float) -> dict[str, str]:
        """The resting items with their reasons. Failures are counted until a success."""
        self.pauses = {item: pause for item, pause in self.pauses.items() if pause.until > now or pause.failures}
        return {item: pause.reason for item, pause in self.pauses.items() if pause.until > now}

    def rest(self, item: str, until: float, reason: str) -> None:
        self.pauses[item] = Pause(until, reason, 0)

    def pause(self, item: str, kind: str, reason: str, now: float) -> None:
        """Let an item rest after a failure (a class of `codes`, or NOT_MOUNTED): longer each time."""
        failures = self.pauses[item].failures + 1 if item in self.pauses else 1
        backoff = BACKOFFS[WAITS if kind == NOT_MOUNTED else kind]
        self.pauses[item] = Pause(now + backoff.after(failures), reason, failures)

    def reasons(self) -> dict[str, str]:
        """The reasons why items aren't in their desired state. The last failure counts until there is a newer
        reason."""
        return {item: pause.reason for item, pause in self.pauses.items()} | self.waits
