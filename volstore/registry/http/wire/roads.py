"""The two roads between aiohttp's parser and the socket. They carry requests and answers, and decide nothing else.

Both roads give the same `Request` to the same coroutine, which has all rules (`server/exchange.py`), and which runs
exactly once for each request. So a rule never needs to know the road.

The *long road* is aiohttp's own: its task wakes, and makes a request, a writer and a response. That costs more than all
our work for a read. The *short road* starts the coroutine as soon as the parser has a whole request, and writes a small
answer at once. If the answer is a stream or large, or the coroutine fails, the short road *hands over* that result, and
aiohttp sends it.

A client's reads mostly differ only in their targets. If a GET repeats an earlier GET of its connection byte for byte,
except for a plain target, the parser would find the same headers again. So that GET needs no parser.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, cast

from aiohttp import EMPTY_PAYLOAD, HttpVersion11, StreamReader, web
from aiohttp.http import RawRequestMessage
from msgspec import Struct
from yarl import URL

from volstore.registry.http.limits.capacity import Outgoing
from volstore.registry.http.limits.table import LIGHT_QUERY, SMALL_INPUT
from volstore.registry.http.wire.answers import Answer, respond, whole
from volstore.registry.http.wire.connection import Connection, drop_cancellation
from volstore.registry.http.wire.request import Head, Request, head_of, target_of

SHORT_METHODS = frozenset(("GET", "PUT", "POST", "DELETE"))
"""The answers to other methods have a special form, which is left to aiohttp."""
_AROUND_TARGET = len("GET / HTTP/1.1\r\n")

Serve = Callable[[Request, Connection], Awaitable[Answer]]


class _Known(Struct, frozen=True):
    """The last plain GET that the parser has read in one piece. `rest` is all its bytes behind the target."""

    rest: bytes
    head: Head
    message: RawRequestMessage


@cache
def _plain_get(longest: int) -> re.Pattern[bytes]:
    """Match the beginning of a GET whose target is short, and has only characters that the parser passes unchanged."""
    return re.compile(rb"GET (/[-\w./~%%?&=*:+,@]{0,%d})(?= HTTP/1\.1\r\n)" % max(longest, 0))


async def on_long_road(outgoing: Outgoing, request: web.BaseRequest) -> web.StreamResponse:
    """aiohttp's handler."""
    return await respond(request, await cast(Roads, request.protocol).answer_to(request), outgoing)


class Roads(Connection):
    """A connection that chooses the road of each request. `serve` answers a request.

    During a request on the short road, aiohttp's task sleeps on its future `_waiter`. To hand over is to put the parsed
    head back into aiohttp's queue `_messages`, and to wake that task.
    """

    __slots__ = ("_closes", "_handed_over", "_head", "_known", "_plain_get", "_serve", "_short")

    def __init__(self, serve: Serve, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._serve = serve
        self._head: Head | None = None
        """The headers of an earlier request. Most clients send the same headers again."""
        self._known: _Known | None = None
        self._plain_get = _plain_get(min(LIGHT_QUERY, self._limits.max_url_bytes - _AROUND_TARGET))
        self._short: asyncio.Task[None] | None = None
        """The task of a request that waits on the short road."""
        self._handed_over: Answer | Exception | None = None
        self._closes = False
        """Whether the connection ends after the request on the short road."""

    async def answer_to(self, request: web.BaseRequest) -> Answer:
        """Return the answer that was handed over, or else serve the request."""
        result, self._handed_over = self._handed_over, None
        if isinstance(result, Exception):
            raise result
        return result or await self._serve(
            self._request_of(request, request.raw_path, request.rel_url, request.content), self
        )

    def _request_of(
        self, parsed: RawRequestMessage | web.BaseRequest, sent: str, url: URL, body: StreamReader
    ) -> Request:
        head = self._head
        if head is None or head.raw != parsed.raw_headers:
            head = head_of(parsed.headers, parsed.raw_headers, self.peername)
            self._head = head if head.size <= SMALL_INPUT else None
        return Request(parsed.method, sent, target_of(sent, url), parsed.version, head, body)

    def data_received(self, data: bytes) -> None:
        waiter, intake = self._waiter, self._intake
        # The short road is closed while aiohttp's task is at work, and while the client doesn't read its answers.
        if waiter is None or self._is_answering or self._ignores_input or self._paused or waiter.done():
            super().data_received(data)
            return
        begun = None if intake.waiting or intake.overhead else self._plain_get.match(data)
        if begun and (known := self._known) and data[begun.end() :] == known.rest:
            target, self._is_answering = begun[1].decode(), True
            self._begin(Request("GET", target, target, HttpVersion11, known.head, EMPTY_PAYLOAD), known.message)
            return
        self._waiter = None  # Otherwise the parser would wake aiohttp's task.
        try:
            super().data_received(data)
        finally:
            self._waiter = waiter
        if not self._messages:
            return
        message, body = self._messages[0]
        if not isinstance(message, RawRequestMessage) or (request := self._for_short_road(message, body)) is None:
            waiter.set_result(None)
            return
        if begun and body is EMPTY_PAYLOAD and not intake.waiting and len(data) <= SMALL_INPUT:
            self._known = _Known(data[begun.end() :], request.head, message)
        assert self._parser is not None
        self._messages.clear()
        self._parser.message_consumed()
        self._begin(request, message)

    def _for_short_road(self, message: RawRequestMessage, body: StreamReader) -> Request | None:
        """Return the request if it is complete, and if the connection simply goes on after its answer."""
        if self._is_last_request or not body.is_eof() or message.should_close or message.upgrade:
            return None
        if message.method not in SHORT_METHODS or message.path[:1] != "/" or message.version != HttpVersion11:
            return None
        try:
            return self._request_of(message, message.path, message.url, body)
        except ValueError:  # The long road refuses a Content-Length that can't be read.
            return None

    def _begin(self, request: Request, message: RawRequestMessage) -> None:
        task = asyncio.Task(self._on_short_road(request, message), loop=self._loop, eager_start=True)
        self._short = None if task.done() else task

    async def _on_short_road(self, request: Request, message: RawRequestMessage) -> None:
        try:
            answer = await self._serve(request, self)
            data = whole(answer)
        except asyncio.CancelledError:
            self._short = None
            self.force_close()
            raise
        except Exception as fault:
            self._hand_over(fault, message, request.content)
        else:
            if data is None:
                self._hand_over(answer, message, request.content)
            else:
                self._send(data)
        self._short = None
        if self._closes:
            self.close()

    def _send(self, data: bytes) -> None:
        if self.transport is None or self.transport.is_closing():
            return
        self._put_off_idle_end()
        self.transport.write(data)
        self._answered()

    def _hand_over(self, result: Answer | Exception, message: RawRequestMessage, body: StreamReader) -> None:
        self._handed_over = result
        if self._waiter is None or self._waiter.done():
            self._drop_result()  # The connection has ended.
        else:
            self._messages.append((message, body))
            self._waiter.set_result(None)

    def _drop_result(self) -> None:
        result, self._handed_over = self._handed_over, None
        if isinstance(result, Answer) and result.stream is not None:
            result.stream.close()

    # aiohttp takes a connection on the short road for idle. These methods treat its request like one of aiohttp's.

    def _put_off_idle_end(self) -> None:
        self._next_keepalive_close_time = self._loop.time() + self._limits.idle_timeout

    def _process_keepalive(self) -> None:
        if self._short is not None:
            self._put_off_idle_end()
        super()._process_keepalive()

    def close(self) -> None:
        if self._short is None:
            super().close()
        else:
            self._closes = True
            self._ignore_input()

    def force_close(self) -> None:
        """This also runs when the connection is lost. Cancelling a request frees its place among the waiters."""
        super().force_close()
        if (task := self._short) is not None:
            self._short = None
            task.add_done_callback(drop_cancellation)
            task.cancel()

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self._drop_result()
        self._head = self._known = None
