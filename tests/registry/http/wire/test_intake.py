"""No input escapes the limits on memory and time, with either of aiohttp's parsers."""

import asyncio
import hashlib
import socket
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import structlog
from aiohttp import web

from tests.process.agents import until
from tests.registry.http.conftest import SETTINGS
from tests.registry.http.wire.helpers import GET, PARSERS, all_of, answer, close, connect, request, use_parser
from volstore.registry.http.limits.capacity import Admission
from volstore.registry.http.limits.scheduler import Scheduler
from volstore.registry.http.limits.table import UNREAD_BODY
from volstore.registry.http.wire.connection import Connection, build_request
from volstore.registry.http.wire.request import Request, head_of, receive_body

CHUNKED = b"PUT /v1/search HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
SEARCH = b'{"Prefix": "v", "Context": "all"}'
ONE_READ = 256 * 1024


def chunks(data, size, extension=b""):
    pieces = (data[start : start + size] for start in range(0, len(data), size))
    return b"".join(b"%x%s\r\n%s\r\n" % (len(piece), extension, piece) for piece in pieces)


def received(request, limit):
    head = head_of(request.headers, request.raw_headers, None)
    ours = Request("PUT", "/", "/", request.version, head, request.content)
    return receive_body(ours, limit, 60, None, request.protocol.invite_body)


@pytest.fixture(autouse=True, params=PARSERS)
def parser(request, monkeypatch):
    use_parser(request.param, monkeypatch)
    with structlog.testing.capture_logs() as logged:
        yield
    assert not [event for event in logged if event["log_level"] == "error"]


@asynccontextmanager
async def bare_connection(handle, settings=SETTINGS):
    """A connection whose requests go to `handle`, and the client's socket."""
    loop, admission = asyncio.get_running_loop(), Admission(10, None)
    server = web.Server(handle, request_factory=build_request, handler_cancellation=True)
    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    theirs.setblocking(False)
    made = Connection(server, admission.admit("127.0.0.1"), settings, Scheduler().bulk, loop=loop, access_log=None)
    await loop.connect_accepted_socket(lambda: made, ours)
    with theirs:
        yield made, theirs, admission
    await until(lambda: admission.connections == 0)


@pytest.mark.parametrize(
    "rest",
    [
        pytest.param(chunks(SEARCH, 99) + b"0\r\n" + b"X: %s\r\n" % (b"x" * 7000) * 6, id="trailers"),
        pytest.param(chunks(SEARCH, 1, b";" + b"x" * 2000), id="extensions"),
        pytest.param(
            chunks(b" " * 200_000, 200_000) + b"0\r\n" + b"X: %s\r\n" % (b"x" * 7000) * 6, id="after much data"
        ),
    ],
)
async def test_trailers_and_extensions_count_as_headers(api, rest):
    received = await all_of(await connect(api), CHUNKED + rest)
    assert received.startswith(b"HTTP/1.1 431 ")
    assert received.endswith(b"the trailers and chunk extensions are larger than 32768 bytes")


async def test_trailers_and_extensions_within_the_limit_are_accepted(api):
    body = chunks(SEARCH + b" " * 100_000, 64, b";signature=" + b"x" * 64) + b"0\r\n"
    trailers = b"X: %s\r\n" % (b"x" * 7000) * 4
    assert (await all_of(await connect(api), CHUNKED + body + trailers + b"\r\n")).startswith(b"HTTP/1.1 200 ")


async def test_a_trailer_does_not_become_a_header_of_the_next_request(api):
    connected = await connect(api)
    plain = await answer(connected, CHUNKED + chunks(SEARCH, 9) + b"0\r\n\r\n")
    assert (plain.split()[1], b"Connection: close" in plain) == (b"200", False)
    last = request("GET", "/v1/regions", headers=b"Connection: close\r\n")
    received = await all_of(connected, CHUNKED + chunks(SEARCH, 9) + b"0\r\nX-Request-Id: planted\r\n\r\n" + last)
    assert b"planted" not in received
    assert (received.split()[1], b"Connection: close" in received) == (b"200", True)


@pytest.mark.parametrize(
    "rest", [b"no size\r\n", b"2\r\n{}XX", b"0\r\n" + b"X: y\r\n" * 200 + b"\r\n" + GET, b"0\r\nno trailer\r\n\r\n"]
)
async def test_a_body_that_breaks_later_is_refused_at_once(api, rest):
    connected = await connect(api)
    connected[1].write(CHUNKED.replace(b"Host: x", b"Host: x\r\nExpect: 100-continue"))
    await connected[0].readuntil(b"100 Continue\r\n\r\n")
    received = await all_of(connected, rest)
    assert (received.split()[1], received.count(b"HTTP/1.")) == (b"400", 1)


@pytest.mark.parametrize(
    "head",
    [
        b"GET http://xn--/v1/agent/health HTTP/1.1\r\nHost: x\r\n\r\n",
        b"CONNECT xn--a:1 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"PUT /v1/search HTTP/1.1\r\nHost: x\r\nContent-Length: " + b"0" * 5000 + b"2\r\n\r\n{}",
        b"PUT /v1/search HTTP/1.1\r\nHost: x\r\nContent-Length: " + b"0" * 5000 + b"\r\n\r\n",
    ],
    ids=["URL", "CONNECT", "length", "no length"],
)
async def test_a_head_that_only_the_parser_accepts_is_refused(api, head):
    received = await all_of(await connect(api), head)
    assert received.startswith(b"HTTP/1.1 400 ")
    assert received.endswith(b"can't be read")


@pytest.mark.parametrize("earlier", [0, 1])
async def test_a_request_without_a_url_is_refused(api, earlier):
    connected = await connect(api)
    for _ in range(earlier):
        await answer(connected, GET)
    assert (await all_of(connected, b"CONNECT \r\n\r\n")).split()[1] == b"400"


@pytest.mark.parametrize(("headers", "status"), [(0, b"408"), (20, b"431")])
@pytest.mark.parametrize("first", [GET, request("PUT", "/v1/search", SEARCH)], ids=["no body", "body"])
async def test_a_head_in_the_packet_of_an_earlier_request_has_its_limits(api, first, headers, status):
    api.server.use(replace(SETTINGS, head_deadline=0.5 if status == b"408" else 60.0))
    connected = await connect(api)
    head = b"GET / HTTP/1.1\r\n" + b"X: %s\r\n" % (b"x" * 3000) * headers
    assert (await answer(connected, first + head)).split()[1] == b"200"
    assert (await all_of(connected)).split()[1] == status


async def test_a_line_end_after_a_body_is_no_late_head(api):
    api.server.use(replace(SETTINGS, head_deadline=0.5, idle_timeout=0.6))
    connected = await connect(api)
    assert (await answer(connected, request("PUT", "/v1/search", SEARCH) + b"\r\n")).split()[1] == b"200"
    assert await all_of(connected) == b""


@pytest.mark.parametrize("protocol", [b"h2c", b"websocket"])
async def test_a_request_behind_a_declined_upgrade_is_answered(api, protocol):
    connected = await connect(api)
    upgrade = request("GET", "/v1/regions", headers=b"Connection: Upgrade\r\nUpgrade: %s\r\n" % protocol)
    assert [(await answer(connected, sent)).split()[1] for sent in (upgrade + GET, b"", GET)] == [b"200"] * 3
    close(connected)


async def test_a_client_that_leaves_before_100_continue_is_no_error(caplog):
    async def handle(request):
        request.transport.close()
        await received(request, 100)

    async with bare_connection(handle) as (_, client, admission):
        client.send(request("PUT", "/", b"{}", b"Expect: 100-continue\r\n")[:-2])
        await until(lambda: admission.connections == 0)
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


async def test_only_one_of_many_requests_in_a_packet_is_parsed():
    handling = asyncio.Event()

    async def handle(_):
        handling.set()
        await asyncio.Future()

    async with bare_connection(handle) as (connection, client, _):
        client.send(GET * 40)
        await handling.wait()
        assert not connection._messages


@pytest.mark.parametrize(("size", "chunk"), [(3_000_000, 0), (3_000_000, 2**20), (3_000_000, 4096), (50_000, 1)])
async def test_a_large_body_waits_in_the_kernel_for_a_slow_handler_and_arrives_whole(size, chunk):
    data, go_on, begun = (b"0\r\n\r\n" + bytes(range(256)) * 40) * (size // 10_000), asyncio.Event(), []

    async def handle(request):
        begun.append(request)
        await go_on.wait()
        return web.Response(text=hashlib.sha256(await received(request, 2**22)).hexdigest())

    sent = CHUNKED + chunks(data, chunk) + b"0\r\n\r\n" if chunk else request("PUT", "/", data)
    loop = asyncio.get_running_loop()
    async with bare_connection(handle) as (connection, client, _), asyncio.TaskGroup() as tasks:
        tasks.create_task(loop.sock_sendall(client, sent))
        await until(lambda: begun and connection._body_is_full and not connection.transport.is_reading())
        assert begun[0].content.total_bytes <= (4000 if chunk == 1 else UNREAD_BODY + ONE_READ)
        go_on.set()
        assert (await loop.sock_recv(client, 1000)).endswith(hashlib.sha256(data).hexdigest().encode())


@pytest.mark.parametrize("sent", [GET, request("GET", "/", headers=b"Connection: close\r\n")], ids=["idle", "closed"])
async def test_a_short_answer_that_is_never_read_does_not_keep_its_connection(sent):
    """The answer is too short to pause the writing, and closing a transport waits until everything is sent."""

    async def handle(_):
        return web.Response(body=bytes(50_000))

    settings = replace(SETTINGS, send_deadline=0.05, idle_timeout=0.05)
    async with bare_connection(handle, settings) as (_, client, admission):
        client.send(sent)
        await until(lambda: admission.connections == 0, 10)
