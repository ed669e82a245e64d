"""A server that was paused executes no write whose key may be forgotten, although it catches up before it reads.

While a test doesn't await, the server's event loop stands still, and only the kernel takes connections and bytes.
"""

import asyncio
import socket
import time
from urllib.parse import urlsplit

import pytest

from tests.registry.http.conftest import volume
from volstore.client import Client, Connection
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.store.logtime import MAX_STEP

DEREGISTER = b"DELETE /v1/volume/csi/v HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: k\r\n\r\n"
READ = b"GET /v1/volumes?type=csi&prefix=none HTTP/1.1\r\nHost: localhost\r\n\r\n"


@pytest.fixture
async def connect(api):
    await api.report_node()
    await api.register("v")
    api.registry.apply(AdvanceTime(0, 0, time.time_ns()))
    url, opened = urlsplit(api.url), []

    def connect():
        opened.append(socket.create_connection((url.hostname, url.port), timeout=30))
        return opened[-1]

    yield connect
    for sock in opened:
        sock.close()


def catch_up(api, minutes):
    for _ in range(minutes):
        api.registry.apply(AdvanceTime(api.registry.state.log_time, MAX_STEP))


async def answers(sock, count=1):
    received = b""
    while received.count(b"\r\n\r\n") < count:
        received += await asyncio.to_thread(sock.recv, 65536)
    return received.decode()


def is_registered(api):
    return api.registry.state.volume("default", "v") is not None


@pytest.mark.parametrize("way", ["new connection", "used connection", "behind another request"])
@pytest.mark.parametrize("minutes", [5, 6, 11])
async def test_a_request_that_waited_in_the_kernel_is_executed_only_in_time(api, connect, way, minutes):
    sock = connect()
    if way == "used connection":
        sock.sendall(READ)
        await answers(sock)
    sock.sendall(READ + DEREGISTER if way == "behind another request" else DEREGISTER)
    catch_up(api, minutes)
    answer = await answers(sock, 1 + (way == "behind another request"))
    assert ("held-too-long" in answer, is_registered(api)) == (minutes > 5, minutes > 5), answer


async def test_a_request_behind_a_blocking_query_that_ends_with_the_pause_is_late_too(api, connect):
    sock = connect()
    sock.sendall(READ.replace(b"prefix=none", f"index={api.registry.state.index}&wait=50ms".encode()))
    await api.get("/v1/volumes?type=csi")
    sock.sendall(DEREGISTER)
    catch_up(api, 11)
    assert "held-too-long" in await answers(sock, 2)
    assert is_registered(api)


async def test_a_refused_copy_is_not_remembered_and_the_connection_takes_the_next_request(api, connect):
    sock = connect()
    sock.sendall(DEREGISTER)
    catch_up(api, 11)
    assert "held-too-long" in await answers(sock)
    sock.sendall(DEREGISTER)
    assert "200 OK" in await answers(sock)
    assert not is_registered(api)


async def test_a_late_copy_gets_the_first_outcome_while_that_is_remembered(api, connect):
    first, second = connect(), connect()
    first.sendall(DEREGISTER)
    assert "200 OK" in await answers(first)
    second.sendall(DEREGISTER)
    catch_up(api, 7)
    assert "200 OK" in await answers(second)


async def test_a_client_without_patience_gets_through_at_a_server_that_has_just_caught_up(api, connect):
    async with Client(Connection(api.url), patience=0) as client:
        await client.register(volume("w"))
        catch_up(api, 60)
        await client.deregister("v")
    assert not is_registered(api)
