"""Calls to a driver that stops, and the texts of its errors."""

import asyncio
from pathlib import Path

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import StreamEnded

from volstore.hosts.csi.calls import CallFailed, Driver, shown


def goaway(code: int) -> bytes:
    return b"\0\0\x08\x07\0\0\0\0\0" + b"\x7f\xff\xff\xff" + code.to_bytes(4)


@pytest.mark.parametrize("graceful", [True, False])
async def test_a_driver_that_stops_gracefully_still_answers_its_call(tmp_path: Path, graceful: bool) -> None:
    closed = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server.close()
        connection = H2Connection(H2Configuration(client_side=False))
        connection.initiate_connection()
        while not any(isinstance(one, StreamEnded) for one in connection.receive_data(await reader.read(4096))):
            writer.write(connection.data_to_send())
        writer.write(connection.data_to_send() + goaway(0 if graceful else 2))
        await driver.lost()
        if graceful:
            with pytest.raises(CallFailed, match="NOT_SENT"):
                await driver.call("Probe", {}, timeout_seconds=30)
            connection.send_headers(1, [(":status", "200"), ("content-type", "application/grpc")])
            connection.send_data(1, bytes(5))
            connection.send_headers(1, [("grpc-status", "0")], end_stream=True)
            writer.write(connection.data_to_send())
        await reader.read()
        writer.close()
        closed.set()

    server = await asyncio.start_unix_server(serve, tmp_path / "csi.sock")
    driver = Driver(str(tmp_path / "csi.sock"))
    async with asyncio.timeout(60):
        if graceful:
            assert await driver.call("NodeStageVolume", {"volume_id": "v"}, timeout_seconds=30) == {}
        else:
            with pytest.raises(CallFailed) as failed:
                await driver.call("NodeStageVolume", {"volume_id": "v"}, timeout_seconds=30)
            assert not failed.value.answered
        await closed.wait()
    driver.close()


def test_a_drivers_lines_are_joined_and_other_control_characters_escaped() -> None:
    assert shown("mount failed:\r\n\twrong fs\ttype\n\n\x1b[31m\n") == "mount failed: wrong fs type \\x1b[31m"


@pytest.mark.parametrize("code", ["DEADLINE_EXCEEDED", "UNAVAILABLE"])
async def test_a_call_without_an_answer_leaves_its_task_uncancelled(tmp_path: Path, code: str) -> None:
    """Otherwise the task's next time limit ends it, and with it the watch over a plugin."""
    served = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        served.append(asyncio.current_task())
        connection = H2Connection(H2Configuration(client_side=False))
        connection.initiate_connection()
        while data := await reader.read(4096):
            if code == "UNAVAILABLE" and any(isinstance(one, StreamEnded) for one in connection.receive_data(data)):
                break
        writer.close()
        await writer.wait_closed()

    async with await asyncio.start_unix_server(serve, tmp_path / "csi.sock"):
        driver = Driver(str(tmp_path / "csi.sock"))
        for _ in range(3):
            with pytest.raises(CallFailed, match=f"{code}|NOT_SENT"):
                await driver.call("Probe", {}, timeout_seconds=30 if code == "UNAVAILABLE" else 0.05)
        driver.close()
        await asyncio.gather(*served)
    assert asyncio.current_task().cancelling() == 0
