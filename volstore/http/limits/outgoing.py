"""Sends large bodies in pieces, in turn, within a memory budget."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable

from volstore.http.limits.addresses import client_of

LARGE = 64 * 1024
"""Bodies from this number of bytes on are sent in pieces."""
PIECE = 256 * 1024
"""Bytes written in one turn: a tenth of a millisecond of work."""
MOST_BYTES = 256 * 1024 * 1024
"""The most bytes of large bodies in flight. A body sent to several clients counts once."""

Write = Callable[[memoryview], Awaitable[None]]
"""Sends a piece, and returns when the connection accepts more."""
Abort = Callable[[], None]


class _Body:
    """One body, its clients, and the functions that close their connections. Keeping the body alive keeps its `id`
    unique."""

    __slots__ = ("content", "readers")

    def __init__(self, content: bytes) -> None:
        self.content = content
        self.readers: dict[object, tuple[str, Abort]] = {}

    @property
    def holder(self) -> str:
        """The only client that receives it; "" for several."""
        clients = {client for client, _ in self.readers.values()}
        return clients.pop() if len(clients) == 1 else ""


class Outgoing:
    """At most `most` bytes are in flight. Beyond that, the client with most of them loses the connection that has been
    receiving longest. So slow clients are tolerated while there is room. Belongs to one event loop.
    """

    def __init__(self, most: int = MOST_BYTES) -> None:
        self.most = most
        self.held = 0
        self.closed = 0
        """Number of connections closed for lack of room."""
        self._bodies: dict[int, _Body] = {}
        """By `id`, in the order of the latest start."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._planned = False

    async def send(self, content: bytes, write: Write, abort: Abort, client: str = "") -> None:
        """Send all of `content` with `write` to the address `client`. If `abort` is called, it must close the
        connection and cancel this call."""
        reader = object()
        self._take(content, reader, (client_of(client), abort))
        try:
            pieces = memoryview(content)
            for start in range(0, len(pieces), PIECE):
                await self._turn()
                await write(pieces[start : start + PIECE])
        finally:
            self._leave(content, reader)

    def _take(self, content: bytes, reader: object, to: tuple[str, Abort]) -> None:
        body = self._bodies.pop(id(content), None)
        if body is None:
            body = _Body(content)
            self.held += len(content)
        self._bodies[id(content)] = body
        body.readers[reader] = to
        while self.held > self.most and len(self._bodies) > 1:
            given_up = self._bodies.pop(self._to_give_up())
            self.held -= len(given_up.content)
            self.closed += len(given_up.readers)
            for _, close in given_up.readers.values():
                close()

    def _to_give_up(self) -> int:
        """The key of a body. Never the last one, which somebody has just begun to receive."""
        holders = {key: body.holder for key, body in self._bodies.items()}
        held = Counter[str]()
        for key, body in self._bodies.items():
            held[holders[key]] += len(body.content)
        return max(list(holders)[:-1], key=lambda key: held[holders[key]])

    def _leave(self, content: bytes, reader: object) -> None:
        body = self._bodies.get(id(content))
        if body is None or body.readers.pop(reader, None) is None:
            return  # it was closed for want of room
        if not body.readers:
            del self._bodies[id(content)]
            self.held -= len(content)

    async def _turn(self) -> None:
        """Send one piece in each turn of the loop, so that hundreds of clients with a long list don't block it."""
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        if not self._planned:
            self._next()
        await turn

    def _next(self) -> None:
        while self._waiting and self._waiting[0].done():
            self._waiting.popleft()  # its client has left
        self._planned = bool(self._waiting)
        if self._planned:
            self._waiting.popleft().set_result(None)
            asyncio.get_running_loop().call_soon(self._next)
