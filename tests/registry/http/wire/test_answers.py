"""The status lines and headers of answers, as they stand on the wire."""

import gzip
import json
import re

import pytest
import structlog

from tests.process.agents import until
from tests.registry.http.conftest import serve, volume
from tests.registry.http.wire.helpers import all_of, answer, connect, request
from volstore.registry.http.auth.rights import nothing
from volstore.registry.http.json.replies import Reply
from volstore.registry.http.server.declaration import Local
from volstore.registry.http.server.router import route_of

BODY = json.dumps({"Volumes": [volume("v")]}).encode()
ALWAYS = {"Server: volstore", "Content-Length", "Date"}
FRESH = {"X-Nomad-Index", "X-Nomad-KnownLeader: true", "X-Nomad-LastContact: 0"}
JSON = {"Content-Type: application/json", "Vary: Accept-Encoding"}
TEXT = {"Content-Type: text/plain; charset=utf-8", "X-Content-Type-Options: nosniff"}


def head_of(received):
    """The status line and the headers, without the values that vary."""
    head = re.sub(r"(Date|X-Nomad-Index|Content-Length): [^\r]*", r"\1", received.partition(b"\r\n\r\n")[0].decode())
    first, *headers = head.split("\r\n")
    return first.removeprefix("HTTP/1.1 "), set(headers)


@pytest.mark.parametrize(
    ("sent", "status", "headers"),
    [
        (request("PUT", "/v1/volume/csi/v", BODY), "200 OK", JSON | FRESH),
        (request("PUT", "/v1/volume/csi/v", b"{"), "400 Bad Request", TEXT),
        (request("PUT", "/v1/volume/csi/v"), "400 Bad Request", TEXT),
        (request("GET", "/v1/regions", headers=b"X-Request-Id: mine\r\n"), "200 OK", JSON | {"X-Request-Id: mine"}),
        (request("GET", "/v1/volume/csi/v"), "200 OK", JSON | FRESH),
        (request("GET", "/v1/volume/csi/v?region=mars"), "400 Bad Request", TEXT),
        (request("GET", "/v1/volume/csi/absent"), "404 Not Found", TEXT | FRESH),
        (request("GET", "/v1/volume/csi/%ff"), "400 Bad Request", TEXT),
        (request("GET", "/v1/volumes?index=x"), "400 Bad Request", TEXT),
        (request("GET", "/nowhere"), "404 Not Found", TEXT),
        (request("DELETE", "/v1/volume/csi/v"), "200 OK", FRESH),
    ],
)
async def test_an_answer_has_the_released_headers_and_keeps_its_connection(api, sent, status, headers):
    await api.report_node()
    await api.register("v")
    connected = await connect(api)
    assert head_of(await answer(connected, sent)) == (status, ALWAYS | headers)
    assert (await answer(connected, request("GET", "/v1/regions"))).endswith(b'["global"]')
    connected[1].close()


async def test_a_long_answer_has_the_same_headers_and_may_be_compressed(api):
    await api.report_node()
    await api.register(*(f"v{number:04}" for number in range(200)))
    connected = await connect(api)
    plain = await answer(connected, request("GET", "/v1/volumes?type=csi"))
    packed = await answer(connected, request("GET", "/v1/volumes?type=csi", headers=b"accept-encoding: gzip\r\n"))
    connected[1].close()
    assert len(plain) > 64 * 1024
    assert head_of(plain) == ("200 OK", ALWAYS | JSON | FRESH)
    assert head_of(packed) == ("200 OK", ALWAYS | JSON | FRESH | {"Content-Encoding: gzip"})
    assert gzip.decompress(packed.partition(b"\r\n\r\n")[2]) == plain.partition(b"\r\n\r\n")[2]


def serving(reply):
    endpoint = Local(route="GET /it", name="it", need=nothing, summary="", reply=lambda call: reply)
    return serve(more=(route_of(endpoint),))


async def test_an_answer_cannot_be_split_by_its_headers():
    async for api in serving(Reply(headers={"X": "a\r\nSet-Cookie: b"})):
        with structlog.testing.capture_logs() as logged:
            assert await all_of(await connect(api), request("GET", "/it")) == b""
        assert [event["event"] for event in logged] == ["http_connection_failed"]


class _Breaking:
    """A stream that fails after its first piece."""

    def __init__(self, fault):
        self._fault, self._pieces, self.closed = fault, [b"first"], False

    async def read(self):
        if self._pieces:
            return self._pieces.pop()
        raise self._fault

    def close(self):
        self.closed = True


@pytest.mark.parametrize("fault", [ConnectionResetError, RuntimeError])
async def test_a_stream_has_no_chunks_and_ends_with_its_connection(fault):
    stream = _Breaking(fault)
    async for api in serving(Reply(stream=stream, headers={"Content-Type": "text/plain"})):
        received = await all_of(await connect(api), request("GET", "/it"))
        headers = {"Server: volstore", "Date", "Content-Type: text/plain", "X-Accel-Buffering: no", "Connection: close"}
        assert head_of(received) == ("200 OK", headers)
        assert received.endswith(b"\r\n\r\nfirst")
        await until(lambda: stream.closed)
