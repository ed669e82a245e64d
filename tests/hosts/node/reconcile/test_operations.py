"""Attach and detach: a controller's calls by a real agent to a real driver, within their lease."""

import asyncio
import re
import time
from types import SimpleNamespace
from typing import Any

import msgspec

from tests.hosts.csi.driver import SECRET, Fault
from tests.hosts.csi.world import World, needs_root, until, whole_lines
from volstore.hosts.node.parts import WorkFeed
from volstore.hosts.node.reconcile.reconciler import Reconciler
from volstore.protocol.work import Operation, Work

pytestmark = needs_root

CAPABILITY = {"mount": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}
ATTACH = {"volume_id": "db1", "node_id": "n1", "volume_capability": CAPABILITY}


def operation(kind: str = "attach", attempt: int = 1, seconds: float = 60, **members: Any) -> Operation:
    args = ATTACH if kind == "attach" else {"volume_id": "db1", "node_id": "n1"}
    given = {"id": f"op-{kind}", "plugin_id": "dirs", "args": args, **members}
    return Operation(attempt=attempt, kind=kind, lease_ns=int(seconds * 1e9), **given)


def outcomes(world: World) -> list[dict[str, Any]]:
    return [msgspec.json.decode(line) for line in whole_lines(world.agent_settings.outcomes)]


def outcome(world: World, number: int = 1) -> dict[str, Any]:
    found: dict[str, Any] = until(lambda: len(outcomes(world)) >= number and outcomes(world)[number - 1], "an outcome")
    return found


def plugin_is_known(world: World) -> None:
    """By the agent's own word: the driver notes a call before its answer is taken in."""
    until(lambda: re.search(r"plugin_changed .*healthy=True", world.log.read_text()), "the plugin is known")


def attaching(world: World, *faults: Fault) -> None:
    world.volume()
    world.driver_settings.attaches = True
    world.start_driver(*faults)
    world.want()
    world.start_agent()
    plugin_is_known(world)
    until(world.report, "a report")


def test_attach_answers_the_publish_context_and_detach_undoes_it(world: World) -> None:
    attaching(world)
    world.want(operations=[operation()])
    assert outcome(world) == {
        "ID": "op-attach",
        "Outcome": {"Attempt": 1, "Code": "OK", "Result": {"publish_context": {"device": "/dev/disk/db1"}}},
    }
    world.want(operations=[operation("detach")])
    assert outcome(world, 2)["Outcome"]["Code"] == "OK"
    assert b"n1" not in world.driver_settings.state.read_bytes()


def test_an_attempt_is_made_once_however_often_it_is_listed(world: World) -> None:
    attaching(world)
    world.want(operations=[operation()])
    outcome(world)
    world.want(operations=[operation()])
    world.want(operations=[operation(), operation("detach")])
    outcome(world, 2)
    assert len(world.calls("ControllerPublishVolume")) == 1


def test_a_refusal_is_reported_in_the_drivers_words_without_secrets(world: World) -> None:
    attaching(world, Fault(call="ControllerPublishVolume", kind="echoes_secrets", code="INTERNAL"))
    world.want(operations=[operation(secrets={"password": SECRET})])
    found = outcome(world)["Outcome"]
    assert found["Code"] == "INTERNAL"
    assert "[secret]" in found["Message"]
    assert SECRET not in found["Message"]
    assert world.calls("ControllerPublishVolume")[0]["request"]["secrets"] == {"password": SECRET}


def test_a_call_that_hangs_ends_with_its_lease(world: World) -> None:
    attaching(world, Fault(call="ControllerPublishVolume", kind="hang"))
    world.want(operations=[operation(seconds=2)])
    found = outcome(world)["Outcome"]
    assert (found["Code"], found["Unanswered"]) == ("DEADLINE_EXCEEDED", True)


def test_a_lease_that_is_over_is_not_used(world: World) -> None:
    attaching(world)
    world.want(operations=[operation(seconds=0), operation("detach")])
    assert outcome(world)["ID"] == "op-detach"
    assert world.calls("ControllerPublishVolume") == []


def test_a_controller_gets_one_call_at_a_time(world: World) -> None:
    attaching(world, Fault(call="ControllerPublishVolume", kind="delay", seconds=0.3, times=2))
    others = [operation(id=f"op-{n}", args={**ATTACH, "volume_id": f"v{n}"}) for n in range(3)]
    world.want(operations=others)
    until(lambda: len(outcomes(world)) == 3, "three outcomes")
    assert {one["Outcome"]["Code"] for one in outcomes(world)} == {"OK"}


def test_a_driver_that_dies_in_attach_leaves_an_outcome_that_says_unknown(world: World) -> None:
    attaching(world, Fault(call="ControllerPublishVolume", kind="dies_after"))
    world.want(operations=[operation()])
    found = outcome(world)["Outcome"]
    assert found["Code"] == "UNAVAILABLE"
    assert "Unanswered" not in found  # nothing is left that could still make the call
    world.driver_ends()
    world.start_driver()
    world.want(operations=[operation(attempt=2)])
    assert outcome(world, 2)["Outcome"]["Code"] == "OK"


def test_a_call_that_the_plugin_does_not_advertise_is_not_called(world: World) -> None:
    world.volume()
    world.start_driver()
    world.want()
    world.start_agent()
    plugin_is_known(world)
    until(world.report, "a report")
    world.want(operations=[operation(), operation("detach", plugin_id="nosuch")])
    until(lambda: len(outcomes(world)) == 2, "two outcomes")
    by_id = {one["ID"]: one["Outcome"]["Code"] for one in outcomes(world)}
    assert by_id == {"op-attach": "UNIMPLEMENTED", "op-detach": "NOT_SENT"}
    assert [call for call in world.calls() if call["call"].startswith("ControllerP")] == []


def test_an_agent_that_starts_does_not_know_how_earlier_calls_ended(world: World) -> None:
    world.volume()
    world.driver_settings.attaches = True
    world.start_driver()
    world.want(operations=[operation()])
    world.start_agent()
    found = outcome(world)["Outcome"]
    assert (found["Code"], found["Unanswered"]) == ("UNKNOWN", True)
    assert world.calls("ControllerPublishVolume") == []


async def test_no_call_begins_after_a_suspend_that_has_outlasted_the_lease(monkeypatch) -> None:
    calls, slept, polled = [], {time.CLOCK_BOOTTIME: 0}, asyncio.Event()
    monkeypatch.setattr(time, "clock_gettime", lambda clock: time.monotonic() + slept.get(clock, 0))

    async def call(name, request, **limits):
        calls.append(name)
        return {}

    async def outcome(operation_id, outcome):
        return True

    async def poll(index):
        if index == 2:
            polled.set()
            await asyncio.Event().wait()
        slept[time.CLOCK_BOOTTIME] = 3600 * index  # The host sleeps while the answer with the detach is on its way.
        return Work(index=index + 1, operations=[operation("detach")] * index)

    plugin = SimpleNamespace(
        fingerprint=SimpleNamespace(controller_rpcs={"PUBLISH_UNPUBLISH_VOLUME"}),
        controller_calls=asyncio.Semaphore(),
        driver=SimpleNamespace(call=call),
    )
    host, store = SimpleNamespace(table=lambda: None), SimpleNamespace(is_new=False, damaged=[])
    source, reports = SimpleNamespace(poll=poll), SimpleNamespace(outcome=outcome)
    agent = Reconciler(host, store, lambda on_change: {"dirs": plugin}, reports, boot_id="boot")
    agent.prepared.set()
    polling = asyncio.create_task(WorkFeed(source, [agent], agent.poll_pause).run())
    async with asyncio.timeout(60):
        await polled.wait()
        await agent._operations.over(3)
    polling.cancel()
    assert calls == []
