"""What a `volstore run` was asked for, and the waiting that its parts share."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from volstore.cli.attachments.run_checks import Health
from volstore.cli.common.output import complain
from volstore.linux import systemd
from volstore.linux.addresses import Address
from volstore.linux.workload import Account

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """`paths`: the mount point of each volume; "" for only where the node agent has it. The first volume names the
    queue. `storage_seconds`: 0 if the storage isn't checked."""

    namespace: str
    paths: Mapping[str, str]
    first_use: dict[str, Any]
    command: Sequence[str]
    user: Account | None
    stop_signal: signal.Signals
    stop_seconds: float
    storage_seconds: float
    health: Health | None
    addresses: Sequence[Address]
    on_start: str
    on_stop: str

    @property
    def volume(self) -> str:
        return next(iter(self.paths))


class News:
    """What a run has heard from its node agent and from signals. Whoever changes something here calls `wake`.

    `turn` counts the turns that the run has ended. `relief`: a host that could take over; "" if there is none, and None
    if the node agent or the servers are too old to say. `ending`: the first signal that asked the run to end."""

    def __init__(self) -> None:
        self.turn = 0
        self.has_turn = False
        self.adopt: dict[str, str] = {}
        """By volume, the IDs of the holds that this turn takes over."""
        self.in_place = False
        """Whether the turn is offered because the volume doesn't leave this host."""
        self.is_fenced = False
        """Whether this node was fenced since the present turn began."""
        self.relief: str | None = None
        self.agent_takes_reports = False
        self.ending: signal.Signals | None = None
        self._changed = asyncio.Event()
        self._said = ""

    def wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def until(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Whether the condition came true in time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    await self._changed.wait()
        return bool(condition())

    @contextlib.asynccontextmanager
    async def beside(self, work: Coroutine[Any, Any, T]) -> AsyncIterator[asyncio.Task[T]]:
        """A task that runs until the block ends at most, and whose end wakes `until`. The block asks for its result."""
        task = asyncio.create_task(work)
        task.add_done_callback(lambda _: self.wake())
        try:
            yield task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    def say(self, text: str) -> None:
        """Tell the user and systemd what the run does."""
        if text != self._said:
            self._said = text
            systemd.notify(f"STATUS={text}")
            with contextlib.suppress(OSError):  # a log that is gone must not end the service
                complain(f"volstore run: {text}")
