"""Hosts with agents in `operator health` and in the metrics."""

import time

import pytest
from msgspec.structs import replace

from tests.problems import details, of_registry, of_volume, seen
from tests.registry.core.attachments.helpers import call, end, fleet, release, report, take
from tests.registry.core.machine import (
    Machine,
    allocation,
    controller,
    fingerprint,
    node,
    put_managed_node,
    put_node,
    volume,
)
from tests.registry.core.replicas.cluster import host, hosts
from volstore.protocol.plugin_properties import AGENT_PID
from volstore.registry.api.health.metrics import families
from volstore.registry.api.health.report import MOST_SHOWN
from volstore.registry.api.operator.causes import causes_of
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.rows import TargetState, UnexpectedMount, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.health.nodes import problems as troubles
from volstore.registry.health.nodes.dead_hosts import as_facts
from volstore.registry.health.nodes.flapping import LOSSES, WINDOW_SECONDS, Flapping
from volstore.registry.health.nodes.problems import fence_helps


def problems(state, flapping):
    return [problem.text for problem in details(state, flapping)]


def figures(machine: Machine, flapping: Flapping) -> dict[str, float]:
    found = families(seen(machine.state, flapping))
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
    assert problems(machine.state, Flapping()) == ["volume v (ext-v) doesn't leave node n1 (up): busy: bash[7]"]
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
    assert f"volstore node cancel -- {call(machine).id}" in told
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
        machine.done(put_managed_node(node("n1", node_plugins={"p": fingerprint(healthy=healthy)})))
        flapping.follow(machine.fsm.take_events())
        now[0] += apart / 2
    assert flapping.losses == LOSSES
    assert (
        any("plugin p on node n1 (up) comes and goes" in one.text for one in flapping.problems(machine.state)) is flaps
    )


@pytest.mark.parametrize(("pids", "flaps"), [("111111", True), ("122334", False)])
def test_a_plugin_that_restarts_with_its_node_agent_does_not_flap(pids, flaps) -> None:
    machine, flapping = hosts("a"), Flapping()
    for pid, healthy in zip(f"1{pids}", (True, *(False, True) * LOSSES), strict=True):
        told = host("a", healthy=healthy)
        machine.done(replace(told, node=replace(told.node, attributes={AGENT_PID: pid})))
        flapping.follow(machine.fsm.take_events())
    assert bool(list(flapping.problems(machine.state))) == flaps


def test_many_problems_are_told_shortly() -> None:
    machine, flapping = fleet(), Flapping(lambda: 0.0)
    machine.fsm.take_events()
    for number in range(MOST_SHOWN + 5):
        for healthy in (True, False) * LOSSES:
            machine.done(put_managed_node(node(f"x{number}", node_plugins={"p": fingerprint(healthy=healthy)})))
    flapping.follow(machine.fsm.take_events())
    told = problems(machine.state, flapping)
    assert len(told) == MOST_SHOWN + 1
    assert told[-1].startswith("more nodes have problems")


def kinds(machine):
    """The kinds of problems in health. The volume's own list must agree."""
    found = details(machine.state, Flapping())
    own = of_volume(machine.state, machine.state.volume("default", "v"), time.time_ns())
    assert list(own) == found
    return [one.kind for one in found]


def mounted():
    machine = fleet(attaches=False)
    take(machine, "a1", path="/srv/db")
    report(machine, "n1", "a1", staged=True)
    return machine


def says(machine, state="published", error="", of_target=""):
    volumes = (VolumeState("p", "ext-v", True, (TargetState("a1", state, of_target),), error),)
    machine.done(ReportAttachments("n1", "boot", machine.state.index, volumes))


@pytest.mark.parametrize("where", ["error", "of_target"])
def test_a_dead_file_system_is_a_problem_until_it_works_again(where) -> None:
    machine = mounted()
    says(machine, **{where: "its file system is shut down"})
    assert kinds(machine) == ["mount-broken"]
    assert problems(machine.state, Flapping()) == [
        "volume v is mounted on node n1 (up) at /srv/db, but doesn't work: its file system is shut down"
    ]
    assert figures(machine, Flapping())["host_mounts_broken"] == 1
    says(machine)
    assert kinds(machine) == []


def test_a_volume_that_stays_away_after_a_reboot_is_a_problem() -> None:
    machine = mounted()
    report(machine, "n1", boot="second")
    assert kinds(machine) == ["mount-missing"]
    says(machine, "waiting", of_target="/srv/db is not empty")
    assert problems(machine.state, Flapping()) == [
        "volume v is claimed but not mounted on node n1 (up) at /srv/db: /srv/db is not empty"
    ]
    assert figures(machine, Flapping())["host_mounts_missing"] == 1


def test_a_mount_that_has_just_begun_is_no_problem_unless_it_fails() -> None:
    machine = fleet(attaches=False)
    take(machine, "a1")
    taken = machine.state.volume("default", "v").write_claims["a1"].taken_at

    def count(seconds):
        return len(list(of_registry(machine.state, taken + seconds * 10**9)))

    assert [count(seconds) for seconds in (-3600, -1, 1, troubles.MOUNT_SECONDS)] == [1, 0, 0, 1]
    says(machine, "waiting", error="no such disk")
    assert count(1) == 1


def test_a_node_that_is_down_with_volumes_is_a_problem_until_it_is_fenced() -> None:
    machine = mounted()
    says(machine, error="an outdated report")
    machine.done(SetNodeStatus("n1", "down"))
    assert kinds(machine) == ["node-down"]
    assert problems(machine.state, Flapping()) == ["node n1 is down and keeps volume v"]
    assert fence_helps(machine.state, "n1")
    assert figures(machine, Flapping())["host_down_with_volumes"] == 1
    machine.done(FenceNode("n1", True))
    assert figures(machine, Flapping())["host_down_with_volumes"] == 0


def test_a_node_that_is_down_without_volumes_is_a_problem_after_a_minute() -> None:
    machine = mounted()
    machine.done(SetNodeStatus("n2", "down"))
    found = [[one.id for one in of_registry(machine.state, machine.clock + later * 10**9)] for later in (50, 70)]
    assert found == [[], ["node-silent/n2"]]


@pytest.mark.parametrize("put", [put_node, put_managed_node])
@pytest.mark.parametrize(("count", "down", "named"), [(3, 1, 0), (3, 2, 2), (5, 2, 0), (4, 2, 2), (18, 18, 18)])
def test_each_node_is_named_at_once_if_half_of_a_plugins_nodes_are_down(put, count, down, named) -> None:
    machine = Machine()
    for number in range(count):
        machine.done(put(node(f"n{number}", node_plugins={"p": fingerprint()})))
    for number in range(down):
        machine.done(SetNodeStatus(f"n{number}", "down"))
    causes = causes_of(machine.state, list(of_registry(machine.state, machine.clock)))
    assert {cause.text for cause in causes} == {f"host n{number} is down" for number in range(named)}


def test_the_removal_of_a_schedulers_dead_nodes_is_their_cure() -> None:
    machine = Machine()
    for id in ("a", "b", "c"):
        machine.done(put_node(node(id, node_plugins={"p": fingerprint()})))
    machine.done(SetNodeStatus("a", "down"))
    machine.done(SetNodeStatus("b", "down"))
    first, _ = as_facts(machine.state, list(of_registry(machine.state, machine.clock)))
    assert first.text == "node a has stopped sending heartbeats, and 2 of the 3 nodes of plugin p are down"
    assert first.cure.endswith("`volstore node remove -- a`.")
    machine.done(DeleteNode("a"))
    assert list(of_registry(machine.state, machine.clock)) == []


def test_a_node_without_an_agent_is_not_to_be_fenced() -> None:
    machine = fleet(attaches=False)
    machine.done(put_node(node("n3", name="web-3", node_plugins={"p": fingerprint()})))
    machine.done(PutAllocationsAnywhere((allocation("a3", node_id="n3"),)))
    assert take(machine, "a3")[0] == 200
    machine.done(SetNodeStatus("n3", "down"))
    assert kinds(machine) == ["node-down"]
    (text,) = problems(machine.state, Flapping())
    assert text.startswith("node web-3 is down and keeps volume v")
    assert text.endswith("volstore volume detach")


@pytest.mark.parametrize(
    ("plugins", "why"),
    [
        ({"node_plugins": {"p": fingerprint(healthy=False)}}, "it is healthy on 0 of 1 node;"),
        ({"node_plugins": {"p": fingerprint()}, "controller_plugins": {"p": controller(healthy=False)}}, "0 of 1 cont"),
        ({}, "no node runs it"),
    ],
)
def test_a_plugin_without_a_healthy_instance_is_a_problem(plugins, why) -> None:
    machine = Machine()
    machine.done(put_node(node("n1", node_plugins={"p": fingerprint()})))
    machine.register(volume("v"))
    assert kinds(machine) == []
    machine.done(put_node(node("n1", **plugins)) if plugins else DeleteNode("n1"))
    assert kinds(machine) == ["plugin-unhealthy"]
    assert why in problems(machine.state, Flapping())[0]
    assert figures(machine, Flapping())["plugins_unhealthy"] == 1


def test_many_problems_of_one_kind_hide_no_other() -> None:
    machine = mounted()
    says(machine, error="dead")
    broken = {f"q{number}": fingerprint(healthy=False) for number in range(MOST_SHOWN + 5)}
    machine.done(put_node(node("n3", node_plugins=broken)))
    assert [one.kind for one in details(machine.state, Flapping())].count("mount-broken") == 1
    assert figures(machine, Flapping())["plugins_unhealthy"] == MOST_SHOWN + 5
