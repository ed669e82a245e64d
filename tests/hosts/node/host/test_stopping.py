"""Which signal a container gets at a shutdown, when its engine is slow to say."""

import asyncio
import signal
from types import SimpleNamespace

import pytest

from volstore.hosts.node.holds import hold_stop
from volstore.hosts.node.holds.hold_users import Process
from volstore.hosts.node.holds.stopping import Stopping
from volstore.linux.engines.containers import PODMAN, Container
from volstore.linux.process import children


@pytest.mark.parametrize(("engine_needs", "expected"), [(5, signal.SIGINT), (30, signal.SIGTERM)])
async def test_a_busy_engine_is_awaited_and_a_hanging_engine_is_not(monkeypatch, engine_needs, expected):
    async def inspect(arguments, environment, seconds):
        if seconds < engine_needs:
            raise TimeoutError
        return SimpleNamespace(code=0, out='["INT", null]')

    async def users(targets, places):
        return {Container(PODMAN, "ab" * 32): [Process(2, 0)]}, []

    sent = asyncio.Queue()
    stopping = Stopping(SimpleNamespace(records={}), SimpleNamespace(every=list))
    monkeypatch.setattr(children, "run", inspect)
    monkeypatch.setattr(stopping, "_users", users)
    monkeypatch.setattr(hold_stop, "send", lambda process, number: sent.put_nowait(number))

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(stopping._stop_users([], wait=60, strays=False))
        assert await sent.get() == expected
        task.cancel()
