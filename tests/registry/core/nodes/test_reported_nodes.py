"""Nodes as level 3 reports them, beside rows of earlier levels."""

from msgspec.structs import replace

from tests.registry.core.machine import Machine, controller, fingerprint, node, put_node
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import ControllerFlags, NodeInfo, ReportedNode, SeenVolume, full, reported


def wide(id: str = "n1") -> ReportedNode:
    """A node that says something in every field that earlier levels lack."""
    seen = replace(full(controller()), controller_info=ControllerFlags(supports_clone=True))
    return replace(
        reported(node(id, node_plugins={"p": fingerprint(node_info=NodeInfo(id="at-home"))})),
        controller_plugins={"p": seen},
        node_pool="gpu",
        attributes={"os.name": "debian"},
        host_volumes={"data": SeenVolume(path="/srv/data", id="x")},
        details={"Drivers": {"exec": {"Healthy": True}}},
        gc_volumes=True,
    )


def test_a_report_survives_a_snapshot_beside_nodes_of_earlier_levels() -> None:
    machine = Machine()
    machine.done(put_node(node("old")))
    machine.done(ReportNode(wide()))
    restored = machine.restored()
    assert restored.fsm.digest() == machine.fsm.digest()
    for id in ("old", "n1"):
        assert restored.state.node(id) == machine.state.node(id)
        assert type(restored.state.node(id)) is type(machine.state.node(id))
    kept = restored.state.node("n1")
    assert isinstance(kept, ReportedNode)
    assert kept.controller_plugins["p"].controller_info == ControllerFlags(supports_clone=True)


def test_a_report_does_not_unsay_what_operators_said() -> None:
    machine = Machine()
    machine.done(ReportNode(wide()))
    row = reported(machine.node("n1"))
    machine.state.put_node(replace(row, ineligible=True))
    machine.done(ReportNode(wide()))
    assert reported(machine.node("n1")).ineligible
