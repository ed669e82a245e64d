"""Runs a plugin's work under a lock, and to its end."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

from volstore.common.tasks import Supervisor, log_only
from volstore.hosts.csi.serving import Refusal
from volstore.linux.filesystem.lock_files import locked

WAIT_SECONDS = 45.0
"""A call that can't begin within this time is answered with ABORTED and the reason. Its caller repeats it."""


class Locks:
    """`directory` has the lock files. The methods raise Refusal and OSError."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._tasks = Supervisor(log_only)

    async def on_device[T](self, name: str, work: Callable[[int], Awaitable[T]]) -> T:
        """Do `work` while nothing else on this host works on the volume's device. `work` gets the lock. Without it, a
        `mount` that a killed plugin has left could finish after the volume has been reported as gone."""

        async def acquire(held: AsyncExitStack) -> int:
            return await held.enter_async_context(locked(self.directory / name))

        return await self.to_its_end(acquire, work, lambda: f"another call about {name} is running")

    async def to_its_end[T](
        self,
        acquire: Callable[[AsyncExitStack], Awaitable[int]],
        work: Callable[[int], Awaitable[T]],
        why_waiting: Callable[[], str],
    ) -> T:
        """A caller that gives up ends the wait for the lock, but not work that has begun: erasing or checking a large
        volume takes longer than any caller waits, and would otherwise never finish."""
        async with AsyncExitStack() as waiting:
            try:
                async with asyncio.timeout(WAIT_SECONDS):
                    lock = await acquire(waiting)
            except TimeoutError:
                raise Refusal("ABORTED", why_waiting()) from None
            held = waiting.pop_all()

        async def finish() -> tuple[T] | Refusal | OSError:
            async with held:
                try:
                    return (await work(lock),)
                except (Refusal, OSError) as error:
                    return error

        outcome = await asyncio.shield(self._tasks.start(finish()))
        if isinstance(outcome, Exception):
            raise outcome
        return outcome[0]
