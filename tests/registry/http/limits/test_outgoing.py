"""Large answers: shared bodies count once, and the slowest readers are closed to make room."""

import asyncio
import gzip
import socket
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest
import structlog

from tests.process.agents import until
from tests.registry.http.conftest import SETTINGS, Api
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.http.auth.rights import nothing
from volstore.registry.http.json.replies import Json, Reply
from volstore.registry.http.limits import table
from volstore.registry.http.limits.capacity import Outgoing
from volstore.registry.http.limits.scheduler import Scheduler
from volstore.registry.http.server.declaration import Local
from volstore.registry.http.server.router import route_of
from volstore.registry.http.wire.answers import encode

SIZE = 16 * 1024 * 1024
"""More than the kernel takes for a client that reads nothing."""


class _Reader:
    """A client that reads a piece on request."""

    def __init__(self) -> None:
        self.taken: list[bytes] = []
        self.closed = False
        self.reads = asyncio.Event()

    async def write(self, piece: memoryview) -> None:
        await self.reads.wait()
        self.taken.append(bytes(piece))

    def abort(self) -> None:
        self.closed = True
        self.task.cancel()

    def begin(self, outgoing: Outgoing, body: bytes, client: str = "") -> _Reader:
        self.task = asyncio.create_task(outgoing.send(body, self.write, self.abort, client))
        return self


async def test_a_body_that_many_take_counts_once_and_comes_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "ANSWER_PIECE", 7)
    outgoing, body = Outgoing(Scheduler().send, most=100), bytes(range(100))
    readers = [_Reader().begin(outgoing, body) for _ in range(5)]
    await asyncio.sleep(0)
    assert outgoing.held == 100
    for reader in readers:
        reader.reads.set()
    await asyncio.gather(*(reader.task for reader in readers))
    assert [b"".join(reader.taken) for reader in readers] == [body] * 5
    assert (outgoing.held, outgoing.closed) == (0, 0)


async def test_a_client_that_has_been_at_it_longest_makes_room() -> None:
    outgoing, bodies = Outgoing(Scheduler().send, most=250), [bytes(100) + bytes([n]) for n in range(4)]
    first, second, again = (_Reader().begin(outgoing, bodies[n]) for n in (0, 1, 0))
    await asyncio.sleep(0)
    third = _Reader().begin(outgoing, bodies[2])
    await asyncio.sleep(0)
    assert [reader.closed for reader in (first, second, again, third)] == [False, True, False, False]
    _Reader().begin(outgoing, bytes(300)).reads.set()  # more than there is room for: alone it is sent all the same
    await asyncio.gather(first.task, again.task, third.task, return_exceptions=True)
    assert all(reader.closed for reader in (first, again, third))
    await until(lambda: outgoing.held == 0)
    assert outgoing.closed == 4


async def test_the_client_that_holds_most_makes_room_and_not_the_oldest() -> None:
    outgoing = Outgoing(Scheduler().send, most=450)
    slow = _Reader().begin(outgoing, bytes(100), "192.0.2.1")
    await asyncio.sleep(0)
    greedy = []
    for number in range(6):
        # One network, with another address each time.
        greedy.append(_Reader().begin(outgoing, bytes(100) + bytes([number]), f"2001:db8::{number}"))
        await asyncio.sleep(0)
    assert [reader.closed for reader in greedy] == [True] * 3 + [False] * 3
    assert not slow.closed
    large = _Reader().begin(
        outgoing, bytes(400), "192.0.2.2"
    )  # an answer that has just begun isn't closed, however large it is
    await asyncio.sleep(0)
    assert not large.closed
    for reader in (slow, large, *greedy):
        reader.reads.set()
    await asyncio.gather(*(reader.task for reader in (slow, large, *greedy)), return_exceptions=True)
    assert (outgoing.held, outgoing.of_callers) == (0, {})


async def test_a_body_counts_for_a_client_only_while_no_other_receives_it() -> None:
    outgoing, body = Outgoing(Scheduler().send), bytes(100)
    first = _Reader().begin(outgoing, body, "192.0.2.1")
    await asyncio.sleep(0)
    assert outgoing.of_callers == {"192.0.2.1": 100}
    second = _Reader().begin(outgoing, body, "192.0.2.2")
    await asyncio.sleep(0)
    assert outgoing.of_callers == {"": 100}
    for reader, left in ((first, {"192.0.2.2": 100}), (second, {})):
        reader.reads.set()
        await reader.task
        assert outgoing.of_callers == left


@pytest.fixture
async def large() -> AsyncIterator[Api]:
    """Every answer of `/large` is a body of its own."""
    endpoint = Local(
        route="GET /large", name="large", need=nothing, summary="", reply=lambda call: Reply(content=bytes(SIZE))
    )
    server = api_server(registry := InProcessRegistry(), SETTINGS, (route_of(endpoint),))
    server.outgoing.most = 2 * SIZE
    async with asyncio.timeout(60):
        yield Api(f"http://{await server.start('127.0.0.1', 0)}", registry, server, None)  # type: ignore[arg-type]
    await server.stop()


async def test_clients_that_read_nothing_hold_no_more_than_the_budget(large: Api) -> None:
    host, _, port = large.url.removeprefix("http://").partition(":")
    asked, outgoing = b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n", large.server.outgoing
    idle = []
    for number in range(4):
        client = socket.create_connection((host, int(port)))
        client.sendall(asked)
        idle.append(client)
        await until(lambda: outgoing.closed + outgoing.held // SIZE == number + 1)  # noqa: B023
    assert (outgoing.held, outgoing.closed) == (2 * SIZE, 2)
    reader, writer = await asyncio.open_connection(host, int(port))
    for _ in range(2):
        writer.write(asked)
        head = await reader.readuntil(b"\r\n\r\n")
        assert f"Content-Length: {SIZE}".encode() in head
        await reader.readexactly(SIZE)
    writer.close()
    for client in idle:
        client.close()
    await until(lambda: outgoing.held == 0)


async def test_a_client_that_leaves_a_large_answer_is_no_error(large: Api) -> None:
    host, _, port = large.url.removeprefix("http://").partition(":")
    with structlog.testing.capture_logs() as logged:
        for _ in range(5):
            reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n")
            writer.write_eof()
            await reader.read()
            writer.close()
    assert logged == []


async def test_an_answer_is_compressed_once_for_all(monkeypatch: pytest.MonkeyPatch) -> None:
    packings: list[Json] = []
    packed = Json.packed

    def counted(json: Json) -> bytes:
        packings.append(json)
        return packed(json)

    monkeypatch.setattr(Json, "packed", counted)
    json, asked = Json(b"[" + b" " * 200_000 + b"]"), "gzip"
    gone, *others = [asyncio.create_task(encode(Reply(json=json), asked, 1024)) for _ in range(10)]
    await asyncio.sleep(0)
    gone.cancel()
    bodies = {id((await other)[1]) for other in others}
    assert (len(packings), len(bodies)) == (1, 1)


async def test_a_compression_that_failed_is_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    json, asked = Json(b"[" + b" " * 200_000 + b"]"), "gzip"
    with monkeypatch.context() as patch:
        patch.setattr(Json, "packed", Mock(side_effect=MemoryError))
        with pytest.raises(MemoryError):
            await encode(Reply(json=json), asked, 1024)
    assert gzip.decompress((await encode(Reply(json=json), asked, 1024))[1]) == json.raw
