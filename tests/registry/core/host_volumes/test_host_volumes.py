"""Host volumes: made on a node, ready by its word, used by allocations, removed by its agent."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.registry.core.machine import Machine, allocation, node, put_managed_node
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.host_volumes.commands import (
    DeleteGroupClaim,
    DeleteHostVolume,
    PutHostVolume,
    ReportHostVolume,
)
from volstore.registry.core.host_volumes.rows import PENDING, READY, UNAVAILABLE, HostVolume
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode, PutNodePool, ReportNode, SetNodeStatus
from volstore.registry.core.nodes.rows import NodePool, SeenVolume, reported
from volstore.registry.core.volumes.rows import Capability

ID, OTHER = "11111111-0000-4000-8000-000000000000", "22222222-0000-4000-8000-000000000000"


def host_volume(id: str = ID, **changes: Any) -> HostVolume:
    return replace(HostVolume(id=id, name="data", node_id="n1", node_pool=""), **changes)


def report(machine: Machine, id: str | None = None, *, manages: bool = False, **changes: Any) -> None:
    """Node n1 reports itself, with this volume under the name "data", or none."""
    seen = {} if id is None else {"data": SeenVolume(path="/srv/data", id=id)}
    machine.done(ReportNode(replace(reported(node("n1")), host_volumes=seen, **changes), manages))


def row(machine: Machine, id: str = ID) -> HostVolume:
    found = machine.state.host_volumes.get(id)
    assert found is not None
    return found


@pytest.fixture
def machine() -> Machine:
    machine = Machine()
    report(machine)
    return machine


def test_a_volume_is_ready_while_its_node_reports_it(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    made = row(machine)
    assert (made.state, made.node_pool, made.capabilities) == (
        PENDING,
        "default",
        (Capability("single-node-writer", "file-system"),),
    )
    report(machine, OTHER)
    assert row(machine).state == PENDING
    report(machine, ID, node_pool="gpu")
    assert (row(machine).state, row(machine).path, row(machine).node_pool) == (READY, "/srv/data", "gpu")
    report(machine)
    assert row(machine).state == UNAVAILABLE
    report(machine, ID)
    assert row(machine).state == READY
    restored = machine.restored()
    assert (restored.fsm.digest(), row(restored)) == (machine.fsm.digest(), row(machine))


def test_an_agent_makes_a_volume_and_then_removes_it() -> None:
    machine = Machine()
    report(machine, manages=True)
    machine.done(PutHostVolume(host_volume()))
    assert row(machine).todo
    machine.done(ReportHostVolume("n1", ID, "/srv/data", 5000))
    assert (row(machine).state, row(machine).todo, row(machine).capacity) == (PENDING, False, 5000)
    report(machine, ID, manages=True)
    assert row(machine).state == READY
    machine.done(PutHostVolume(host_volume(capacity_min=6000), update=True))
    report(machine, ID, manages=True)
    assert (row(machine).state, row(machine).todo) == (PENDING, True)  # it isn't fitted to that yet
    machine.done(ReportHostVolume("n1", ID, "/srv/data", 6000))
    assert (row(machine).state, row(machine).capacity) == (READY, 6000)
    machine.done(DeleteHostVolume(ID))
    assert row(machine).leaving
    machine.done(ReportHostVolume("n1", ID, error="busy"))
    assert row(machine).error == "busy"
    machine.done(ReportHostVolume("n1", ID, removed=True))
    assert machine.state.host_volumes.get(ID) is None
    assert machine.do(ReportHostVolume("n1", ID, removed=True)).status == 404


def test_a_node_speaks_for_its_own_volumes_alone(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    machine.done(put_managed_node(node("n2")))
    assert machine.do(ReportHostVolume("n2", ID, "/elsewhere", 1)).status == 404


def test_a_registered_volume_is_forgotten_and_left_alone() -> None:
    machine = Machine()
    report(machine, manages=True)
    machine.done(PutHostVolume(host_volume(registered=True, path="/srv/mine")))
    assert not row(machine).todo
    machine.done(DeleteHostVolume(ID))
    assert machine.state.host_volumes.get(ID) is None


def test_a_volume_in_use_is_neither_changed_nor_removed(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    user = allocation("a1", stub={"HostVolumeIDs": [ID]})
    machine.done(PutAllocations((user,)))
    for command in (PutHostVolume(host_volume(), update=True), DeleteHostVolume(ID), DeleteHostVolume(ID, force=True)):
        outcome = machine.do(command)
        assert (outcome.status, "a1" in outcome.text) == (409, True), outcome
    assert machine.restored().do(DeleteHostVolume(ID)).status == 409
    machine.done(PutAllocations((replace(user, client_status="complete"),)))
    machine.done(DeleteHostVolume(ID))


def test_a_node_that_is_down_keeps_its_volumes_unless_forced(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    machine.done(SetNodeStatus("n1", "down"))
    outcome = machine.do(DeleteHostVolume(ID))
    assert (outcome.status, "without force=true" in outcome.text) == (409, True)
    machine.done(DeleteHostVolume(ID, force=True))


@pytest.mark.parametrize("gc", [True, False])
def test_a_nodes_volumes_go_with_it_only_if_it_said_so(machine: Machine, gc: bool) -> None:
    machine.done(PutHostVolume(host_volume()))
    report(machine, ID, gc_volumes=gc)
    machine.done(DeleteNode("n1"))
    left = machine.state.host_volumes.get(ID)
    assert (left is None) if gc else (left is not None and left.state == UNAVAILABLE)


def test_a_group_keeps_to_the_sticky_volume_of_its_first_allocation(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    request = {"Type": "host", "Source": "data", "Sticky": True}
    job = {"TaskGroups": [{"Name": "g", "Volumes": {"v": request}}, {"Name": "other", "Volumes": None}]}
    stub = {"HostVolumeIDs": [ID], "TaskGroup": "g", "Job": job}
    machine.done(PutAllocations((allocation("a1", stub=stub),)))
    machine.done(PutAllocations((allocation("a2", stub=stub), allocation("a3", stub={**stub, "TaskGroup": "other"}))))
    (claim,) = machine.state.host_volumes.claims
    assert (claim.group, claim.allocation_id, claim.volume_id) == ("g", "a1", ID)
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    machine.done(DeleteGroupClaim(claim.id))
    assert machine.do(DeleteGroupClaim(claim.id)).text == "task group volume claim does not exist"


@pytest.mark.parametrize(
    ("volume", "text"),
    [
        (host_volume("x"), 'invalid ID "x"'),
        (host_volume(name=""), "missing name"),
        (host_volume(name="../x"), "invalid name"),
        (host_volume(name=".."), "invalid name"),
        (host_volume(capacity_min=5, capacity_max=4), "capacity_max (4) must be larger than capacity_min (5)"),
        (host_volume(capacity_min=-1), "at least 0"),
        (host_volume(capabilities=(Capability("multi-node-multi-writer", "file-system"),)), "invalid access mode"),
        (host_volume(capabilities=(Capability("single-node-writer", "x"),)), "invalid attachment mode"),
        (host_volume(registered=True, path="srv"), "must be absolute"),
        (host_volume(namespace="nope"), "no such namespace"),
        (host_volume(node_id="nope"), "no such node nope"),
        (host_volume(node_pool="gpu"), "is not in pool"),
    ],
)
def test_an_invalid_host_volume_is_refused(machine: Machine, volume: HostVolume, text: str) -> None:
    outcome = machine.do(PutHostVolume(volume))
    assert outcome.status in (400, 404, 409)
    assert text in outcome.text
    assert not machine.state.host_volumes.volumes.rows


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"node_id": "n2"}, "node ID cannot be updated"),
        ({"node_pool": "gpu"}, "node pool cannot be updated"),
        ({"name": "other"}, "name cannot be updated"),
        ({"plugin_id": "other"}, "plugin ID cannot be updated"),
        ({"capacity_max": 10}, "cannot be less than existing provisioned capacity (50)"),
        ({"namespace": "other"}, "volume does not exist"),
    ],
)
def test_a_field_that_makes_a_volume_cannot_be_updated(changes: dict[str, Any], text: str) -> None:
    machine = Machine()
    report(machine, manages=True)
    machine.done(PutHostVolume(host_volume()))
    machine.done(ReportHostVolume("n1", ID, "/srv/data", 50))
    machine.state.put_namespace(replace(machine.state.namespaces()[0], name="other"))
    before = row(machine)
    outcome = machine.do(PutHostVolume(host_volume(**changes), update=True))
    assert (outcome.status in (404, 409), text in outcome.text) == (True, True), outcome
    assert row(machine) == before


def test_nobody_fills_the_state_with_volumes_or_pools(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("volstore.registry.core.host_volumes.commands.MOST_ON_NODE", 1)
    monkeypatch.setattr("volstore.registry.core.nodes.commands.MOST_POOLS", 1)
    machine.done(PutHostVolume(host_volume()))
    assert "takes no more" in machine.do(PutHostVolume(host_volume(OTHER, name="other"))).text
    report(machine, node_pool="first")
    report(machine, node_pool="first")
    outcome = machine.do(ReportNode(replace(reported(node("n1")), node_pool="second")))
    assert (outcome.status, "would be one more" in outcome.text) == (409, True)
    assert machine.do(PutNodePool(NodePool(name="third"))).status == 409


def test_a_node_has_one_volume_of_a_name(machine: Machine) -> None:
    machine.done(PutHostVolume(host_volume()))
    outcome = machine.do(PutHostVolume(host_volume(OTHER)))
    assert (outcome.status, ID in outcome.text) == (409, True)


def test_an_allocation_of_another_namespace_keeps_no_volume_by_naming_it(machine: Machine) -> None:
    machine.done(PutNamespace("other"))
    machine.done(PutHostVolume(host_volume()))
    names = {"stub": {"HostVolumeIDs": [ID]}}
    machine.done(PutAllocations((allocation("a1", **names), allocation("b1", namespace="other", **names))))
    assert machine.do(DeleteHostVolume(ID)).text.endswith("in use by allocations: [a1]")
    machine.done(PutAllocations((allocation("a1", client_status="complete", **names),)))
    machine.done(DeleteHostVolume(ID))
