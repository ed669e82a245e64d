"""Sends answers through aiohttp, and logs its errors about connections."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import Any

import structlog
from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web_request import BaseRequest

from volstore.http.json.replies import Stream
from volstore.http.limits.capacity import Outgoing
from volstore.http.limits.table import LARGE_ANSWER, LARGE_INPUT
from volstore.http.wire.answers import Answer
from volstore.http.wire.incoming import expects_continue

_log = structlog.get_logger("volstore.http")


class ConnectionLog(logging.Logger):
    """The logger for aiohttp's connections. Malformed requests are the client's mistake; all other errors are
    defects."""

    def exception(self, msg: object, *args: object, exc_info: Any = True, **more: Any) -> None:
        if isinstance(exc_info, HttpProcessingError):
            _log.debug("http_malformed_request", why=str(exc_info)[:200])
        else:
            _log.error("http_connection_failed", what=str(msg), exc_info=exc_info)


async def respond(request: BaseRequest, answer: Answer, outgoing: Outgoing) -> web.StreamResponse:
    """Send `answer`; a large one through `outgoing`, which limits the memory for all large ones."""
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
        with suppress(ConnectionError):  # aiohttp notices that the client has left; that is no error
            await response.prepare(request)
            await outgoing.send(body, response.write, partial(_abort, request), request.remote or "")
    return response


def _can_skip_body(request: BaseRequest) -> bool:
    """Whether the connection is good for another request, although this one's body wasn't read.

    A client that waits for "100 Continue" may or may not send its body. A large body waits for turns, and aiohttp
    closes the connection if that takes long.
    """
    return not expects_continue(request) and request.content_length is not None and request.content_length < LARGE_INPUT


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
