"""Heartbeats for nodes keep them alive, and forgotten nodes are reported again."""

import asyncio

import pytest

from tests.cli.recorded import RecordedServer
from volstore.cli.nodes.heartbeats import Heartbeats
from volstore.client import Connection, SyncClient

BEAT = "/v1/node/n1/heartbeat"


async def test_a_node_is_heard_when_it_is_due_and_reported_again_when_it_is_forgotten(
    server: RecordedServer, capsys: pytest.CaptureFixture[str]
) -> None:
    server.will_answer("PUT", BEAT, json={"HeartbeatTTL": 10**9})
    server.will_answer("PUT", BEAT, status=404, text="node not found")
    server.will_answer("PUT", BEAT, status=503, text="no leader")
    reported: list[str] = []

    def report(id: str) -> float:
        reported.append(id)
        return 1.0

    beats = Heartbeats(SyncClient(Connection(server.url), patience=0), report)
    beats.schedule("n1", 1000.0)
    beats.schedule("down", 0.0)
    await asyncio.to_thread(beats.beat)
    assert server.asked == []  # none is due yet
    beats.schedule("n1", 1.0)
    for _ in range(3):
        assert beats.seconds_left(60.0) <= 0.5
        await asyncio.sleep(beats.seconds_left(60.0))
        await asyncio.to_thread(beats.beat)
    assert [asked.path for asked in server.asked] == [BEAT] * 3
    assert reported == ["n1"]
    assert capsys.readouterr().err == "Error: heartbeat of n1: no leader (503)\n"
    beats.forget("n1")
    assert beats.seconds_left(60.0) == 60.0
