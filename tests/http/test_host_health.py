"""Hosts with agents in `operator health` and in the metrics."""

from __future__ import annotations

import pytest

from tests.core.attach.test_attachments import call, end, fleet, release, report, take
from tests.core.machine import Machine, fingerprint, node
from volstore.core.attach.commands import PutManagedNode, ReportAttachments, TargetState, VolumeState
from volstore.core.attach.rows import UnexpectedMount
from volstore.http.host_health import LOSSES, MOST_SHOWN, WINDOW_SECONDS, Flapping, families, problems


def figures(machine: Machine, flapping: Flapping) -> dict[str, float]:
    found = families(machine.state, flapping)
    return {
        family.name.removeprefix("volstore_"): sample.value
        for family in found
        for sample in family.samples
        if not sample.labels
    }


def test_nothing_is_said_of_hosts_that_are_well() -> None:
    machine, flapping = fleet(), Flapping()
    take(machine, "a1")
    end(machine)
    report(machine, "n1", "a1", staged=True)
    assert problems(machine.state, flapping) == []
    assert set(figures(machine, flapping).values()) == {0.0}


def test_a_volume_that_does_not_come_off_is_named_with_its_reason() -> None:
    machine = fleet(attaches=False)
    take(machine, "a1")
    release(machine, "a1")
    busy = (VolumeState("p", "ext-v", True, (TargetState("a1", "unpublishing", "busy: bash[7]"),)),)
    machine.done(ReportAttachments("n1", "boot", machine.state.index, busy))
    assert problems(machine.state, Flapping()) == ["volume v (ext-v) doesn't leave node n1: busy: bash[7]"]
    assert figures(machine, Flapping())["host_teardowns_stuck"] == 1


def test_a_call_that_fails_again_and_again_is_named_with_what_ends_it() -> None:
    machine = fleet()
    take(machine, "a1")
    end(machine)
    release(machine, "a1")
    report(machine)
    for _ in range(3):
        end(machine, "INTERNAL")
        machine.pass_(120)
    told = "\n".join(problems(machine.state, Flapping()))
    assert f"volstore node cancel {call(machine).id}" in told
    assert "failed 3 times in a row: INTERNAL: words" in told
    assert figures(machine, Flapping())["host_operations_failing"] == 1


def test_mounts_that_are_not_listed_are_told() -> None:
    machine = fleet()
    strange = (UnexpectedMount("/x", "p", "ext-q", "a9"),)
    machine.done(ReportAttachments("n1", "boot", machine.state.index, (), strange))
    (told,) = problems(machine.state, Flapping())
    assert "1 mounts that the registry doesn't list, as ext-q: run volstore node adopt there" in told
    assert figures(machine, Flapping())["host_mounts_unexpected"] == 1


@pytest.mark.parametrize(("apart", "flaps"), [(10.0, True), (WINDOW_SECONDS, False)])
def test_a_plugin_that_is_lost_often_within_the_window_flaps(apart: float, flaps: bool) -> None:
    machine, now = fleet(), [0.0]
    flapping = Flapping(lambda: now[0])
    machine.fsm.take_events()
    for healthy in (False, True) * LOSSES:
        machine.done(PutManagedNode(node("n1", node_plugins={"p": fingerprint(healthy=healthy)})))
        flapping.follow(machine.fsm.take_events())
        now[0] += apart / 2
    assert flapping.losses == LOSSES
    assert any("plugin p on node n1 comes and goes" in told for told in flapping.descriptions()) is flaps


def test_many_problems_are_told_shortly() -> None:
    machine, flapping = fleet(), Flapping(lambda: 0.0)
    machine.fsm.take_events()
    for number in range(MOST_SHOWN + 5):
        for healthy in (True, False) * LOSSES:
            machine.done(PutManagedNode(node(f"x{number}", node_plugins={"p": fingerprint(healthy=healthy)})))
    flapping.follow(machine.fsm.take_events())
    told = problems(machine.state, flapping)
    assert len(told) == MOST_SHOWN + 1
    assert told[-1].startswith("more hosts have problems")
