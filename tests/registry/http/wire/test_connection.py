"""Fails when an upgrade of aiohttp changes the private names that `connection.py` uses."""

import asyncio
import gc
import weakref
from typing import Any

import pytest
from aiohttp import web

from tests.process.agents import until
from volstore.registry.http.limits.capacity import Admission, Ticket
from volstore.registry.http.limits.scheduler import Scheduler
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.http.wire.connection import Connection


async def test_a_name_that_is_private_in_aiohttp_means_what_it_did() -> None:
    handling, go_on = asyncio.Event(), asyncio.Event()

    async def handle(_request: Any) -> web.Response:
        handling.set()
        await go_on.wait()
        return web.Response()

    server, admission, connections = web.Server(handle), Admission(10, None), list[Connection]()
    loop = asyncio.get_running_loop()

    def connection() -> Connection:
        ticket = admission.admit("127.0.0.1")
        assert isinstance(ticket, Ticket)
        connections.append(Connection(server, ticket, HttpSettings(), Scheduler().bulk, loop=loop))
        return connections[-1]

    listening = await loop.create_server(connection, "127.0.0.1", 0)
    _, writer = await asyncio.open_connection(*listening.sockets[0].getsockname())
    await until(lambda: connections)
    (ours,) = connections
    assert (server.requests_count, ours.waits_for_head) == (0, True)

    head = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
    writer.write(head[:10])
    await until(lambda: ours._intake.overhead == 10)
    assert (server.requests_count, ours.waits_for_head) == (0, True)
    writer.write(head[10:])
    await handling.wait()
    assert (server.requests_count, ours.waits_for_head, ours._intake.overhead) == (1, False, 0)

    go_on.set()
    await until(lambda: ours.waits_for_head)
    assert server.requests_count == 1
    writer.write(head)
    await until(lambda: server.requests_count == 2 and ours.waits_for_head)

    ours.close()
    ours.data_received(head)
    assert ours.waits_for_head
    writer.close()
    listening.close()
    await server.shutdown()
    await until(lambda: admission.connections == 0)


class _Watched(Connection):
    """Without slots, it can have weak references."""


@pytest.mark.parametrize(
    ("head", "rest"),
    [
        pytest.param(b"Content-Length: 9\r\n\r\n", b"half", id="a body that nobody wants"),
        pytest.param(b"Transfer-Encoding: chunked\r\n\r\n", b"no chunk\r\n", id="a broken chunk"),
        pytest.param(b"\r\n", b"no request\0\r\n\r\n", id="a broken head"),
        pytest.param(b"Wait: 1\r\n\r\n", b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", id="a queue"),
    ],
)
async def test_what_a_client_left_behind_is_freed_without_the_garbage_collector(
    head: bytes, rest: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    """A server hardly ever collects old objects, and each of these connections can hold hundreds of kilobytes."""
    caplog.set_level("CRITICAL", "aiohttp.server")  # pytest would keep a logged error, with its frames.
    handling, admission, loop = asyncio.Event(), Admission(10, None), asyncio.get_running_loop()
    connections: list[weakref.ref[Connection]] = []

    async def handle(request: Any) -> web.Response:
        handling.set()
        if "Wait" in request.headers:
            await loop.create_future()
        return web.Response()

    def connection() -> Connection:
        ticket = admission.admit("127.0.0.1")
        assert isinstance(ticket, Ticket)
        made = _Watched(server, ticket, HttpSettings(), Scheduler().bulk, loop=loop)
        connections.append(weakref.ref(made))
        return made

    server = web.Server(handle, handler_cancellation=True)
    gc.disable()
    try:
        async with await loop.create_server(connection, "127.0.0.1", 0) as listening:
            reader, writer = await asyncio.open_connection(*listening.sockets[0].getsockname())
            writer.write(b"PUT / HTTP/1.1\r\nHost: x\r\n" + head)
            await (handling.wait() if b"Wait" in head else reader.readuntil(b"\r\n\r\n"))
            writer.write(rest)
            writer.close()
            await until(lambda: connections[0]() is None, 10, "the end of the connection's objects")
    finally:
        gc.enable()
