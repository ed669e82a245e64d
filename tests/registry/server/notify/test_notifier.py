"""One server's rounds, on a registry in this process and without any waiting."""

import time

import pytest
from msgspec.structs import replace

from tests.registry.core.machine import put_node
from tests.registry.core.replicas.cluster import ask, held
from tests.registry.core.standbys import claim
from tests.registry.http.registry import InProcessRegistry
from volstore.protocol.crashes import CRASHED_AT
from volstore.protocol.replicas import TAKE_OVER
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.notify.commands import SetReceivers
from volstore.registry.core.notify.rows import WEBHOOK
from volstore.registry.health.problem import Problem
from volstore.registry.health.servers.notifications import DELIVERY_FAILS, INHERITED
from volstore.registry.health.services.problems import SERVICE_FAILING
from volstore.registry.server.notify import deciding, notifier


@pytest.fixture
async def registry(monkeypatch):
    for name in ("LASTS", "WAIT"):
        monkeypatch.setattr(deciding, name, 0)
    monkeypatch.setattr(notifier, "DEADLINE", 0)
    return InProcessRegistry()


async def sent(registry, problems=list):
    """Return what a server that has just started sends in three rounds."""
    texts, channel = [], notifier._Channel(WEBHOOK, notifier.Notifier(registry, problems, lambda: None))

    async def send(message):
        texts.append(message.text)
        return ""

    for _ in range(3):
        await channel.round(send, has_majority=True)
    return texts


def fail_over(registry):
    machine = held()
    machine.done(SetReceivers("http://127.0.0.1:1"))
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER)
    machine.done(claim("b"))
    registry.fsm.state = machine.state


async def test_a_service_that_keeps_failing_sends_no_message_for_each_failover(registry, monkeypatch):
    fail_over(registry)
    failing = [Problem(SERVICE_FAILING, "it has failed 3 times", "a", "", "default", "v")]
    monkeypatch.setattr(deciding, "LASTS", 300)
    assert await sent(registry, lambda: failing) == []
    monkeypatch.setattr(deciding, "LASTS", 0)
    (text,) = await sent(registry, lambda: failing)
    assert "failed over from host a" in text
    assert "failed 3 times" in text


async def test_a_failover_is_told_once_although_the_server_restarts_before_and_after(registry):
    fail_over(registry)
    (text,) = await sent(registry)
    assert "- volume v failed over from host a to host b" in text
    assert " UTC)" in text
    assert await sent(registry) == []


async def test_a_crash_of_a_host_is_told_once_although_the_server_restarts(registry):
    machine = held()
    machine.done(SetReceivers("http://127.0.0.1:1"))
    machine.done(put_node(replace(reported(machine.state.node("a")), attributes={CRASHED_AT: str(int(time.time()))})))
    registry.fsm.state = machine.state
    (text,) = await sent(registry)
    assert "- host a ended without a shutdown. It was back at " in text
    assert await sent(registry) == []


async def test_the_channels_own_failure_is_not_told(registry):
    problems = [Problem(DELIVERY_FAILS, "away", subject=WEBHOOK)]
    assert await sent(registry, lambda: problems) == []


async def test_a_log_that_takes_no_record_causes_no_flood(registry):
    registry.cut_off = True
    assert len(await sent(registry, lambda: [Problem(INHERITED, "trouble")])) == 1


async def test_a_check_that_raises_is_told_and_ends_no_server(registry):
    (text,) = await sent(registry, lambda: 1 / 0)
    assert "can't work out their health" in text


async def test_a_program_runs_unless_notifications_are_off(registry, tmp_path):
    server = notifier.Notifier(registry, list, lambda: tmp_path)
    registry.apply(SetReceivers())
    assert server._sender("program") is not None
    registry.apply(SetReceivers(off=True))
    assert server._sender("program") is None
