"""Both clients and the command line leave a real socket that accepts connections and says nothing."""

import asyncio
import socket
import threading

import pytest

from tests.cli.conftest import cli as cli
from tests.process.agents import until
from tests.registry.http.conftest import serve, volume
from volstore.client import Client, Connection, SyncClient, Volume

FOR_EVER = 3600.0


@pytest.fixture
async def api():
    async for one in serve():
        await one.report_node()
        yield one


@pytest.fixture
def mute():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"127.0.0.1:{listening.getsockname()[1]}"


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_silence_is_left_also_in_a_tls_handshake_and_leaves_no_thread(api, mute, scheme):
    connection = Connection(f"{scheme}://{mute},{api.url}", skip_verify="true")
    async with Client(connection, FOR_EVER, 0) as client, asyncio.timeout(60):
        await asyncio.gather(
            client.register(volume("a")),
            asyncio.to_thread(SyncClient(connection, FOR_EVER, 0).register, volume("b")),
        )
        assert [row.id for row in await client.find(Volume)] == ["a", "b"]
    await until(lambda: all(one.name != "volstore-client" for one in threading.enumerate()), what="the threads end")


async def test_a_command_that_passes_its_request_on_as_it_is_avoids_a_silent_server(api, mute, cli):
    async with asyncio.timeout(50):
        done = await cli("operator", "api", f"--address={mute},{api.url}", "/v1/regions")
    assert (done.code, '"global"' in done.stdout) == (0, True)


async def test_the_event_stream_goes_to_the_member_that_still_has_the_events(api):
    async for forgetful in serve():
        await forgetful.report_node()
        forgetful.registry.events.most_indexes = 1
        indexes = [(await api.register(name), await forgetful.register(name))[0] for name in "abc"]
        async with Client(Connection(f"{forgetful.url},{api.url}")) as client:
            lines = client.events("CSIVolume", index=indexes[0])
            assert [(await anext(lines))["Events"][0]["Key"] for _ in indexes] == ["a", "b", "c"]
            await lines.aclose()
