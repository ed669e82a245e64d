"""An HTTP connection of aiohttp, with limits on time and size of requests and answers."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError, LineTooLong
from aiohttp.web_request import BaseRequest

from volstore.http.limits.capacity import Ticket
from volstore.http.limits.scheduler import FairQueue
from volstore.http.limits.table import INPUT_SECONDS, LARGE_INPUT, MANY_LINES, SMALL_INPUT
from volstore.http.server.settings import HttpSettings

MOST_HEADERS = 100
FAREWELL = 1.0
"""Seconds for a refused client to read the reason."""


def _has_many_lines(data: bytes) -> bool:
    return data.count(b"\n") > MANY_LINES


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """A task keeps its CancelledError, with the frames, until somebody asks for it."""
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


class _Handler(web.RequestHandler):
    """aiohttp's handler of a connection, with public names for its private attributes.

    Limiting the time and size of a head needs to know when it is complete and whether aiohttp waits for one. aiohttp
    has no public API for either. `test_connection.py` fails when a name changes its meaning. Two private methods are
    also used: `_pause_transport_reading`, and `_resume_transport_reading`, which `Connection` overrides to take turns.
    """

    __slots__ = ()

    @property
    def heads_read(self) -> int:
        """Complete heads parsed so far (`_request_count`: counted in `data_received`, before a handler runs)."""
        return self._request_count

    @property
    def waits_for_head(self) -> bool:
        """Whether no request is being handled (`_waiter`: what the handler's task waits for between two requests)."""
        return self._request_count == 0 or (self._waiter is not None and not self._waiter.done())

    @property
    def is_closing(self) -> bool:
        """Whether further input is ignored (`_close`: set by `close()`)."""
        return self._close

    @property
    def pauses_reading(self) -> bool:
        """Whether aiohttp has paused reading (`_reading_paused`: by a body, `_buffer_paused`: by requests)."""
        return self._reading_paused or self._buffer_paused

    def break_cycles(self) -> None:
        """For a lost connection. What its client sent would wait for the garbage collector (server/gc_policy.py), in
        requests that nobody has begun (`_messages`), and in the frame of the handler's task (`_task_handler`)."""
        for message, _ in self._messages:
            if (fault := getattr(message, "exc", None)) is not None:
                fault.__traceback__ = None
        self._messages.clear()
        if self._task_handler is not None and not self.waits_for_head:
            self._task_handler.add_done_callback(_drop_cancellation)


class Connection(_Handler):
    """Returns its ticket at the end.

    The head of a request must be complete within `head_deadline` after its first byte (the first one: after the
    connection began), and within the size limits. The connection is closed after `idle_timeout` without a request, or
    after `send_deadline` without progress of an answer. aiohttp itself limits only the idle time. Large pieces are
    handled in `turns`, and reading pauses meanwhile.
    """

    __slots__ = ("_head_bytes", "_head_timer", "_limits", "_send_timer", "_taking", "_ticket", "_turns", "_untaken")

    def __init__(
        self, server: web.Server, ticket: Ticket, limits: HttpSettings, turns: FairQueue, **options: Any
    ) -> None:
        super().__init__(
            server,
            keepalive_timeout=limits.idle_timeout,
            # The two limits must differ, as an error has only the number of the exceeded one.
            max_line_size=limits.max_url_bytes,
            max_field_size=limits.max_header_bytes + (limits.max_header_bytes == limits.max_url_bytes),
            max_headers=MOST_HEADERS,
            **options,
        )
        self._ticket = ticket
        self._limits = limits
        self._turns = turns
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
        # Empty: aiohttp continues with its buffer.
        if data and (self._untaken or self._is_costly(data)) and not self.is_closing:
            if not self._untaken:
                self._taking = asyncio.create_task(self._take_turns())
            self._untaken.append(data)
            self._pause_transport_reading()
        else:
            self._take(data)

    def _is_costly(self, data: bytes) -> bool:
        is_long_head = len(data) > SMALL_INPUT and self.waits_for_head and data.find(b"\r\n\r\n", 0, SMALL_INPUT) < 0
        return is_long_head or len(data) >= LARGE_INPUT or _has_many_lines(data)

    async def _take_turns(self) -> None:
        while self._untaken:
            await self._turns.wait(self._ticket.client, INPUT_SECONDS)
            if len(data := self._untaken[0]) > SMALL_INPUT and _has_many_lines(data):
                # A chunk of one byte costs as much as kilobytes in one piece.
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
        self, request: BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer bytes that aiohttp can't parse with our own status and a text of one line."""
        response = super().handle_error(request, status, exc, message)
        if isinstance(exc, HttpProcessingError):
            exc.__traceback__ = None  # It is a cycle, with the bytes.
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
        """Not close(): it would wait for a client that doesn't read."""
        self._send_timer = None
        if self.transport is not None:
            self.transport.abort()


def url_too_long(limits: HttpSettings) -> str:
    return f"validation: the URL is longer than {limits.max_url_bytes} bytes"


def headers_too_large(limits: HttpSettings) -> str:
    return (
        f"validation: the headers are more than {MOST_HEADERS}, or larger than {limits.max_header_bytes} bytes in all"
    )


def last_words(status: int, phrase: str, text: str, more: str = "") -> bytes:
    """A complete answer before the connection is closed. `more`: header lines, each with its line end."""
    head = f"HTTP/1.1 {status} {phrase}\r\nServer: volstore\r\nContent-Type: text/plain; charset=utf-8\r\n{more}"
    return f"{head}Content-Length: {len(text.encode())}\r\nConnection: close\r\n\r\n{text}".encode()
