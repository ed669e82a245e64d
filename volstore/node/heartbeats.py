"""Sends this node's heartbeats. Nothing else holds them up: a host that misses them may be powered off."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from volstore.node.registry import HEARTBEAT_SECONDS, NotKnown, Registry
from volstore.node.work import RegistryUnavailable

FIRST_SECONDS = 4.0
"""Seconds after which the first heartbeat goes out even if the node's report hasn't been answered. It is also the TTL
that is assumed until the registry names one."""
SHORTEST_ANSWER = 2.0
"""The least seconds that a member gets to answer, before the next one is asked."""


class Heartbeats:
    """`missed` gets the error of each heartbeat that no member took."""

    def __init__(self, registry: Registry, missed: Callable[[RegistryUnavailable], None]) -> None:
        self._registry = registry
        self._missed = missed
        self._ttl = FIRST_SECONDS
        self._pause: asyncio.Timeout | None = None
        self._hurried = False

    def registered(self, ttl: float) -> None:
        """A report counts as a heartbeat, and may bring a shorter TTL."""
        self._ttl = ttl or self._ttl
        self._end_pause_within(self._ttl / 2)

    def hurry(self) -> None:
        """Send one at once: its answer brings the TTL of a host with a fence device."""
        self._hurried = True
        self._end_pause_within(0)

    def _end_pause_within(self, seconds: float) -> None:
        if self._pause is not None and not self._pause.expired():
            self._pause.reschedule(min(self._pause.when() or 0, asyncio.get_running_loop().time() + seconds))

    async def run(self) -> None:
        """Run until cancelled."""
        pause = FIRST_SECONDS
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0 if self._hurried else max(0.1, pause)) as self._pause:
                    await asyncio.Event().wait()
            self._pause, self._hurried = None, False
            try:
                limit = min(HEARTBEAT_SECONDS, max(SHORTEST_ANSWER, self._ttl / 2))
                self._ttl = await self._registry.heartbeat(limit) or self._ttl
                pause = self._ttl / 2
            except NotKnown:
                await self._registry.known.wait()
                pause = self._ttl / 2
            except RegistryUnavailable as error:
                self._missed(error)
                pause = self._ttl / 8
