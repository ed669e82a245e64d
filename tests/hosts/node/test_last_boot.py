"""A node agent tells a crash of its host from a reboot, and from a crash of its own."""

import asyncio
import shutil

from volstore.hosts.node import last_boot
from volstore.hosts.node.last_boot import LastBoot
from volstore.protocol.crashes import CRASHED_AT


async def live(directory, boot_id, *, stops=True):
    """Runs the part of one node agent, and returns its attributes. Unless it stops, its files stay as they were."""
    part = LastBoot(directory, boot_id)
    running = asyncio.create_task(part.run())
    await asyncio.sleep(0)
    files = {file: file.read_bytes() for file in directory.glob("*")}
    running.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    for file in () if stops else files:
        file.write_bytes(files[file])
    return part.attributes()


async def test_a_reboot_and_a_killed_node_agent_are_no_crash(tmp_path):
    assert await live(tmp_path, "1", stops=False) == {}
    assert await live(tmp_path, "1") == {}
    assert await live(tmp_path, "2") == {}


async def test_a_crash_keeps_its_date_through_restarts_and_reboots(tmp_path, monkeypatch):
    await live(tmp_path, "1", stops=False)
    for date, boot_id in ((100, "2"), (200, "2"), (300, "3")):
        monkeypatch.setattr("time.time", lambda date=date: date)
        assert await live(tmp_path, boot_id, stops=date == 200) == {CRASHED_AT: "100"}
    assert await live(tmp_path, "4") == {CRASHED_AT: "300"}


async def test_a_directory_that_takes_no_file_stops_no_node_agent(tmp_path):
    shutil.rmtree(tmp_path)
    assert await live(tmp_path, "1") == {}


async def test_the_boot_is_noted_once_the_directory_takes_a_file_again(tmp_path, monkeypatch):
    monkeypatch.setattr(last_boot, "AGAIN_SECONDS", 0)
    running = asyncio.create_task(LastBoot(tmp_path / "state", "1").run())
    await asyncio.sleep(0)
    (tmp_path / "state").mkdir()
    await asyncio.sleep(0)
    assert CRASHED_AT in LastBoot(tmp_path / "state", "2").attributes()
    running.cancel()
    await asyncio.wait([running])
