"""The fast path for HTTP connections: handles plain requests, and leaves all others to aiohttp.

Parsing and answering a request with aiohttp costs as much as a register itself. Most requests are small and arrive in
one piece, so they don't need aiohttp. A request is plain if HTTP parsers can't read it in different ways. Nothing is
refused here: aiohttp takes over the connection from the first other request on. Both paths hand a `Request` to
`HttpServer.answer`.
"""

from __future__ import annotations

import asyncio
import math
import re
import select
from collections.abc import Awaitable, Callable
from typing import NamedTuple, cast

from multidict import CIMultiDict, CIMultiDictProxy

from volstore.http.json.replies import Stream
from volstore.http.limits.capacity import Outgoing, Ticket
from volstore.http.limits.scheduler import FairQueue
from volstore.http.limits.table import LARGE_ANSWER, LARGE_INPUT
from volstore.http.server.settings import HttpSettings
from volstore.http.wire.answers import Answer, encode_head
from volstore.http.wire.request import MOST_HEADERS, Request

_FIRST_LINE = re.compile(rb"(GET|PUT|POST|DELETE) (/[!\"$-~]*) HTTP/1\.1")
"""The request line of a plain request. Its target has no fragment."""
_LINES = re.compile(rb"(?:\r\n[A-Za-z0-9-]+:[ -~]*)+")
"""Header lines that HTTP parsers can't interpret in different ways."""
_UNUSUAL = (
    "Content-Encoding",
    "Expect",
    "Keep-Alive",
    "Proxy-Connection",
    "TE",
    "Trailer",
    "Transfer-Encoding",
    "Upgrade",
)
"""Headers about the framing of the request or its connection: requests with these go to aiohttp."""
_LONGEST_FOLLOWING = 8 * 1024
"""The largest body, in bytes, that the fast path waits for if it arrives after its head."""
_LONGEST_HEAD = 4096
_MOST_HELD = 64 * 1024
"""Reading pauses once so many bytes have arrived behind the request being answered.

It doesn't pause at once, because the event loop notices a hang-up only while it reads.
"""
_BODY_FOLLOWS = 0.05
"""The seconds to wait for a small body to follow its head, in one piece.

Python's clients send head and body separately.
"""
_LOOK = 1.0
"""Seconds between two checks for a hang-up while reading is paused."""


Serve = Callable[[Request], Awaitable[Answer]]
"""A function that answers a request. It raises only CancelledError."""
Other = Callable[[Ticket], asyncio.Protocol]
"""A function that makes aiohttp's protocol, which takes over a connection."""


class _Head(NamedTuple):
    """Parsed header lines; `length` is that of the body."""

    lines: bytes
    headers: CIMultiDictProxy[str]
    length: int


class PlainReader:
    """Parses the requests of one connection. Clients repeat the same header lines, so their result is cached."""

    __slots__ = ("_head", "_longest_head", "body_follows")

    def __init__(self, longest_head: int) -> None:
        self._longest_head = longest_head
        self._head: _Head | None = None
        self.body_follows = False
        """Whether the last `read` found a plain request that lacks only its small body, or the end of it."""

    def read(self, data: bytes) -> Request | None:
        """The request if `data` is exactly one plain request; otherwise None."""
        self.body_follows = False
        end = data.find(b"\r\n\r\n", 0, self._longest_head)
        found = _FIRST_LINE.match(data, 0, end)
        if end < 0 or found is None:
            return None
        head, lines = self._head, data[found.end() : end]
        if head is None or head.lines != lines:
            self._head = head = _head(lines)
            if head is None:
                return None
        start = end + 4
        if len(data) - start != head.length:
            self.body_follows = len(data) - start < head.length <= _LONGEST_FOLLOWING
            return None
        method, target = found.groups()
        return Request(method.decode(), target.decode(), head.headers, data[start:])


def _head(lines: bytes) -> _Head | None:
    if _LINES.fullmatch(lines) is None or lines.count(b"\n") >= MOST_HEADERS:
        return None
    headers: CIMultiDict[str] = CIMultiDict()
    for line in lines.decode().split("\r\n")[1:]:
        name, _, value = line.partition(":")
        if name in headers:
            return None
        headers[name] = value.strip(" ")
    if "Host" not in headers or any(map(headers.__contains__, _UNUSUAL)):
        return None
    if headers.get("Connection", "keep-alive").lower() != "keep-alive":
        return None
    length = headers.get("Content-Length", "0")
    if not length.isdigit() or len(length) > 9:
        return None
    return _Head(lines, CIMultiDictProxy(headers), int(length))


class PlainConnections:
    """The connections on the fast path. All methods belong to one event loop."""

    def __init__(self, serve: Serve, other: Other, outgoing: Outgoing, queue: FairQueue) -> None:
        self.serve = serve
        self.outgoing = outgoing
        self.open: set[PlainConnection] = set()
        self._other = other
        self._queue = queue
        self._handed: dict[asyncio.Task[None], asyncio.Transport] = {}

    def hand_over(self, transport: asyncio.Transport, data: bytes, ticket: Ticket) -> None:
        """Let aiohttp take over a connection that has just received `data`.

        If that is the start of a large body, the connection first waits for the scheduler, as hundreds may come at
        once.
        """
        if len(data) < LARGE_INPUT:
            self._hand_over(transport, data, ticket)
            return
        transport.pause_reading()  # aiohttp's protocol resumes reading once it has handled the data.

        async def when_scheduled() -> None:
            await self._queue.wait(ticket.client)
            if not transport.is_closing():
                self._hand_over(transport, data, ticket)

        task = asyncio.create_task(when_scheduled())
        self._handed[task] = transport
        task.add_done_callback(self._handed.pop)

    def _hand_over(self, transport: asyncio.Transport, data: bytes, ticket: Ticket) -> None:
        protocol = self._other(ticket)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(data)

    async def stop(self, within: float) -> None:
        """Let running requests end within so many seconds, and close all connections."""
        for waiting, transport in self._handed.items():
            waiting.cancel()
            transport.abort()
        tasks = [task for connection in list(self.open) if (task := connection.finish()) is not None]
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=within)
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)
        for connection in list(self.open):
            connection.abort()


class PlainConnection(asyncio.Protocol):
    """Answers one request at a time. Further ones wait in a buffer of `_MOST_HELD` bytes; then reading pauses. It has
    the limits of `over_aiohttp.Connection`: the first request must come within `head_deadline`, the next ones within
    `idle_timeout`, and an answer must make progress within `send_deadline`.
    """

    def __init__(self, connections: PlainConnections, ticket: Ticket, limits: HttpSettings) -> None:
        self._connections = connections
        self._ticket = ticket
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._reader = PlainReader(min(_LONGEST_HEAD, limits.max_url_bytes, limits.max_header_bytes))
        self._transport: asyncio.Transport | None = None
        self._remote = ""
        self._answering: asyncio.Task[None] | None = None
        self._held = b""
        self._look_timer: asyncio.TimerHandle | None = None
        self._body_timer: asyncio.TimerHandle | None = None
        self._finishing = False
        self._idle_since = -math.inf
        self._idle_timer: asyncio.TimerHandle | None = None
        self._send_timer: asyncio.TimerHandle | None = None
        self._sent: asyncio.Future[None] | None = None
        """Done when the client has read enough of a large answer for the next piece."""

    # Callbacks of the event loop.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # isinstance() would fail here, because uvloop's transports don't inherit from asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        address = transport.get_extra_info("peername")
        self._remote = str(address[0]) if address else ""
        self._connections.open.add(self)
        self._idle_timer = self._loop.call_later(self._limits.head_deadline, self._check_idle)

    def connection_lost(self, error: Exception | None) -> None:
        self._leave()
        self._ticket.give_back()
        if self._answering is not None:
            self._answering.cancel()  # Cancelling the request frees its place among the waiters.

    def data_received(self, data: bytes) -> None:
        transport = self._transport
        if transport is None or self._finishing:
            return
        if self._answering is not None or self._send_timer is not None:
            self._held += data
            if len(self._held) > _MOST_HELD and self._look_timer is None:
                transport.pause_reading()
                self._look_timer = self._loop.call_later(_LOOK, self._look)
            return
        waited = self._body_timer
        if waited is not None:
            waited.cancel()
            data, self._held, self._body_timer = self._held + data, b"", None
        request = self._reader.read(data)
        if request is not None:
            request.remote = self._remote
            self._answering = self._loop.create_task(self._answer(request))
        elif self._reader.body_follows and waited is None:
            self._held = data
            self._body_timer = self._loop.call_later(_BODY_FOLLOWS, self.data_received, b"")
        else:
            self._leave()
            self._connections.hand_over(transport, data, self._ticket)

    def pause_writing(self) -> None:
        """The client isn't reading: stop reading from it, and abort after `send_deadline`."""
        self._send_timer = self._loop.call_later(self._limits.send_deadline, self.abort)

    def resume_writing(self) -> None:
        if self._send_timer is not None:
            self._send_timer.cancel()
            self._send_timer = None
        if self._sent is not None and not self._sent.done():
            self._sent.set_result(None)
        if self._answering is None:
            self._go_on()

    # Requests.

    async def _answer(self, request: Request) -> None:
        try:
            answer = await self._connections.serve(request)
            head = encode_head(answer)
            if answer.stream is not None:
                await self._pour(head, answer.stream)
                return
            if len(answer.body) < LARGE_ANSWER:
                await self._write(head + answer.body)
            else:
                await self._write(head)
                await self._connections.outgoing.send(answer.body, self._write, self.abort, request.remote)
        except Exception as fault:
            # A part of the answer may be sent already, so only log the error.
            self._loop.call_exception_handler({"message": "answering a request failed", "exception": fault})
            self.abort()
            return
        finally:
            self._answering = None
            self._idle_since = self._loop.time()
        if self._transport is None:
            return
        if self._finishing:
            self._transport.close()
        elif self._send_timer is None:
            self._go_on()

    async def _pour(self, head: bytes, stream: Stream) -> None:
        """Send all of `stream`, as fast as the client reads, and close the connection."""
        try:
            piece = head
            while piece and self._transport is not None:
                await self._write(piece)
                piece = await stream.read()
        finally:
            stream.close()
        if self._transport is not None:
            self._transport.close()

    async def _write(self, piece: bytes | memoryview) -> None:
        """Write a piece, and wait until the client has read enough of it."""
        if self._transport is None:
            return
        self._transport.write(piece)
        if self._send_timer is not None:
            self._sent = self._loop.create_future()
            await self._sent

    def _go_on(self) -> None:
        if self._held and self._transport is not None:
            held, self._held = self._held, b""
            if self._look_timer is not None:
                self._look_timer.cancel()
                self._look_timer = None
                self._transport.resume_reading()
            self.data_received(held)

    def _look(self) -> None:
        """Ask the kernel whether the client has hung up. The event loop can't notice that while reading is paused."""
        if self._transport is None:
            return
        poll = select.poll()
        poll.register(self._transport.get_extra_info("socket").fileno(), select.POLLRDHUP)
        if poll.poll(0):
            self.abort()
        else:
            self._look_timer = self._loop.call_later(_LOOK, self._look)

    # The end of the connection.

    def finish(self) -> asyncio.Task[None] | None:
        """Accept no more requests. Closes at once, or after the present answer, whose task is returned."""
        if self._body_timer is not None:
            self.data_received(b"")  # The request has begun, so let aiohttp wait for its body.
        self._finishing = True
        if self._answering is None and self._transport is not None:
            self._transport.close()
        return self._answering

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _check_idle(self) -> None:
        """Close the connection if it has been idle for too long.

        It has one such timer, because one for each request would be slower.
        """
        now, wait = self._loop.time(), self._limits.idle_timeout
        busy = self._answering is not None or self._body_timer is not None
        if not busy and now >= self._idle_since + wait:
            self.abort()
            return
        due = now + wait if busy else self._idle_since + wait
        self._idle_timer = self._loop.call_at(due, self._check_idle)

    def _leave(self) -> None:
        """Drop the connection: it is closed, or aiohttp has it."""
        self._transport = None
        self._connections.open.discard(self)
        for timer in (self._idle_timer, self._send_timer, self._look_timer, self._body_timer):
            if timer is not None:
                timer.cancel()
