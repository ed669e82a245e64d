"""The log over HTTP: which lines, and whose."""

from collections.abc import AsyncIterator

import aiohttp
import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.guarded import client, with_token
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.operator.cluster import monitor_route
from volstore.registry.api.routes import api_server
from volstore.registry.core.acl.commands import DeleteAclToken
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.logs import LogTails

MONITOR = "/v1/agent/monitor"
TAILS = LogTails()


async def _serve(settings: HttpSettings) -> AsyncIterator[Api]:
    registry = InProcessRegistry()
    server = api_server(registry, settings, (monitor_route(TAILS.open, lambda: ("info", "console")),))
    address = await server.start("127.0.0.1", 0)
    async with aiohttp.ClientSession() as session:
        yield Api(f"http://{address}", registry, server, session)
    await server.stop()


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in _serve(HttpSettings()):
        yield one


async def test_lines_come_as_they_are_written(api: Api) -> None:
    async with api.request("GET", f"{MONITOR}?plain=true&log_level=WARN&server_id=server1.global") as response:
        assert response.status == 200
        for number in range(3):
            TAILS.tee(None, "info", "not asked for")
            TAILS.tee(None, "warning", f"line {number}")
            assert await response.content.readline() == b"line %d\n" % number
        TAILS.end()
        assert await response.content.read() == b""


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("log_level=loud", 'Unknown log level: "loud"'),
        ("log_level=debug", "this server logs from level info on"),
        ("log_json=true", "this server logs text"),
        ("log_include_location=true", "lines of this log don't say where"),
        ("node_id=n1", "client nodes keep their logs themselves"),
        ("server_id=server2", 'this is server1: ask "server2" itself'),
    ],
)
async def test_unsupported_options_are_refused(api: Api, query: str, text: str) -> None:
    status, _, answer = await api.get(f"{MONITOR}?{query}")
    assert (status, answer[: len(text)]) == (400, text)


async def test_nothing_more_is_told_once_the_readers_token_is_removed() -> None:
    async for api in _serve(HttpSettings(acl_enabled=True)):
        reader = client(api, 1, 'agent { policy = "read" }')
        async with api.request("GET", f"{MONITOR}?plain=true", **with_token(reader)) as response:
            TAILS.tee(None, "info", "before")
            assert await response.content.readline() == b"before\n"
            api.registry.apply(DeleteAclToken(next(iter(api.registry.state.access.tokens)).accessor_id))
            TAILS.tee(None, "info", "after")
            assert await response.content.read() == b""
