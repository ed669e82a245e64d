"""Nodes that disagree about a plugin."""

import pytest

from tests.registry.core.machine import Machine, controller, fingerprint, node, volume
from volstore.registry.core.attachments.operations import attaches, executor_of
from volstore.registry.core.nodes.commands import DeleteNode, ReportNode
from volstore.registry.core.nodes.rows import ControllerInfo, Fingerprint, reported

IDLE = controller(controller_info=ControllerInfo())


def tell(
    machine: Machine, id: str, provider: str = "ebs", has: Fingerprint | None = None, trusted: bool = True
) -> None:
    """Report a node, also to a member that began from a snapshot."""
    seen = fingerprint(provider=provider, provider_version=f"{provider}-1")
    told = node(id, node_plugins={"p": seen}, controller_plugins={"p": has} if has else {})
    same = machine.restored()
    for member in (machine, same):
        member.done(ReportNode(reported(told), True, trusted))
    assert same.fsm.digest() == machine.fsm.digest()


def test_a_provider_changes_when_more_nodes_report_another_one() -> None:
    machine = Machine()
    tell(machine, "n1")
    machine.register(volume("v"))
    for _ in range(2):
        tell(machine, "n2", "other", controller(provider="other"))
    assert (machine.plugin("p").provider, machine.plugin("p").version) == ("ebs", "ebs-1")
    machine.register(volume("v"))
    tell(machine, "n3", "other")
    assert (machine.plugin("p").provider, machine.plugin("p").version) == ("other", "other-1")


@pytest.mark.parametrize("others", [["n2"], ["n2", "n3"]])
def test_a_wrong_provider_does_not_outlast_its_nodes(others: list[str]) -> None:
    machine = Machine()
    for id in others:
        tell(machine, f"wrong-{id}", "other")
        tell(machine, id)
    for id in others:
        machine.done(DeleteNode(f"wrong-{id}"))
    tell(machine, "n2")
    assert (machine.plugin("p").provider, machine.plugin("p").version) == ("ebs", "ebs-1")


@pytest.mark.parametrize(
    ("seen", "trusted", "why"),
    [
        (controller(provider="other"), True, 'the provider "ebs"'),
        (controller(healthy=False), False, "policy node-n2"),
        (controller(requires_controller_plugin=False), False, "policy node-n2"),
        (controller(controller_info=ControllerInfo(supports_read_only_attach=True)), False, "policy node-n2"),
    ],
)
def test_no_volume_waits_for_an_overruled_controller(seen: Fingerprint, trusted: bool, why: str) -> None:
    machine = Machine()
    tell(machine, "n1")
    tell(machine, "n2", has=seen, trusted=trusted)
    assert machine.plugin("p").schedulable
    assert not attaches(machine.state, "p")
    assert executor_of(machine.state, "p") is None
    assert why in dict(machine.state.controller_instances("p"))["n2"].health_description


@pytest.mark.parametrize("trusted", [True, False])
def test_a_controller_is_required_while_one_says_so(trusted: bool) -> None:
    machine = Machine()
    tell(machine, "n2")
    tell(machine, "n1", has=controller())
    tell(machine, "n2", has=IDLE, trusted=trusted)
    assert machine.plugin("p").controller_required
    tell(machine, "n1", has=IDLE)
    assert not machine.plugin("p").controller_required


def test_a_wrong_need_for_a_controller_does_not_outlast_its_node() -> None:
    machine = Machine()
    tell(machine, "n1", has=controller(healthy=False), trusted=False)
    tell(machine, "n2", has=IDLE, trusted=False)
    machine.done(DeleteNode("n1"))
    tell(machine, "n2", has=IDLE)
    assert not attaches(machine.state, "p")
