"""No request is read in two ways: damaged ones by the million, each as the fast path reads it and as aiohttp does.

    python -m tests.http.mutations [--requests 1000000] [--seed N]

If a server interprets a request differently from the proxy before it, one client's request can pass for another's. The
fast path (volstore/http/wire/fast_path.py) leaves unusual requests to aiohttp. So for each request that it
takes, aiohttp's parser must read the same method, target, headers and body, as one request, and go on after it.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import time
from collections.abc import Iterator, Mapping
from typing import Any

from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpRequestParser
from aiohttp.http_exceptions import HttpProcessingError

from tests.bench.bodies import as_go_sends_it
from volstore.http.wire.fast_path import PlainReader
from volstore.http.wire.request import Request

_BODY = as_go_sends_it("db")
SENT = (
    b"GET /v1/volumes?type=csi&namespace=%2A HTTP/1.1\r\nHost: 127.0.0.1:4646\r\nUser-Agent: Go-http-client/1.1\r\n"
    b"X-Nomad-Token: 8d1e0f5c-b8a3-4c1f-9f1e-0f1c2d3e4f5a\r\nAccept-Encoding: gzip\r\n\r\n",
    b"PUT /v1/volume/csi/db?region=global HTTP/1.1\r\nHost: s1:4646\r\nUser-Agent: Go-http-client/1.1\r\n"
    b"Content-Length: %d\r\nAccept-Encoding: gzip\r\n\r\n%b" % (len(_BODY), _BODY),
    b"DELETE /v1/volume/csi/db?force=true HTTP/1.1\r\nHost: [::1]:4646\r\nUser-Agent: curl/7.88.1\r\n\r\n",
    b"PUT /v1/node/n HTTP/1.1\r\nHost: s1\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\n{}",
    b"POST /v1/search HTTP/1.1\r\nHost: s1\r\nAccept: */*\r\nContent-Type: text/plain\r\nContent-Length: 16\r\n\r\n"
    b'{"Prefix": "db"}',
)
_PIECES = (
    *(
        b"\r",
        b"\n",
        b"\r\n",
        b"\r\n\r\n",
        b"\n\n",
        b" ",
        b"\t",
        b"\0",
        b"\x0b",
        b"\x7f",
        b"\x80",
        b"\xff",
        b":",
        b",",
        b";",
    ),
    *(
        b"0",
        b"1",
        b"+",
        b"-",
        b"_",
        b"0x10",
        b"#",
        b"?",
        b"%",
        b"%0d%0a",
        b"//",
        b"..",
        b'"',
        b"\\",
        b"HTTP/1.0",
        b"HTTP/1.1",
    ),
    *(
        b"Content-Length",
        b"Content-Length: 0\r\n",
        b"Content-Length: 5\r\n",
        b"\r\nContent-Length : 3",
        b"Host: other\r\n",
    ),
    *(
        b"Transfer-Encoding: chunked\r\n",
        b"Transfer-Encoding:\x0bchunked\r\n",
        b"Transfer-Encoding: identity\r\n",
        b"chunked",
    ),
    *(b"Connection: close\r\n", b"Connection: upgrade\r\nUpgrade: h2c\r\n", b"Expect: 100-continue\r\n", b"0\r\n\r\n"),
    *(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"HEAD", b"get", b"CONNECT", b"http://s1/"),
)
"""Typical bytes of request smuggling."""


def damaged(draw: random.Random) -> bytes:
    """One of the requests above after one to four small accidents."""
    data = bytearray(draw.choice(SENT))
    for _ in range(draw.randint(1, 4)):
        # Most accidents happen in the head: the body's bytes mean nothing here but by their number.
        at = draw.randrange(min(len(data), 260) if draw.random() < 0.9 else len(data)) if data else 0
        match draw.randrange(5):
            case 0:
                data[at:at] = draw.choice(_PIECES)
            case 1:
                data[at : at + draw.randint(1, 12)] = b""
            case 2:
                data[at : at + 1] = bytes([draw.randrange(256)])
            case 3:
                lines = data.split(b"\r\n")
                lines.insert(draw.randrange(len(lines)), draw.choice(lines))
                data = bytearray(b"\r\n".join(lines))
            case 4:
                data[at : at + 1] = data[at : at + 1].swapcase()
    return bytes(data)


def _lines(headers: Mapping[str, str]) -> list[tuple[str, str]]:
    """In their order; aiohttp writes the names that it knows in its own way."""
    return [(name.lower(), value) for name, value in headers.items()]


class Aiohttp:
    """Its parser, as its server uses it."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop

    def difference(self, data: bytes, ours: Request) -> str | None:
        """How aiohttp's reading of `data` differs from the fast path's; None if they agree."""
        parser = HttpRequestParser(BaseProtocol(self._loop), self._loop, 2**16, max_line_size=8190, max_field_size=8190)
        try:
            messages, upgraded, rest = parser.feed_data(data)
        except HttpProcessingError as error:
            return f"refuses it: {error.message}"
        if len(messages) != 1 or upgraded or rest:
            return f"reads {len(messages)} requests, and {rest!r} is left"
        message, payload = messages[0]
        pairs: tuple[tuple[str, Any, Any], ...] = (
            ("method", message.method, ours.method),
            ("target", message.path, ours.target),
            ("headers", _lines(message.headers), _lines(ours.headers)),
            ("body", payload.read_nowait(-1) if ours.body else b"", ours.body),
            ("its end", payload.is_eof(), True),
            ("the connection goes on", not message.should_close, True),
            ("chunked or compressed", bool(message.chunked or message.compression), False),
        )
        return next((f"{name}: {theirs!r}, not {own!r}" for name, theirs, own in pairs if theirs != own), None)


def differences(draw: random.Random, count: int) -> Iterator[tuple[bytes, str | None]]:
    """Damage `count` requests. Give those that the fast path takes, each with aiohttp's difference."""
    loop = asyncio.new_event_loop()
    try:
        reader, aiohttp = PlainReader(4096), Aiohttp(loop)
        for _ in range(count):
            data = damaged(draw)
            ours = reader.read(data)
            if ours is not None:
                yield data, aiohttp.difference(data, ours)
    finally:
        loop.close()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.http.mutations", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--requests", type=int, default=1_000_000)
    parser.add_argument("--seed", type=int, default=time.time_ns() % 2**32, help="default: another one each time")
    asked = parser.parse_args()
    taken = 0
    for data, difference in differences(random.Random(asked.seed), asked.requests):
        taken += 1
        if difference is not None:
            sys.stderr.write(f"read in two ways (seed {asked.seed}): {data!r}\naiohttp {difference}\n")
            return 1
    sys.stdout.write(
        f"{asked.requests:,} damaged requests; the fast path took {taken:,}, which aiohttp reads the same\n"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
