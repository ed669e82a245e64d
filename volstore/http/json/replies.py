"""Replies, independent of aiohttp: JSON bytes with their compressed form, and the reply around them."""

from __future__ import annotations

import asyncio
import gzip
from typing import Protocol

from msgspec import Struct

from volstore.core.errors import ApiError
from volstore.text import printable

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
WARNING = "X-Volstore-Warning"
"""Header that names the parts of the request that were ignored."""


class Json:
    """An answer's bytes, and their compressed form once a client has accepted it."""

    __slots__ = ("_packed", "packing", "raw")

    def __init__(self, raw: bytes) -> None:
        self.raw = raw
        self._packed: bytes | None = None
        self.packing: asyncio.Future[bytes] | None = None
        """The running compression in a thread, which all requests for it await."""

    def packed(self) -> bytes:
        """The gzipped bytes. Takes about 10 ms a megabyte the first time."""
        if self._packed is None:
            # Level 1 shrinks lists of volumes fifteenfold; the next levels take twice the time.
            self._packed = gzip.compress(self.raw, compresslevel=1, mtime=0)
        return self._packed


class Stream(Protocol):
    """A body in pieces, possibly without an end. `close` is always called, even if nothing was read."""

    async def read(self) -> bytes:
        """The next piece; empty at the end."""
        ...

    def close(self) -> None: ...


class Reply(Struct, kw_only=True):
    """An answer: JSON, plain `text`, `content` or a `stream` with the type in `headers`, or an empty body. `packed`:
    gzipped `content`, for clients that accept it."""

    status: int = 200
    json: Json | None = None
    text: str = ""
    content: bytes | None = None
    packed: bytes | None = None
    stream: Stream | None = None
    headers: dict[str, str] = {}


def refusal(error: ApiError) -> Reply:
    """The reply for an error. Its text may quote the request, so control characters are escaped."""
    headers = {}
    if error.retry_after is not None:
        headers["Retry-After"] = str(error.retry_after)
    if error.allow is not None:
        headers["Allow"] = ", ".join(error.allow)
    return Reply(status=error.status, text=printable(error.text, also="\n\t"), headers=headers)
