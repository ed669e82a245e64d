"""Requests that arrive before an earlier one is answered, or in pieces, and clients that leave meanwhile."""

import asyncio
import json
import random
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest
from aiohttp import web

from tests.process.agents import until
from tests.registry.http.conftest import SETTINGS, Api, serve, volume
from tests.registry.http.wire.helpers import all_of, answer, connect, request
from volstore.registry.http.limits.table import PIPELINED_BYTES
from volstore.registry.http.wire.connection import Connection

BODY = json.dumps({"Volumes": [volume("v")]}).encode()


REGISTER = request("PUT", "/v1/volume/csi/v", BODY)
WAIT = "/v1/volume/csi/v?index=1000&wait=30s"


@pytest.fixture
async def impatient() -> AsyncIterator[Api]:
    async for served in serve(replace(SETTINGS, idle_timeout=0.2)):
        yield served


async def test_requests_that_come_before_the_answer_are_answered_in_their_order(api: Api) -> None:
    await api.report_node()
    index = await api.register("v")
    connected = await connect(api)
    reader, writer = connected
    writer.write(request("GET", f"/v1/volume/csi/v?index={index}&wait=30s"))
    await until(lambda: len(api.registry.watch) == 1)
    for target in ("/v1/regions", "/v1/status/leader"):
        writer.write(request("GET", target))
        await asyncio.sleep(0)
    await api.register("v", Context={"changed": "yes"})
    async with asyncio.timeout(20):
        found = [await reader.readuntil(b"HTTP/1.1 200 OK"), *[await answer((reader, writer), b"") for _ in range(3)]]
    assert b'"Context":{"changed":"yes"}' in found[1]
    assert found[2].endswith(b'["global"]')
    assert found[3].endswith(b'"')
    writer.close()


async def test_many_requests_in_one_piece_are_all_answered(api: Api) -> None:
    received = await all_of(
        await connect(api),
        request("GET", "/v1/regions") * 3 + request("GET", "/v1/regions", headers=b"Connection: close\r\n"),
    )
    assert received.count(b'["global"]') == 4


async def test_a_client_that_hangs_up_frees_its_waiter_and_its_place(api: Api) -> None:
    _, writer = await connect(api)
    writer.write(request("GET", WAIT))
    await until(lambda: len(api.registry.watch) == 1)
    writer.transport.abort()
    await until(lambda: len(api.registry.watch) == 0 and api.server.admission.connections == 0)


@pytest.mark.parametrize("behind", [b"G", REGISTER, REGISTER * 2, request("PUT", "/v1/volume/csi/v", b" " * 30_000)])
async def test_a_hang_up_behind_another_request_frees_the_waiter_and_its_place(api: Api, behind: bytes) -> None:
    connected = [await connect(api) for _ in range(20)]
    for _, writer in connected:
        writer.write(request("GET", WAIT))
    await until(lambda: len(api.registry.watch) == 20)
    for _, writer in connected:
        writer.write(behind)
        await writer.drain()
        writer.close()
    await until(lambda: len(api.registry.watch) == 0 and api.server.admission.connections == 0, 5)


@pytest.mark.parametrize("hang_up", ["close", "abort"])
async def test_a_hang_up_behind_more_than_is_read_frees_the_waiter(api: Api, hang_up: str) -> None:
    _, writer = await connect(api)
    writer.write(request("GET", WAIT))
    await until(lambda: len(api.registry.watch) == 1)
    writer.write(request("PUT", "/v1/volume/csi/v", b" " * 200_000))
    await until(lambda: not writer.transport.get_write_buffer_size())
    getattr(writer.transport, hang_up)()
    await until(lambda: len(api.registry.watch) == 0 and api.server.admission.connections == 0, 5)


async def test_data_that_was_left_unread_is_read_after_the_answer(api: Api) -> None:
    await api.report_node()
    index = await api.register("v")
    connected = await connect(api)
    long = request("PUT", "/v1/volume/csi/v", BODY + b" " * 200_000)
    connected[1].write(request("GET", f"/v1/volume/csi/v?index={index}&wait=30s"))
    await until(lambda: len(api.registry.watch) == 1)
    connected[1].write(long * 3)
    await api.register("v", Secrets={"new": "one"})
    found = [await answer(connected, b"") for _ in range(4)]
    assert [head.partition(b"\r\n")[0] for head in found] == [b"HTTP/1.1 200 OK"] * 4
    connected[1].close()


async def test_the_server_answers_its_waiters_before_it_closes(api: Api) -> None:
    waiting, idle = await connect(api), await connect(api)
    await answer(idle, request("GET", "/v1/regions"))
    waiting[1].write(request("GET", WAIT))
    await until(lambda: len(api.registry.watch) == 1)
    await api.server.stop()
    assert (await all_of(waiting)).startswith(b"HTTP/1.1 404 ")
    assert await all_of(idle) == b""


async def test_a_connection_that_waits_is_not_idle(impatient: Api) -> None:
    waiting, idle = await connect(impatient), await connect(impatient)
    await answer(idle, request("GET", "/v1/regions"))
    waiting[1].write(request("GET", "/v1/volume/csi/v?index=1000&wait=1s"))
    assert await all_of(idle) == b""
    assert (await answer(waiting, b"")).startswith(b"HTTP/1.1 404 ")
    waiting[1].close()


@pytest.mark.parametrize("cut", [len(BODY), 2, 1])
async def test_a_body_may_arrive_after_its_head(api: Api, cut: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python's `requests` sends them separately."""
    await api.report_node()
    taken = _taken(monkeypatch)
    connected = await connect(api)
    for _ in range(2):
        taken.clear()
        connected[1].write(REGISTER[:-cut])
        await until(lambda: any(taken))
        assert (await answer(connected, REGISTER[-cut:])).startswith(b"HTTP/1.1 200 ")
    connected[1].close()


def _taken(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the pieces that connections hand to aiohttp's parser."""
    sizes, take = [], web.RequestHandler.data_received

    def noted(self: Connection, data: bytes) -> None:
        sizes.append(len(data))
        take(self, data)

    monkeypatch.setattr(web.RequestHandler, "data_received", noted)
    return sizes


@pytest.mark.parametrize(
    "behind",
    [
        pytest.param(request("PUT", "/v1/volume/csi/v", BODY + b" " * 200_000), id="bodies"),
        pytest.param(request("GET", "/v1/regions"), id="heads"),
        pytest.param(b"X: " + b"x" * 30_000 + b"\r\n", id="an endless head"),
    ],
)
@pytest.mark.parametrize("waiting", [1, 3])
async def test_little_is_read_behind_a_request_that_waits(api: Api, behind: bytes, waiting: int) -> None:
    """Also not between two requests that wait one after the other."""
    await api.report_node()
    index = await api.register("v")
    before = sum(api.server.requests.counts.values())
    reader, writer = await connect(api)
    waits = [request("GET", f"/v1/volume/csi/v?index={index + n}&wait=30s") for n in range(waiting)]
    writer.write(b"".join(waits))
    await until(lambda: len(api.registry.watch) == 1)
    (connection,) = (one for one in api.server._runner.server.connections if not one.waits_for_head)
    writer.write(behind * (4_000_000 // len(behind)))
    await until(lambda: not connection.transport.is_reading())
    for number in range(waiting - 1):
        await api.register("v", Context={"number": str(number)})
        await answer((reader, writer), b"")
        await until(lambda: len(api.registry.watch) == 1)
    answered = sum(api.server.requests.counts.values()) - before - (waiting - 1)  # without the registers
    parsed = connection._request_count
    assert (answered, parsed, connection.transport.is_reading()) == (waiting - 1, waiting, False)
    assert PIPELINED_BYTES < len(connection._intake.waiting) <= PIPELINED_BYTES + 256 * 1024  # one read
    writer.transport.abort()


@pytest.mark.parametrize("seed", range(3))
async def test_pipelined_registers_are_stored_whole_wherever_they_are_cut(api: Api, seed: int) -> None:
    """A piece arrives in each pass of the event loop, so also between the end of one request and the next handler."""
    await api.report_node()
    chance = random.Random(seed)
    texts = {f"v{number}": chance.randbytes(chance.randint(1, 1500)).hex() for number in range(40)}
    bodies = {id: json.dumps(volume(id, Parameters={"text": text})).encode() for id, text in texts.items()}
    waits = b"".join(request("GET", "/v1/volume/csi/absent") for _ in range(3))
    unsent = b"".join(waits + request("PUT", f"/v1/volume/csi/{id}", body) for id, body in bodies.items())
    connected = await connect(api)
    while unsent:
        size = chance.randint(1, 600)
        connected[1].write(unsent[:size])
        unsent = unsent[size:]
        await asyncio.sleep(0)
    statuses = [(await answer(connected, b"")).split()[1] for _ in range(4 * len(texts))]
    connected[1].close()
    assert statuses == [b"404", b"404", b"404", b"200"] * len(texts)
    assert {id: api.registry.state.volume("default", id).parameters["text"] for id in texts} == texts


@pytest.mark.parametrize(("headers", "status"), [(0, b"408"), (20, b"431")])
async def test_an_unfinished_head_behind_a_request_has_the_limits_of_any_head(
    api: Api, headers: int, status: bytes
) -> None:
    await api.report_node()
    index = await api.register("v")
    api.server.use(replace(SETTINGS, head_deadline=1.0 if status == b"408" else 60.0))
    connected = await connect(api)
    connected[1].write(request("GET", f"/v1/volume/csi/v?index={index}"))
    await until(lambda: len(api.registry.watch) == 1)
    head = b"GET / HTTP/1.1\r\n" + (b"X: " + b"x" * 3000 + b"\r\n") * headers
    connected[1].write(head)
    await until(lambda: any(len(one._intake.waiting) == len(head) for one in api.server._runner.server.connections))
    await api.register("v", Context={"changed": "yes"})
    assert (await answer(connected, b"")).startswith(b"HTTP/1.1 200 ")
    assert (await all_of(connected)).split()[1] == status


async def test_the_body_of_a_refused_request_is_not_taken_for_a_head(api: Api) -> None:
    api.server.use(replace(SETTINGS, head_deadline=60.0, max_url_bytes=200, max_header_bytes=500))
    connected = await connect(api)
    assert (await answer(connected, request("PUT", "/nowhere", bytes(20_000))[:-20_000])).split()[1] == b"404"
    (connection,) = api.server._runner.server.connections
    connected[1].write(bytes(20_000))
    await until(lambda: connection.waits_for_head)
    assert connection._timer is None
    assert (await answer(connected, request("GET", "/v1/regions"))).split()[1] == b"200"
    connected[1].close()


async def test_light_bodies_are_taken_while_other_bodies_use_up_their_memory(api: Api) -> None:
    await api.report_node()
    api.server.use(replace(SETTINGS, max_bodies_bytes=100))
    assert (await api.do("PUT", "/v1/volume/csi/v", data=BODY + b" " * 3000))[0] == 503
    assert (await api.do("PUT", "/v1/volume/csi/v", data=BODY))[0] == 200


async def test_a_head_is_refused_though_its_body_never_comes(api: Api) -> None:
    connected = await connect(api)
    assert (await answer(connected, request("PUT", "/nowhere", BODY)[: -len(BODY)])).startswith(b"HTTP/1.1 404 ")
    connected[1].close()
