"""Helpers that the tests of raw connections share."""

import asyncio
import ssl

import pytest
import trustme
from aiohttp import http_parser, web_protocol

from tests.registry.http.conftest import Api

GET = b"GET /v1/regions HTTP/1.1\r\nHost: x\r\n\r\n"
Connected = tuple[asyncio.StreamReader, asyncio.StreamWriter]


PARSERS = ("HttpRequestParserC", "HttpRequestParserPy")


def use_parser(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """aiohttp falls back to its parser in Python where its extension in C is missing."""
    monkeypatch.setattr(web_protocol, "HttpRequestParser", getattr(http_parser, name))


def request(method: str, target: str, body: bytes = b"", headers: bytes = b"") -> bytes:
    length = f"Content-Length: {len(body)}\r\n".encode() if body else b""
    return f"{method} {target} HTTP/1.1\r\nHost: x\r\n".encode() + headers + length + b"\r\n" + body


async def connect(api: Api, local: str = "127.0.0.1") -> Connected:
    host, port = api.url.removeprefix("http://").split(":")
    return await asyncio.open_connection(host, int(port), local_addr=(local, 0))


async def answer(connected: Connected, request: bytes) -> bytes:
    """One answer that keeps the connection open."""
    reader, writer = connected
    writer.write(request)
    async with asyncio.timeout(20):
        head = await reader.readuntil(b"\r\n\r\n")
        length = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0])
        return head + await reader.readexactly(length)


async def all_of(connected: Connected, request: bytes = b"") -> bytes:
    """All bytes until the server closes the connection."""
    reader, writer = connected
    writer.write(request)
    async with asyncio.timeout(20):
        received = await reader.read()
    writer.close()
    return received


def close(*connections: Connected) -> None:
    for _, writer in connections:
        writer.transport.abort()


def contexts(authority: trustme.CA) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    return server, client
