"""Parses plain requests: those that HTTP parsers can't read in different ways. `plain_requests.py` answers them."""

from __future__ import annotations

import re
from typing import NamedTuple

from multidict import CIMultiDict, CIMultiDictProxy

from volstore.http.server.connection import MOST_HEADERS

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
"""Bytes of the largest body that may come after its head."""


class PlainRequest:
    """A complete request, with the attributes of aiohttp's. Each header is there once; `raw_path` includes the
    query."""

    __slots__ = ("body", "headers", "method", "raw_path", "remote")

    def __init__(self, method: str, raw_path: str, headers: CIMultiDictProxy[str], body: bytes) -> None:
        self.method = method
        self.raw_path = raw_path
        self.headers = headers
        self.body = body
        self.remote: str | None = None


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

    def read(self, data: bytes) -> PlainRequest | None:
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
        return PlainRequest(method.decode(), target.decode(), head.headers, data[start:])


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
