"""Which results of a fence device's regular checks reach the servers."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from volstore.common.retry import Backoff
from volstore.hosts.node import fencing
from volstore.hosts.node.plugins.fence_programs import FAILED, OFF, ON, FenceResult
from volstore.hosts.node.work import RegistryUnavailable


@pytest.mark.parametrize(
    ("found", "told"),
    [([ON, FAILED, ON], [ON, ON]), ([ON, FAILED, FAILED], [ON, FAILED]), ([FAILED], [FAILED]), ([ON, OFF], [ON, OFF])],
)
async def test_a_device_that_has_worked_must_fail_twice(monkeypatch, found, told):
    for name, pause in (("CHECK_EVERY", 0), ("CHECK_WATCHED", 0), ("CHECK_AGAIN", Backoff(0.001, 0.001))):
        monkeypatch.setattr(fencing, name, pause)
    monkeypatch.setattr(fencing.power, "check", AsyncMock(side_effect=[FenceResult(result, "") for result in found]))
    registry = SimpleNamespace(identity=SimpleNamespace(id="b"), done=AsyncMock())
    with pytest.raises(StopAsyncIteration):
        await fencing.FenceWork(registry, None, None)._check(SimpleNamespace(node_id="a", revision=1, watched=False))
    assert [call.args[2]["Result"] for call in registry.done.call_args_list] == told


async def test_an_off_that_no_server_has_taken_is_neither_sent_later_nor_counted(monkeypatch):
    monkeypatch.setattr(fencing, "CHECK_WATCHED", 0)
    monkeypatch.setattr(fencing, "CHECK_AGAIN", Backoff(0, 0))
    monkeypatch.setattr(fencing.power, "check", AsyncMock(side_effect=map(FenceResult, (OFF, OFF, OFF, ON, ON))))
    done = AsyncMock(side_effect=[RegistryUnavailable("away"), None, None, None])
    registry = SimpleNamespace(identity=SimpleNamespace(id="b"), done=done)
    with pytest.raises(StopAsyncIteration):
        await fencing.FenceWork(registry, None, None)._check(SimpleNamespace(node_id="a", revision=1, watched=True))
    told = [(call.args[2]["Result"], call.args[2]["Again"]) for call in done.call_args_list]
    assert told == [(OFF, False), (OFF, False), (OFF, True), (ON, False)]
