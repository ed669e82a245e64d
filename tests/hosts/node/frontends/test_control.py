"""The socket on which people of this host ask the agent."""

import asyncio
import socket
from pathlib import Path

import pytest

from volstore.hosts.csi.sockets import make_room
from volstore.hosts.node.frontends.control import Control


async def test_a_client_that_stays_connected_does_not_keep_the_agent_from_stopping(tmp_path: Path) -> None:
    path, serves = tmp_path / "node.sock", asyncio.Event()
    control = Control(path, None, None, None, None, None, None, None, lambda: {"Problem": ""}, serves.set)
    serving = asyncio.create_task(control.run())
    await serves.wait()
    silent = await asyncio.open_unix_connection(path)
    reader, writer = await asyncio.open_unix_connection(path)
    writer.write(b'{"Do": "status"}\n')
    assert await reader.readline() == b'{"Done": {"Problem": ""}}\n'
    serving.cancel()
    async with asyncio.timeout(10):
        await asyncio.gather(serving, return_exceptions=True)
        assert await silent[0].read() == b""
    assert not path.exists()
    for each in (writer, silent[1]):
        each.close()


async def test_a_second_agent_takes_no_socket_from_the_first(tmp_path: Path) -> None:
    path, serves = tmp_path / "node.sock", asyncio.Event()
    control = Control(path, None, None, None, None, None, None, None, lambda: {"Problem": ""}, serves.set)
    serving = asyncio.create_task(control.run())
    await serves.wait()
    with pytest.raises(OSError, match="another process listens at"):
        await control.run()
    reader, writer = await asyncio.open_unix_connection(path)
    writer.write(b'{"Do": "status"}\n')
    assert await reader.readline() == b'{"Done": {"Problem": ""}}\n'
    writer.close()
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)


def test_only_a_socket_that_nobody_serves_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "node.sock"
    make_room(path)
    path.write_text("precious")
    with pytest.raises(OSError, match="no socket"):
        make_room(path)
    assert path.read_text() == "precious"
    path.unlink()
    with socket.socket(socket.AF_UNIX) as ended:
        ended.bind(str(path))
    make_room(path)
    assert not path.exists()


async def test_a_client_may_hang_up_before_its_request(tmp_path: Path) -> None:
    ours, clients = socket.socketpair()
    clients.close()
    reader, writer = await asyncio.open_unix_connection(sock=ours)
    await Control(tmp_path, *[None] * 9)._answer(reader, writer)
    assert writer.is_closing()
