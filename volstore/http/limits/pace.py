"""Says which work of a server takes turns, and how long the loop rests from it."""

from __future__ import annotations

import asyncio
import time

from volstore.http.limits.slices import Slices
from volstore.http.limits.turns import Turns

LIGHT = 2 * 1024
"""A body up to this number of bytes needs no turn."""
LIGHT_QUERY = 256
"""Nor does a query up to this length. A longer one may have a filter that is costly to compile."""
FREE_SECONDS = 0.008
"""Light requests need no turn for so long in one turn of the loop."""
_WELCOME_SECONDS = 0.0002
"""The estimated cost of a new connection after its turn, with its first read."""
_HANDSHAKE_SECONDS = 0.0015
"""The estimated cost of the first step of a TLS handshake."""
_BUSY = 8
"""With so many writes in flight, the loop's turns are long anyway."""


class Pace:
    """The turns of one server."""

    def __init__(self) -> None:
        self.writes = 0
        """Writes with light bodies that wait for the log."""
        self.work = Turns(lambda waiting: min(max(waiting, 1), 2) if self.writes else 0)
        """For lists, new connections, and requests that aren't light. They rest only for writes."""
        self.bulk = Turns(lambda waiting: min(waiting + 1 if self.writes else waiting - 1, 8))
        """For receiving and parsing large bodies. The more there are, the less of the loop they get together."""
        self._unwelcomed = 0
        self._free_until = 0.0
        self._handshakes = Turns(lambda waiting: 2 if self.writes else 0)
        self.slices = Slices(self.work)

    @property
    def accepts(self) -> int:
        """The most connections to accept in one turn of the loop. Few join those that wait for their welcome: if the
        first of a crowd make the node busy, the others would be stuck in that queue."""
        return max(16 - self._unwelcomed, 1) if self.writes < _BUSY else 64

    def is_used_up(self) -> bool:
        """Whether light requests have had their part of this turn of the loop. Some of them take milliseconds, and
        hundreds may come or be woken at once."""
        if self._free_until:
            return time.perf_counter() > self._free_until
        self._free_until = time.perf_counter() + FREE_SECONDS
        asyncio.get_running_loop().call_soon(self._next_turn)
        return False

    def _next_turn(self) -> None:
        self._free_until = 0.0

    async def welcome(self, client: str) -> None:
        """Wait for a new connection's turn. On a busy node it would wait for many writes, and spare them little."""
        if self.writes < _BUSY:
            self._unwelcomed += 1
            try:
                await self.work.wait(client, _WELCOME_SECONDS)
            finally:
                self._unwelcomed -= 1

    async def handshake(self, client: str) -> None:
        """Wait for a TLS handshake's turn."""
        await self._handshakes.wait(client, _HANDSHAKE_SECONDS)
