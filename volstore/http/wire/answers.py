"""Converts replies into answers: headers, a body that is compressed if the client accepts it, and the encoded head."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Mapping
from email.utils import formatdate
from http import HTTPStatus
from typing import cast

from msgspec import Struct

from volstore.http.json.replies import JSON, TEXT, Json, Reply, Stream, indented
from volstore.http.limits.scheduler import next_slice
from volstore.http.limits.table import LARGE_ANSWER

FAREWELL = 1.0
"""The seconds that a refused client gets to read the reason before its connection is closed."""
_LONG_WORK = 64 * 1024
"""The size of an answer from which compressing takes more than a millisecond."""
_JSON_HEADERS = {"Server": "volstore", "Content-Type": JSON, "Vary": "Accept-Encoding"}
_TEXT_HEADERS = {"Content-Type": TEXT, "X-Content-Type-Options": "nosniff"}
"""These headers keep a browser from showing an error's text as a page, because the text may quote the request."""
_REASONS = {status.value: status.phrase for status in HTTPStatus}


class Answer(Struct, frozen=True):
    """A response. `headers` don't include Content-Length and Date, which are added to every response. With a `stream`
    there is no `body`, and the connection ends with the stream.
    """

    status: int
    headers: dict[str, str]
    body: bytes
    stream: Stream | None = None


async def answer_to(reply: Reply, asked: Mapping[str, str], gzip_from: int) -> Answer:
    """Make the answer for `reply`.

    JSON of at least `gzip_from` bytes is compressed if the request's headers, `asked`, accept that.
    """
    packs = reply.json is not None and len(reply.json.raw) >= gzip_from
    if packs and (accepted := asked.get("Accept-Encoding")) and _takes_gzip(accepted):
        return await _packed(reply)
    if reply.packed is not None:
        return _either(reply, _takes_gzip(asked.get("Accept-Encoding", "")))
    return _unpacked(reply)


def _either(reply: Reply, gzip: bool) -> Answer:
    assert reply.content is not None
    assert reply.packed is not None
    headers = {**reply.headers, "Server": "volstore", "Vary": "Accept-Encoding"}
    if gzip:
        headers["Content-Encoding"] = "gzip"
    return Answer(reply.status, headers, reply.packed if gzip else reply.content)


async def _packed(reply: Reply) -> Answer:
    assert reply.json is not None
    headers = {**reply.headers, **_JSON_HEADERS, "Content-Encoding": "gzip"}
    return Answer(reply.status, headers, await _compressed(reply.json))


async def _compressed(json: Json) -> bytes:
    """Compress once for all simultaneous requests with this answer."""
    if len(json.raw) < _LONG_WORK:
        return json.packed()
    if json.packing is None or (json.packing.done() and json.packing.exception() is not None):
        json.packing = asyncio.get_running_loop().run_in_executor(None, json.packed)
    return await asyncio.shield(json.packing)  # The shield protects other requests that wait for the same result.


def _unpacked(reply: Reply) -> Answer:
    if reply.json is not None:
        return Answer(reply.status, {**reply.headers, **_JSON_HEADERS}, reply.json.raw)
    headers = {**reply.headers, "Server": "volstore"}
    if reply.stream is not None:
        headers["X-Accel-Buffering"] = "no"  # Otherwise nginx holds the lines back until its buffer is full.
        return Answer(reply.status, headers, b"", reply.stream)
    if reply.content is not None:
        return Answer(reply.status, headers, reply.content)
    if reply.text:
        headers |= _TEXT_HEADERS
    return Answer(reply.status, headers, reply.text.encode(errors="backslashreplace"))


def _takes_gzip(accepted: str) -> bool:
    for coding in accepted.lower().split(","):
        name, _, quality = coding.partition(";")
        if name.strip() in ("gzip", "x-gzip"):
            return not re.fullmatch(r"\s*q\s*=\s*0(\.0*)?\s*", quality)
    return False


async def indent(reply: Reply) -> None:
    """Indent the reply's JSON, unless that is done. Raises ApiError as `next_slice` does."""
    if reply.json is None or reply.json.raw.endswith(b"\n"):
        return
    text = bytearray()
    for piece in indented(reply.json.raw):
        if text:
            await next_slice()
        text += piece
    # A large answer isn't copied, because the copy would block the event loop.
    reply.json = Json(cast(bytes, text) if len(text) >= LARGE_ANSWER else bytes(text))


class _Date:
    """The Date header of this second."""

    def __init__(self) -> None:
        self._second = 0
        self._text = ""

    def now(self) -> str:
        second = int(time.time())
        if second != self._second:
            self._second, self._text = second, formatdate(second, usegmt=True)
        return self._text


_date = _Date()


def encode_head(answer: Answer) -> bytes:
    """The head of an HTTP/1.1 answer to GET, PUT, POST or DELETE, byte for byte as aiohttp sends it."""
    lines = ""
    for name, value in answer.headers.items():
        lines += f"{name}: {value}\r\n"
    if lines.count("\n") != len(answer.headers):
        raise ValueError("a header of an answer has a line break in it")
    if answer.body and "Content-Type" not in answer.headers:
        lines += "Content-Type: application/octet-stream\r\n"
    length = f"Content-Length: {len(answer.body)}" if answer.stream is None else "Connection: close"
    reason = _REASONS.get(answer.status, "")
    return f"HTTP/1.1 {answer.status} {reason}\r\n{lines}{length}\r\nDate: {_date.now()}\r\n\r\n".encode()


def last_words(status: int, phrase: str, text: str, more: str = "") -> bytes:
    """Encode a complete answer after which the connection is closed.

    `more` has further header lines, each with its line end.
    """
    head = f"HTTP/1.1 {status} {phrase}\r\nServer: volstore\r\nContent-Type: text/plain; charset=utf-8\r\n{more}"
    return f"{head}Content-Length: {len(text.encode())}\r\nConnection: close\r\n\r\n{text}".encode()
