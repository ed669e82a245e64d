"""A client's connection. aiohttp parses and answers its requests, and this module adds limits on time and memory."""

from __future__ import annotations

import asyncio
import logging
import select
from collections import deque
from contextlib import suppress
from typing import Any

import structlog
from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError, LineTooLong

from volstore.http.limits.capacity import Ticket
from volstore.http.limits.scheduler import FairQueue
from volstore.http.limits.table import (
    INPUT_SECONDS,
    LARGE_INPUT,
    MANY_LINES,
    MOST_HEADERS,
    PIPELINED_BYTES,
    SMALL_INPUT,
)
from volstore.http.server.settings import HttpSettings
from volstore.http.wire.answers import FAREWELL, last_words
from volstore.http.wire.request import headers_too_large, url_too_long

_HANG_UP_CHECKS = 1.0
"""The seconds between two checks for a hang-up while pipelined input has paused the reading."""
_AFTER_END_OF_INPUT = 0.1
"""The seconds that a complete request still gets for its answer once the client has stopped sending."""

_log = structlog.get_logger("volstore.http")


def _has_many_lines(data: bytes) -> bool:
    return len(data) > MANY_LINES and data.count(b"\n") > MANY_LINES


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """Fetch a task's CancelledError. The task would otherwise keep that error, with all its frames and their memory."""
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


class _Handler(web.RequestHandler):
    """aiohttp's handler of a connection, with public names for its private attributes.

    Limiting the time and size of a head needs to know when it is complete, and aiohttp has no public API for that.
    `test_connection.py` fails when a name changes its meaning. Two private methods are also used:
    `_pause_transport_reading`, and `_resume_transport_reading`, which `Connection` overrides to wait for the scheduler.
    """

    __slots__ = ()

    @property
    def heads_read(self) -> int:
        """The number of complete heads so far. aiohttp counts them in `data_received`, before a handler runs."""
        return self._request_count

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
        if self._task_handler is not None:
            self._task_handler.add_done_callback(_drop_cancellation)


class Connection(_Handler):
    """A connection that aiohttp serves, with limits on time and size. It gives back its ticket when it ends.

    The head of a request must be complete within `head_deadline` after its first byte (the first one: after the
    connection began), and within the size limits. The connection is closed after `idle_timeout` without a request, or
    after `send_deadline` without progress of an answer. aiohttp itself limits only the idle time. Large pieces wait in
    `queue`, and reading pauses meanwhile.

    Input that follows a complete request is *pipelined*, and stays unparsed until that request is answered. aiohttp
    would otherwise read up to 32 further requests with their bodies, and no limit would count that memory.
    """

    __slots__ = (
        "_answered",
        "_body",
        "_hang_up_timer",
        "_head_bytes",
        "_head_timer",
        "_limits",
        "_pipelined",
        "_queue",
        "_send_timer",
        "_taking",
        "_ticket",
        "_untaken",
    )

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
        self._answered = 0
        self._body: StreamReader = EMPTY_PAYLOAD
        """The body of the last request whose handler has started."""
        self._pipelined = b""
        self._hang_up_timer: asyncio.TimerHandle | None = None

    @property
    def unanswered(self) -> int:
        """The number of requests whose heads are parsed, and whose answers aren't complete."""
        return self.heads_read - self._answered

    @property
    def waits_for_head(self) -> bool:
        return not self.unanswered and self._body.is_eof()

    @property
    def _holds_input(self) -> bool:
        """Whether input must stay unparsed, because it follows a complete request or the next handler has yet to start.

        Only `start_request` and `finish_response` can end this, and both then parse the held input first. So no later
        input can overtake it.
        """
        return self.unanswered > 0 and self._body.is_eof()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._await_head()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._ticket.give_back()
        self._body = EMPTY_PAYLOAD
        self._pop_pipelined()
        self._untaken.clear()
        if self._taking is not None:
            self._taking.cancel()
            self._taking = None
        self._head_done()
        self._sent()
        self.break_cycles()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        if not data or self.is_closing:  # aiohttp calls this with empty data to continue with its own buffer.
            self._take(data)
        elif self._holds_input:
            self._pipelined += data
            if len(self._pipelined) > PIPELINED_BYTES:
                self._pause_transport_reading()
                if self._hang_up_timer is None:
                    self._plan_hang_up_check()
        elif self._untaken or self._is_costly(data):
            if not self._untaken:
                self._taking = asyncio.create_task(self._take_in_slices())
            self._untaken.append(data)
            self._pause_transport_reading()
        else:
            self._take(data)

    def eof_received(self) -> bool:  # type: ignore[override]  # aiohttp's own method never keeps a connection open.
        """Return whether the connection stays open for a moment.

        Programs such as socat and `nc -N` end their side right after the request, and then read the answer. That looks
        the same as a hang-up, so a request that waits, such as a blocking query, is still cancelled soon.
        """
        if not self._holds_input or self.transport is None or not self.transport.can_write_eof():  # TLS can't do that.
            return False
        asyncio.get_running_loop().call_later(_AFTER_END_OF_INPUT, self.transport.close)
        return True

    def start_request(self, request: web.BaseRequest) -> None:
        """The handler of each request must call this first."""
        self._body = request.content
        if self._pipelined:
            self._take_pipelined()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        finished = await super().finish_response(request, resp, start_time)
        self._answered += 1
        if self._pipelined:
            self._take_pipelined()
        return finished

    def _take_pipelined(self) -> None:
        if not self._holds_input:
            self.data_received(self._pop_pipelined())
            if not self.pauses_reading:
                self._resume_transport_reading()

    def _pop_pipelined(self) -> bytes:
        if self._hang_up_timer is not None:
            self._hang_up_timer.cancel()
            self._hang_up_timer = None
        data, self._pipelined = self._pipelined, b""
        return data

    def _plan_hang_up_check(self) -> None:
        self._hang_up_timer = asyncio.get_running_loop().call_later(_HANG_UP_CHECKS, self._check_for_hang_up)

    def _check_for_hang_up(self) -> None:
        """Ask the kernel whether the client has hung up. The event loop can't notice that while reading is paused, so
        a blocking query would keep its place among the waiters."""
        if self.transport is None:
            return
        poll = select.poll()
        poll.register(self.transport.get_extra_info("socket").fileno(), select.POLLRDHUP)
        if poll.poll(0):
            self._abort()
        else:
            self._plan_hang_up_check()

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
        if not self._untaken and len(self._pipelined) <= PIPELINED_BYTES:
            super()._resume_transport_reading()

    def _take(self, data: bytes) -> None:
        if self.is_closing:
            return
        before, is_head = self.heads_read, bool(data) and self.waits_for_head
        super().data_received(data)
        if self.heads_read != before:
            self._head_done()
        elif is_head:
            self._head_bytes += len(data)
            # The request line and line ends don't count as headers, but they need a limit, too.
            if self._head_bytes > self._limits.max_header_bytes + self._limits.max_url_bytes + 1024:
                self._last_words(431, "Request Header Fields Too Large", headers_too_large(self._limits))
            elif self._head_timer is None:
                self._await_head()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._send_timer = asyncio.get_running_loop().call_later(self._limits.send_deadline, self._abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._sent()

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer bytes that aiohttp can't parse with our own status and a text of one line."""
        response = super().handle_error(request, status, exc, message)
        if isinstance(exc, HttpProcessingError):
            exc.__traceback__ = None  # The traceback is part of a reference cycle that holds the request's bytes.
        if isinstance(exc, LineTooLong) and exc.args[1] == self.max_line_size:
            status, text = 414, url_too_long(self._limits)
        elif isinstance(exc, LineTooLong) or (isinstance(exc, BadHttpMessage) and "many headers" in exc.message):
            status, text = 431, headers_too_large(self._limits)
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
        if self.transport is not None:
            self.transport.abort()


class ConnectionLog(logging.Logger):
    """The logger for aiohttp's connections. Malformed requests are the client's mistake; all other errors are
    defects."""

    def exception(self, msg: object, *args: object, exc_info: Any = True, **more: Any) -> None:
        if isinstance(exc_info, HttpProcessingError):
            _log.debug("http_malformed_request", why=str(exc_info)[:200])
        else:
            _log.error("http_connection_failed", what=str(msg), exc_info=exc_info)
