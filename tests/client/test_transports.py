"""Answers and connections over aiohttp."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from volstore.client import BadAddress, ClientError, Unreachable
from volstore.client.exchange import Request, Transport
from volstore.client.over_aiohttp import OverAiohttp

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
TLS_ALERT = b"\x15\x03\x03\x00\x02\x02\x46"


class Server:
    """Gives one answer after the other; an empty one closes the connection."""

    def __init__(self, *answers: bytes) -> None:
        self.url = ""
        self.connections = 0
        self.asked: list[bytes] = []
        self._answers = list(answers)

    async def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while self._answers:
                head = await reader.readuntil(b"\r\n\r\n")
                length = re.search(rb"(?i)content-length: (\d+)", head)
                self.asked.append(head + await reader.readexactly(int(length[1]) if length else 0))
                if not (answer := self._answers.pop(0)):
                    return
                writer.write(answer)
                if b"close" in answer or b"Content-Length: 99" in answer or answer == TLS_ALERT:
                    return
            await reader.read()
        except asyncio.IncompleteReadError:
            pass
        finally:
            writer.close()


@asynccontextmanager
async def asked(*answers: bytes) -> AsyncIterator[tuple[Server, Transport]]:
    server, transport = Server(*answers), OverAiohttp(None)
    listening = await asyncio.start_server(server.connected, "127.0.0.1", 0)
    server.url = f"http://127.0.0.1:{listening.sockets[0].getsockname()[1]}"
    try:
        yield server, transport
    finally:
        await transport.close()
        listening.close()


@pytest.mark.parametrize(
    ("said", "body"),
    [
        (OK, b"ok"),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3;x=y\r\nabc\r\nA\r\n0123456789\r\n0\r\n\r\n",
            b"abc0123456789",
        ),
        (b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nuntil the end", b"until the end"),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK, b"ok"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", b""),
        (b"HTTP/1.1 500\r\ncontent-length: 0\r\n\r\n", b""),
    ],
)
async def test_bodies_end_where_the_server_says(said: bytes, body: bytes) -> None:
    async with asked(said) as (server, transport):
        answer = await transport.send(server.url, Request("GET", "/v1/x?a=%20b", {"X-Nomad-Token": "t"}))
        assert answer.body == body
        assert server.asked[0].startswith(b"GET /v1/x?a=%20b HTTP/1.1\r\n")
        assert b"\r\nX-Nomad-Token: t\r\n" in server.asked[0]


async def test_a_connection_is_used_again_and_headers_are_found_in_any_case() -> None:
    said = OK.replace(b"\r\n\r\n", b"\r\nx-nomad-INDEX: 7\r\n\r\n")
    async with asked(said, said, said) as (server, transport):
        for _ in range(3):
            answer = await transport.send(server.url, Request("PUT", "/", {}, b'{"a": 1}'))
            assert answer.number("X-Nomad-Index") == 7
            assert answer.headers.get("Server", "none") == "none"
        assert server.connections == 1
        assert server.asked[2].endswith(b'\r\n\r\n{"a": 1}')


async def test_a_kept_connection_that_turns_out_closed_costs_no_request() -> None:
    async with asked(OK, b"", OK) as (server, transport):
        for _ in range(2):
            assert (await transport.send(server.url, Request("PUT", "/", {}, b"x"))).status == 200
        assert (server.connections, len(server.asked)) == (2, 3)


@pytest.mark.parametrize(
    ("said", "told"),
    [
        (b"", "closed the connection without an answer"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nhalf", "broke off the answer"),
    ],
)
async def test_half_answers_are_none(said: bytes, told: str) -> None:
    async with asked(said, said) as (server, transport):
        with pytest.raises(Unreachable, match=told) as raised:
            await transport.send(server.url, Request("GET", "/", {}))
        assert raised.value.sent


async def test_silence_has_an_end() -> None:
    async with asked(b"HTTP/1.1 200 OK\r\n") as (server, transport):
        with pytest.raises(Unreachable, match="did not answer within"):
            await transport.send(server.url, Request("GET", "/", {}, seconds=0.2))


async def test_where_nobody_listens_nothing_was_sent() -> None:
    async with asked() as (server, transport):
        pass
    transport = OverAiohttp(None)
    with pytest.raises(Unreachable, match="can't reach") as raised:
        await transport.send(server.url, Request("GET", "/", {}))
    assert not raised.value.sent
    await transport.close()


async def test_a_token_cannot_add_headers() -> None:
    async with asked(OK) as (server, transport):
        with pytest.raises(BadAddress, match="HTTP can't carry"):
            await transport.send(server.url, Request("GET", "/", {"X-Nomad-Token": "a\r\nX-Evil: 1"}))
        assert not server.asked


@pytest.mark.parametrize(
    "said", [b"SSH-2.0-OpenSSH_9\r\n\r\n", b"HTTP/1.1 200 OK\r\nno colon\r\n\r\n", b"x" * 70_000, TLS_ALERT]
)
async def test_an_answer_that_is_not_http_is_told(said: bytes) -> None:
    async with asked(said) as (server, transport):
        with pytest.raises(ClientError, match="something that is not HTTP"):
            await transport.send(server.url, Request("GET", "/", {}))
