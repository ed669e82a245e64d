"""Mutated raw requests: none may hang, get 500, or grow the server. FUZZ=N runs N more seeds."""

import asyncio
import gc
import os
import random
import re
import socket
import tracemalloc
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace

import pytest
import structlog
import uvloop

from tests.process.agents import until
from tests.registry.http.conftest import SETTINGS, serve
from tests.registry.http.wire.helpers import GET, PARSERS, request, use_parser
from volstore.registry.http.wire.roads import Roads

SEEDS = range(1 + int(os.environ.get("FUZZ", "0")))
CLIENTS = 150
KIB = 1024
IMPATIENT = replace(
    SETTINGS, head_deadline=0.5, idle_timeout=0.3, body_deadline=0.5, send_deadline=0.5, max_body_bytes=64 * KIB
)

SEARCH = b'{"Prefix": "v", "Context": "all"}'
CHUNKED = b"PUT %s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
REDIRECTED = GET.replace(b"/v1/regions", b"/")
"""The short road hands the answer to this request over, because it has no body."""
REQUESTS = (
    GET,
    REDIRECTED,
    GET.replace(b"/v1/regions", b"/v1/volume/csi/v?index=1&wait=5ms"),
    b"GET http://x:1/v1/agent/health HTTP/1.1\r\nHost: x\r\n\r\n",
    b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
    b"OPTIONS * HTTP/1.1\r\nHost: x\r\nOrigin: http://x:1\r\n\r\n",
    b"HEAD /v1/volumes?type=csi&pretty HTTP/1.0\r\nConnection: keep-alive\r\nAccept-Encoding: gzip;q=1\r\n\r\n",
    request("GET", "/v1/volume/csi/v%20", headers=b"X-Nomad-Token: t\r\nX-Request-Id: r\r\nCookie: a=b\r\n"),
    request("GET", "/v1/regions", headers=b"Connection: Upgrade\r\nUpgrade: websocket\r\n"),
    request("PUT", "/v1/search", SEARCH, b"Connection: Upgrade\r\nUpgrade: h2c\r\n"),
    request("PUT", "/v1/search", SEARCH, b"Expect: 100-continue\r\nContent-Type: application/json\r\n"),
    request("PUT", "/v1/volume/csi/v", b"{}", b"Idempotency-Key: k\r\nAuthorization: Bearer t\r\n"),
    request("PUT", "/nowhere", SEARCH),
    CHUNKED % b"/nowhere" + b"2\r\n{}\r\n0\r\n\r\n",
    CHUNKED % b"/v1/search" + b"1\r\n{\r\n1;a=b\r\n}\r\n0\r\n\r\n",
    CHUNKED % b"/v1/acl/login" + b"2\r\n{}\r\n0\r\nA: b\r\nC: d\r\n\r\n",
)
WORDS = (
    *b"\r \n \r\n \r\n\r\n \0 \t : ; , % %ff [ ] @ # ? / 0 -1 ffffffffffffffff \xff \xc3\xa9 xn-- :99999 http://".split(
        b" "
    ),
    b" ",
    b"0" * 5000,
    b"Content-Length: 3\r\n",
    b"Transfer-Encoding: chunked\r\n",
    b"Content-Encoding: gzip\r\n",
    b"Connection: close\r\n",
)
FLOODS = (
    b"x",
    b"0",
    b" ",
    b"\r\n",
    b"X: y\r\n",
    b"X: %s\r\n" % (b"x" * 7000),
    b"1\r\nx\r\n",
    b"1;%s\r\nx\r\n" % (b"x" * 7000),
)


def mutated(chance):
    data = bytearray(b"".join(chance.choices(REQUESTS, k=chance.randint(1, 3))))
    for _ in range(chance.randint(0, 3)):
        edges = [found.end() for found in re.finditer(rb"\r\n|: |//| ", data)]
        at = chance.choice(edges) if edges and chance.random() < 0.6 else chance.randint(0, len(data))
        match chance.randrange(6):
            case 0:
                data[at : at + 1] = chance.randbytes(1)
            case 1:
                del data[at : at + chance.randint(1, 20)]
            case 2:
                data[at:at] = data[at : at + chance.randint(1, 60)] * chance.choice((1, 2, 150))
            case 3:
                del data[at:]
            case _:
                data[at : at + chance.randint(0, 1)] = chance.choice(WORDS)
    return bytes(data)


def flooded(chance):
    """The beginning of a request, and then far more than any limit allows."""
    start, flood = chance.choice(REQUESTS[chance.choice((0, -3)) :]), chance.choice(FLOODS)
    at = chance.choice([found.end() for found in re.finditer(rb"\r\n|;", start)][-6:])
    return start[:at] + flood * (2048 * KIB // len(flood))


def packets(data, chance):
    cuts = sorted(chance.randint(0, min(len(data), 400)) for _ in range(chance.choice((0, 1, 5))))
    known = chance.choices(REQUESTS[:3], k=chance.choice((0, 1, 2)))  # These make the connection known.
    return known + [memoryview(data)[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]


async def exchange(client, sent, ends_its_side):
    """Send, and then stay silent without closing. Return the statuses that came before the server ended its side."""
    loop, received = asyncio.get_running_loop(), b""
    with suppress(OSError):
        for packet in sent:
            await loop.sock_sendall(client, packet)
            await asyncio.sleep(0.001)
        if ends_its_side:
            client.shutdown(socket.SHUT_WR)
    with suppress(OSError):
        while piece := await loop.sock_recv(client, 4096):
            received += piece
    return re.findall(rb"HTTP/\d\.\d (\d{3}) ", received)


async def attack(api, inputs, chance):
    """Return the statuses, the server's peak of memory, and the memory that it still holds afterwards."""
    address = ("127.0.0.1", int(api.url.rpartition(":")[2]))
    plans = [(packets(data, chance), chance.random() < 0.1) for data in inputs]
    tracemalloc.reset_peak()
    before = tracemalloc.get_traced_memory()[0]
    with ExitStack() as sockets:
        clients = [sockets.enter_context(socket.create_connection(address)) for _ in inputs]
        for client in clients:
            client.setblocking(False)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        async with asyncio.timeout(60):
            found = await asyncio.gather(*(exchange(one, *plan) for one, plan in zip(clients, plans, strict=True)))
        await until(lambda: api.server.admission.connections == 0, 30, "the end of all connections")
    for data, statuses in zip(inputs, found, strict=True):
        assert b"500" not in statuses, data[:1000]
    now, peak = tracemalloc.get_traced_memory()
    return {status for statuses in found for status in statuses}, peak - before, now - before


async def fuzz(seed):
    chance, failures = random.Random(seed), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
    async with asynccontextmanager(serve)(replace(IMPATIENT, acl_enabled=chance.random() < 0.5)) as api:
        statuses, peak, _ = await attack(api, [mutated(chance) for _ in range(CLIENTS)], chance)
        assert statuses >= {b"200", b"400", b"404"}
        assert peak < CLIENTS * 64 * KIB
        floods = [flooded(chance) for _ in range(12)]
        _, peak, kept = await attack(api, floods, chance)
        assert peak < len(floods) * 640 * KIB
        assert kept < len(floods) * 32 * KIB
        await until(lambda: not any(type(one) is Roads for one in gc.get_objects(0)), 10, "freed connections")
        assert (await api.get("/v1/agent/health"))[0] == 200
    assert not failures


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("parser", PARSERS)
def test_no_raw_request_hangs_or_gets_500_or_grows_the_server(parser, seed, monkeypatch):
    """The garbage collector is off, because a server hardly ever collects old objects."""
    use_parser(parser, monkeypatch)
    gc.collect()
    gc.disable()
    tracemalloc.start()
    try:
        with structlog.testing.capture_logs() as logged:
            uvloop.run(fuzz(f"{parser} {seed}"))
    finally:
        tracemalloc.stop()
        gc.enable()
    assert not [event for event in logged if event["log_level"] == "error"]
