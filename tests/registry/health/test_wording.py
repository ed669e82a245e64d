"""The state machine's stored texts as people see them. Each starts from a real refusal, so that none is missed."""

import shlex

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import call, fleet, given_up, managed, release, take, the
from tests.registry.core.machine import drain_node, volume
from tests.registry.health.wording import claim, holding, shown
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import Topology
from volstore.registry.health.wording import fence_advice, for_people

ODD_IDS = ["n9", "-off", "--", "$(reboot)", "a'b", "x);"]


def add_namesake(machine):
    """With a second node called web-9, advice must name the first by its ID."""
    put = managed("twin", attaches=False)
    machine.done(replace(put, node=replace(put.node, name="web-9")))


@pytest.mark.parametrize("id", ODD_IDS)
@pytest.mark.parametrize("unmounting", [False, True])
def test_no_refusal_suggests_a_fence_for_a_node_that_is_up(id, unmounting) -> None:
    machine = holding(id)
    if unmounting:
        release(machine, "a9")
    for command in (claim("a2"), DeleteNode(id), DeregisterVolume("default", "v")):
        text = shown(machine, command)
        assert f"node web-9 ({id}, up)" in text
        assert "fence" not in text
        assert "for good" not in text


@pytest.mark.parametrize("id", ODD_IDS)
def test_the_fence_of_a_node_that_is_down_is_safe_to_paste(id) -> None:
    machine = holding(id)
    add_namesake(machine)
    machine.done(SetNodeStatus(id, "down"))
    text = shown(machine, DeleteNode(id))
    assert text.startswith(f"node web-9 ({id}, down) has volumes")
    assert text.endswith(f"if that host is off for good: volstore node fence -- {shlex.quote(id)}")


def test_a_fence_is_advised_by_name_only_while_the_name_means_no_other_node() -> None:
    machine = holding()
    machine.done(SetNodeStatus("n9", "down"))
    assert shown(machine, DeleteNode("n9")).endswith("volstore node fence -- web-9")
    add_namesake(machine)
    assert shown(machine, DeleteNode("n9")).endswith("volstore node fence -- n9")
    machine.done(DeleteNode("twin"))
    assert shown(machine, DeleteNode("n9")).endswith("volstore node fence -- web-9")
    machine.done(managed("web-9", attaches=False))
    assert fence_advice(machine.state, "n9").endswith("volstore node fence -- n9")


def test_a_fenced_node_is_not_fenced_again() -> None:
    machine = holding(attaches=True)
    machine.done(SetNodeStatus("n9", "down"))
    machine.done(FenceNode("n9", True))
    assert shown(machine, claim("a2")).endswith("and it is still being detached from node web-9 (n9, down)")


@pytest.mark.parametrize("id", ODD_IDS)
def test_the_ends_of_drains_and_fences_are_safe_to_paste(id) -> None:
    machine = holding(id)
    add_namesake(machine)
    machine.register(volume("w"))
    machine.done(drain_node(id, True))
    assert f"volstore node drain --off -- {shlex.quote(id)} ends that" in shown(machine, claim("a9", "w"))
    machine.done(FenceNode(id, True, force=True))
    assert f"volstore node fence --off -- {shlex.quote(id)} ends that" in shown(machine, claim("a9", "w"))


@pytest.mark.parametrize("id", ["w", "-help", "-namespace=other", "a'b)", "ü"])
def test_the_command_that_frees_a_volume_is_safe_to_paste(id) -> None:
    machine = fleet(attaches=False)
    machine.register(volume(id))
    machine.done(claim("a1", id))
    text = shown(machine, DeregisterVolume("default", id))
    assert f"free it with: volstore volume release -- {shlex.quote(id)} a1)" in text


def test_a_stored_error_offers_to_cancel_its_operation() -> None:
    machine = fleet()
    given_up(machine)
    assert for_people(machine.state, the(machine).error).endswith(f"volstore node cancel -- {call(machine).id}")


def test_both_topologies_are_given() -> None:
    machine = fleet()
    machine.done(managed("n1", accessible_topology=Topology({"zone": "a"})))
    machine.register(volume("w", topologies=(Topology({"zone": "b", "rack": "1"}), Topology({"zone": "c"}))))
    assert shown(machine, claim("a1", "w")) == (
        "unschedulable: volume w can't be reached from node n1 (up): the volume's topology is {rack=1, zone=b} or "
        "{zone=c}, and the node's is {zone=a}"
    )


def test_a_full_node_names_the_limit() -> None:
    machine = fleet()
    machine.done(managed("n1", max_volumes=1))
    machine.register(volume("w"))
    take(machine, "a1")
    assert "has reached the limit of plugin p, which allows 1 volumes there" in shown(machine, claim("a1", "w"))
