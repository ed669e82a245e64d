"""HTTP through aiohttp, for all that the fast path leaves: connections with their limits, requests, and answers."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any

import structlog
from aiohttp import HttpVersion10, web
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError, LineTooLong
from aiohttp.web_request import BaseRequest

from volstore.core.store.errors import ApiError
from volstore.http.json.reader import PIECE_BYTES
from volstore.http.json.replies import Stream
from volstore.http.limits.capacity import Outgoing, Share, Ticket
from volstore.http.limits.scheduler import FairQueue
from volstore.http.limits.table import INPUT_SECONDS, LARGE_ANSWER, LARGE_INPUT, MANY_LINES, SMALL_INPUT
from volstore.http.server.declaration import Endpoint
from volstore.http.server.settings import HttpSettings
from volstore.http.wire.answers import FAREWELL, Answer, last_words
from volstore.http.wire.request import MOST_HEADERS, Request, too_large

_LARGE_BODY_DEADLINE = 600.0
_JOINED_APART = 1024 * 1024
"""From this number of bytes on, `bytes.join` lets other threads run."""

_log = structlog.get_logger("volstore.http")


def _has_many_lines(data: bytes) -> bool:
    return data.count(b"\n") > MANY_LINES


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """Fetch a task's CancelledError. The task would otherwise keep that error, with all its frames and their memory."""
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


class _Handler(web.RequestHandler):
    """aiohttp's handler of a connection, with public names for its private attributes.

    Limiting the time and size of a head needs to know when it is complete and whether aiohttp waits for one. aiohttp
    has no public API for either. `test_connection.py` fails when a name changes its meaning. Two private methods are
    also used: `_pause_transport_reading`, and `_resume_transport_reading`, which `Connection` overrides to wait for the
    scheduler.
    """

    __slots__ = ()

    @property
    def heads_read(self) -> int:
        """The number of complete heads so far. aiohttp counts them in `data_received`, before a handler runs."""
        return self._request_count

    @property
    def waits_for_head(self) -> bool:
        """Whether no request is being handled. Between two requests, the handler's task waits for `_waiter`."""
        return self._request_count == 0 or (self._waiter is not None and not self._waiter.done())

    @property
    def is_closing(self) -> bool:
        """Whether further input is ignored, because `close()` was called."""
        return self._close

    @property
    def pauses_reading(self) -> bool:
        """Whether aiohttp has paused reading, for an unread body (`_reading_paused`) or for queued requests
        (`_buffer_paused`).
        """
        return self._reading_paused or self._buffer_paused

    def break_cycles(self) -> None:
        """Free what the client of a lost connection has sent.

        Reference cycles would keep that data until the next garbage collection (server/gc_policy.py). It lies in
        requests that were never begun (`_messages`), and in the frame of the handler's task (`_task_handler`).
        """
        for message, _ in self._messages:
            if (fault := getattr(message, "exc", None)) is not None:
                fault.__traceback__ = None
        self._messages.clear()
        if self._task_handler is not None and not self.waits_for_head:
            self._task_handler.add_done_callback(_drop_cancellation)


class Connection(_Handler):
    """A connection that aiohttp serves, with limits on time and size. It gives back its ticket when it ends.

    The head of a request must be complete within `head_deadline` after its first byte (the first one: after the
    connection began), and within the size limits. The connection is closed after `idle_timeout` without a request, or
    after `send_deadline` without progress of an answer. aiohttp itself limits only the idle time. Large pieces wait in
    `queue`, and reading pauses meanwhile.
    """

    __slots__ = ("_head_bytes", "_head_timer", "_limits", "_queue", "_send_timer", "_taking", "_ticket", "_untaken")

    def __init__(
        self, server: web.Server, ticket: Ticket, limits: HttpSettings, queue: FairQueue, **options: Any
    ) -> None:
        super().__init__(
            server,
            keepalive_timeout=limits.idle_timeout,
            # The two limits must differ, because aiohttp's error tells only by its number which limit was exceeded.
            max_line_size=limits.max_url_bytes,
            max_field_size=limits.max_header_bytes + (limits.max_header_bytes == limits.max_url_bytes),
            max_headers=MOST_HEADERS,
            **options,
        )
        self._ticket = ticket
        self._limits = limits
        self._queue = queue
        self._untaken: deque[bytes] = deque()
        self._taking: asyncio.Task[None] | None = None
        self._head_bytes = 0
        self._head_timer: asyncio.TimerHandle | None = None
        self._send_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._await_head()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._ticket.give_back()
        self._untaken.clear()
        if self._taking is not None:
            self._taking.cancel()
            self._taking = None
        self._head_done()
        self._sent()
        self.break_cycles()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        # aiohttp calls this with empty data to continue with its own buffer.
        if data and (self._untaken or self._is_costly(data)) and not self.is_closing:
            if not self._untaken:
                self._taking = asyncio.create_task(self._take_in_slices())
            self._untaken.append(data)
            self._pause_transport_reading()
        else:
            self._take(data)

    def _is_costly(self, data: bytes) -> bool:
        is_long_head = len(data) > SMALL_INPUT and self.waits_for_head and data.find(b"\r\n\r\n", 0, SMALL_INPUT) < 0
        return is_long_head or len(data) >= LARGE_INPUT or _has_many_lines(data)

    async def _take_in_slices(self) -> None:
        while self._untaken:
            await self._queue.wait(self._ticket.client, INPUT_SECONDS)
            if len(data := self._untaken[0]) > SMALL_INPUT and _has_many_lines(data):
                # A chunk of one byte costs as much to parse as kilobytes in one chunk, so cut such input into small
                # pieces.
                self._untaken.popleft()
                self._untaken.extendleft(
                    reversed([data[start : start + SMALL_INPUT] for start in range(0, len(data), SMALL_INPUT)])
                )
            try:
                self._take(self._untaken[0])
            except Exception as fault:
                loop = asyncio.get_running_loop()
                loop.call_exception_handler({"message": "reading a request failed", "exception": fault})
                self._abort()
                return
            self._untaken.popleft()
        if not self.pauses_reading:
            self._resume_transport_reading()

    def _resume_transport_reading(self) -> None:
        if not self._untaken:
            super()._resume_transport_reading()

    def _take(self, data: bytes) -> None:
        if self.is_closing:
            return
        before = self.heads_read
        super().data_received(data)
        if self.heads_read != before:
            self._head_done()
        elif self.waits_for_head:
            self._head_bytes += len(data)
            # The request line and line ends don't count as headers, but they need a limit, too.
            if self._head_bytes > self._limits.max_header_bytes + self._limits.max_url_bytes + 1024:
                self._last_words(431, "Request Header Fields Too Large", _headers_too_large(self._limits))
            elif self._head_timer is None:
                self._await_head()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._send_timer = asyncio.get_running_loop().call_later(self._limits.send_deadline, self._abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._sent()

    def handle_error(
        self, request: BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer bytes that aiohttp can't parse with our own status and a text of one line."""
        response = super().handle_error(request, status, exc, message)
        if isinstance(exc, HttpProcessingError):
            exc.__traceback__ = None  # The traceback is part of a reference cycle that holds the request's bytes.
        if isinstance(exc, LineTooLong) and exc.args[1] == self.max_line_size:
            status, text = 414, _url_too_long(self._limits)
        elif isinstance(exc, LineTooLong) or (isinstance(exc, BadHttpMessage) and "many headers" in exc.message):
            status, text = 431, _headers_too_large(self._limits)
        elif status == 400:
            reason = "".join(filter(str.isprintable, (message or "").strip().partition("\n")[0]))[:200]
            text = f"validation: this is not HTTP/1.1 as RFC 9112 has it: {reason}"
        else:
            return response
        self._ticket.refused(status)
        answer = web.Response(status=status, text=text, headers={"Server": "volstore"})
        answer.force_close()
        return answer

    def _await_head(self) -> None:
        self._head_timer = asyncio.get_running_loop().call_later(self._limits.head_deadline, self._head_late)

    def _head_done(self) -> None:
        self._head_bytes = 0
        if self._head_timer is not None:
            self._head_timer.cancel()
            self._head_timer = None

    def _head_late(self) -> None:
        self._head_timer = None
        if self.is_closing or not self.waits_for_head:
            return
        if self._head_bytes:
            text = f"the head of the request did not come within {self._limits.head_deadline:g} s"
            self._last_words(408, "Request Timeout", text)
        else:
            self.force_close()

    def _last_words(self, status: int, phrase: str, text: str) -> None:
        if self.transport is None:
            return
        self._head_done()
        self._ticket.refused(status)
        self.transport.write(last_words(status, phrase, text))
        if self.transport.can_write_eof():
            self.transport.write_eof()
        # Ignore further input for a moment. Closing at once would make the kernel send a reset, which could destroy our
        # answer.
        self.close()
        self._head_timer = asyncio.get_running_loop().call_later(FAREWELL, self.force_close)

    def _sent(self) -> None:
        if self._send_timer is not None:
            self._send_timer.cancel()
            self._send_timer = None

    def _abort(self) -> None:
        """Drop the connection at once. close() would wait for a client that doesn't read."""
        self._send_timer = None
        if self.transport is not None:
            self.transport.abort()


def _url_too_long(limits: HttpSettings) -> str:
    return f"validation: the URL is longer than {limits.max_url_bytes} bytes"


def _headers_too_large(limits: HttpSettings) -> str:
    return (
        f"validation: the headers are more than {MOST_HEADERS}, or larger than {limits.max_header_bytes} bytes in all"
    )


class ConnectionLog(logging.Logger):
    """The logger for aiohttp's connections. Malformed requests are the client's mistake; all other errors are
    defects."""

    def exception(self, msg: object, *args: object, exc_info: Any = True, **more: Any) -> None:
        if isinstance(exc_info, HttpProcessingError):
            _log.debug("http_malformed_request", why=str(exc_info)[:200])
        else:
            _log.error("http_connection_failed", what=str(msg), exc_info=exc_info)


class AiohttpRequest(Request):
    """A request whose head aiohttp has parsed."""

    __slots__ = ("_request",)
    is_plain = False

    def __init__(self, request: BaseRequest) -> None:
        sent = request.raw_path  # It may be the whole URL, as for a proxy.
        target = sent.partition("#")[0] if sent.startswith("/") else request.rel_url.raw_path_qs
        super().__init__(request.method, target, request.headers, b"", request.remote or "")
        self._request = request

    def check_head(self, settings: HttpSettings) -> None:
        """Check the size of the head exactly. aiohttp's parser checks only each header by itself."""
        request = self._request
        if request.version < HttpVersion10:  # HTTP/0.9 has no headers, so nothing else would work.
            raise ApiError(400, "validation: HTTP/1.1 is spoken here")
        if len(request.raw_path) > settings.max_url_bytes:
            raise ApiError(414, _url_too_long(settings))
        if sum(len(name) + len(value) for name, value in request.raw_headers) > settings.max_header_bytes:
            raise ApiError(431, _headers_too_large(settings))

    def has_body(self) -> bool:
        return self._request.body_exists

    async def receive(self, endpoint: Endpoint, limit: int, body_deadline: float, share: Share) -> bytes:
        """Receive the whole body.

        A backup gets more time and isn't counted in `share`. Few callers may send one, and it is larger than all other
        bodies together.
        """
        request = self._request
        is_backup = endpoint.largest_body > PIECE_BYTES
        within = _LARGE_BODY_DEADLINE if is_backup else body_deadline
        encoding = request.headers.get("Content-Encoding", "identity")
        if encoding.lower() != "identity":
            raise ApiError(400, "validation: this Content-Encoding is not supported; send the body as it is")
        if request.content_length is not None and request.content_length > limit:
            raise too_large(limit)
        if _expects_continue(request):
            await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            request.writer.output_size = 0
        pieces, tail, size = list[bytes](), bytearray(), 0
        try:
            async with asyncio.timeout(within):
                while chunk := await request.content.readany():
                    size += len(chunk)
                    if size > limit:
                        raise too_large(limit)
                    if not is_backup:
                        share.add(chunk)
                    if len(tail) + len(chunk) < LARGE_INPUT:
                        tail += chunk  # Tiny pieces would take many times their size.
                    else:
                        pieces += bytes(tail), chunk
                        tail.clear()
        except TimeoutError:
            raise ApiError(408, f"the body did not come within {within:g} s") from None
        except web.RequestPayloadError:
            raise ApiError(400, "validation: the body broke off or is not framed as its headers say") from None
        pieces.append(bytes(tail))
        return b"".join(pieces) if size < _JOINED_APART else await asyncio.to_thread(b"".join, pieces)


def _expects_continue(request: BaseRequest) -> bool:
    return request.headers.get("Expect", "").lower() == "100-continue"


async def respond(request: BaseRequest, answer: Answer, outgoing: Outgoing) -> web.StreamResponse:
    """Send `answer`. A large answer goes through `outgoing`, which limits the memory of all large answers."""
    status, headers, body, stream = answer.status, answer.headers, answer.body, answer.stream
    if stream is not None:
        return await _pour(request, web.StreamResponse(status=status, headers=headers), stream)
    large = len(body) >= LARGE_ANSWER and request.method != "HEAD"
    response = (
        web.StreamResponse(status=status, headers=headers)
        if large
        else web.Response(status=status, headers=headers, body=body)
    )
    if not request.content.is_eof() and not _can_skip_body(request):
        response.force_close()
    if large:
        response.content_length = len(body)
        with suppress(ConnectionError):  # aiohttp notices by itself that the client has left.
            await response.prepare(request)
            await outgoing.send(body, response.write, partial(_abort, request), request.remote or "")
    return response


def _can_skip_body(request: BaseRequest) -> bool:
    """Whether the connection is good for another request, although this one's body wasn't read.

    A client that waits for "100 Continue" may or may not send its body. A large body waits for the scheduler, and
    aiohttp closes the connection if that takes long.
    """
    return (
        not _expects_continue(request) and request.content_length is not None and request.content_length < LARGE_INPUT
    )


def _abort(request: BaseRequest) -> None:
    if request.transport is not None:
        request.transport.abort()


async def _pour(request: BaseRequest, response: web.StreamResponse, stream: Stream) -> web.StreamResponse:
    """Send all of `stream`; for HEAD only its headers."""
    response.force_close()
    try:
        await response.prepare(request)
        while request.method != "HEAD" and (piece := await stream.read()):
            await response.write(piece)
        await response.write_eof()
    finally:
        stream.close()
    return response
