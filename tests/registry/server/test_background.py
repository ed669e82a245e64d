"""A server stops when one of its background tasks fails, instead of running on without it."""

import asyncio

import pytest

from tests.process.agents import free_ports
from volstore.agent.config import load
from volstore.registry.server import server


@pytest.mark.parametrize(
    "task",
    [
        "watch_directory",
        "sample_delays",
        "keep_snapshot",
        "usage_sharing.share",
        "Retention.run",
        "ScheduledBackups.run",
        "RunningServer._adopt_level",
    ],
)
async def test_a_failed_task_stops_the_server(task, tmp_path, monkeypatch):
    async def broken(*arguments):
        raise RuntimeError("planted")

    monkeypatch.setattr(f"volstore.registry.server.server.{task}", broken)
    settings = {"data_dir": str(tmp_path / "data"), "backup_to": str(tmp_path), "name": "s1"}
    addresses = {"http_addr": "127.0.0.1:0", "raft_addr": f"127.0.0.1:{free_ports(1)[0]}"}
    running = server.RunningServer(load({**settings, **addresses}, {}, hostname="s1")[0], "ours", None)
    await running.start()
    try:
        await asyncio.wait([running.log.failed], timeout=60)
        assert "planted" in str(running.log.failed.exception())
    finally:
        await running.stop()
