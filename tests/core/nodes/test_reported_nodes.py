"""Nodes as level 3 reports them, beside rows of earlier levels."""

from __future__ import annotations

from msgspec.structs import replace

from tests.core.machine import Machine, controller, fingerprint, node
from volstore.core.attach.commands import PutManagedNode
from volstore.core.command_levels import older_form
from volstore.core.commands import PutNode
from volstore.core.log_format import Stamped, decode, encode
from volstore.core.model import NodeInfo
from volstore.core.nodes.commands import ReportNode
from volstore.core.nodes.rows import ControllerFlags, ReportedNode, SeenVolume, full, reported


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
    machine.done(PutNode(node("old")))
    machine.done(ReportNode(wide()))
    restored = machine.restored()
    assert restored.fsm.digest() == machine.fsm.digest()
    for id in ("old", "n1"):
        assert restored.state.node(id) == machine.state.node(id)
        assert type(restored.state.node(id)) is type(machine.state.node(id))
    kept = restored.state.node("n1")
    assert isinstance(kept, ReportedNode)
    assert kept.controller_plugins["p"].controller_info == ControllerFlags(supports_clone=True)


def test_members_of_earlier_levels_are_told_what_they_know() -> None:
    """A build of level 1 gets no unknown fields: one would stop it."""
    for manages, kind in ((False, PutNode), (True, PutManagedNode)):
        older = older_form(ReportNode(wide(), manages))
        assert type(older) is kind
        encoded = encode(Stamped(1, older))
        assert encoded == encode(Stamped(1, kind(decode(encoded).command.node)))  # type: ignore[union-attr]
        told = decode(encoded).command.node  # type: ignore[union-attr]
        assert (told.id, told.node_plugins["p"].node_info) == ("n1", NodeInfo(id="at-home"))


def test_a_report_does_not_unsay_what_operators_said() -> None:
    machine = Machine()
    machine.done(ReportNode(wide()))
    row = reported(machine.node("n1"))
    machine.state.put_node(replace(row, ineligible=True))
    machine.done(ReportNode(wide()))
    assert reported(machine.node("n1")).ineligible
