"""A host whose node agent hangs or can't start is still heard, so that nobody switches it off."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from volstore.hosts.node import lifeline
from volstore.hosts.node.work import RegistryUnavailable


def test_the_way_to_the_servers_is_kept_for_the_next_node_agent_until_it_is_withdrawn(tmp_path, monkeypatch):
    monkeypatch.setenv("RUNTIME_DIRECTORY", f"{tmp_path}:{tmp_path}/second")
    for way in (lifeline.Way(("http://127.0.0.1:1",), "a", "secret"), None):
        lifeline._leave(way)
        assert lifeline.last_way() == way


@pytest.mark.parametrize(
    ("is_stopped", "report_after", "sent"), [(False, 3600, (3, 0)), (False, 0, (3, 1)), (True, 0, (0, 0))]
)
async def test_heartbeats_go_on_during_a_hang_even_if_some_fail(monkeypatch, is_stopped, report_after, sent):
    registry, pause, tell = (
        AsyncMock(heartbeat=AsyncMock(side_effect=RegistryUnavailable("away"))),
        AsyncMock(),
        AsyncMock(),
    )
    monkeypatch.setattr(lifeline, "asyncio", SimpleNamespace(sleep=pause))
    monkeypatch.setattr(lifeline, "select", SimpleNamespace(select=lambda *_: [pause.await_count == 3]))
    monkeypatch.setattr(lifeline, "_parent_is_stopped", lambda: is_stopped)
    monkeypatch.setattr(lifeline, "_REPORTED_AFTER", report_after)
    monkeypatch.setattr(lifeline, "tell", tell)
    await lifeline._beat_until_tick(registry, ticks=0)
    assert (registry.heartbeat.await_count, tell.await_count) == sent
