"""The sweep frees abandoned claims, a bounded number at a time, and none whose allocation may still run."""

import pytest

from tests.registry.core.machine import (
    SECOND,
    Machine,
    allocation,
    claim_volume,
    node,
    put_managed_node,
    put_node,
    volume,
)
from tests.registry.server.leader.sweep import abandoned
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import (
    ClaimKey,
    ClaimVolume,
    DetachVolume,
    SweepClaims,
    SweepClaimsOfGoneAllocations,
)
from volstore.registry.core.claims.rows import READ
from volstore.registry.core.commands import Command
from volstore.registry.core.host_volumes.commands import DeleteHostVolume, PutHostVolume, ReportHostVolume
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.nodes.commands import EndDrain, ReportNode, SetNodeStatus, SweepNode, UpdateDrain
from volstore.registry.core.nodes.rows import Drain, reported
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.logtime import MAX_STEP
from volstore.registry.server.leader import duties

DAY = 86_400.0


def claimed(*volumes: str, on: str = "n1", level: int = LEVEL) -> Machine:
    """Volumes, all read by allocation a1 on `on`; plugin p is on n2, which stays."""
    machine = Machine(level).measured()
    machine.report("n2")
    machine.register(*(volume(id, access_mode="multi-node-reader-only") for id in volumes))
    machine.done(PutAllocationsAnywhere((allocation("a1", node_id=on),)))
    for id in volumes:
        machine.done(claim_volume("default", id, "a1", READ))
    return machine


def found(machine: Machine, *, later: float = 0.0, most: int = 100) -> list[Command]:
    """The commands of a sweep `later` seconds of log time from now."""
    machine.pass_(later)
    return abandoned(machine.state, DAY, most)


def end(machine: Machine, how: str) -> None:
    command = (
        DeleteAllocation("a1") if how == "vanished" else PutAllocationsAnywhere((allocation("a1", client_status=how),))
    )
    machine.done(command)


@pytest.mark.parametrize(("how", "level"), [("lost", 14), ("vanished", 15)])
def test_claims_of_ended_allocations_on_unknown_nodes_are_freed(how: str, level: int) -> None:
    machine = claimed("v", "w", level=level)
    end(machine, how)
    (command,) = found(machine)
    assert command == SweepClaims((ClaimKey("default", "v", "a1", "n1"), ClaimKey("default", "w", "a1", "n1")))
    machine.done(command)
    assert not any(machine.volume(id).in_use for id in ("v", "w"))
    assert found(machine) == []


def test_claims_of_deleted_allocations_are_freed_though_their_node_is_there() -> None:
    machine = claimed("v", "w")
    machine.report("n1")
    assert found(machine) == []
    end(machine, "vanished")
    (command,) = found(machine)
    assert command == SweepClaimsOfGoneAllocations(
        (ClaimKey("default", "v", "a1", "n1"), ClaimKey("default", "w", "a1", "n1"))
    )
    machine.done(command)
    assert not any(machine.volume(id).in_use for id in ("v", "w"))
    assert found(machine) == []


def test_a_volume_that_its_node_is_unmounting_is_not_freed_again_and_again() -> None:
    machine = claimed("v")
    machine.done(put_managed_node(node("n1")))
    machine.done(PutAllocationsAnywhere((allocation("a2"),)))
    machine.done(ClaimVolume("default", "v", "a2", READ))
    machine.done(DeleteAllocation("a2"))
    (command,) = found(machine)
    machine.done(command)
    assert machine.volume("v").past_claims
    assert found(machine) == []


def test_an_allocation_that_runs_as_far_as_is_known_keeps_its_claims_though_its_node_has_not_reported() -> None:
    assert found(claimed("v")) == []


def test_an_allocation_that_is_lost_on_a_node_that_is_known_keeps_its_claims() -> None:
    machine = claimed("v", on="n2")
    machine.done(PutAllocationsAnywhere((allocation("a1", node_id="n2", client_status="lost"),)))
    machine.done(SetNodeStatus("n2", "down"))
    assert found(machine) == []


@pytest.mark.parametrize(
    "meanwhile",
    [
        PutAllocationsAnywhere((allocation("a1"),)),
        put_node(node("n1")),
    ],
)
def test_a_node_that_came_back_before_the_command_is_applied_keeps_its_claims(meanwhile: Command) -> None:
    machine = claimed("v")
    end(machine, "vanished")
    (command,) = found(machine)
    machine.done(meanwhile)
    before = machine.volume("v")
    machine.done(command)
    assert machine.volume("v") is before


def test_a_sweep_frees_no_other_claims() -> None:
    machine = claimed("v")
    end(machine, "vanished")
    before = machine.volume("v")
    for key in (
        ClaimKey("default", "v", "a1", "n2"),
        ClaimKey("default", "v", "a1", "n9"),
        ClaimKey("default", "v", "a2", "n1"),
        ClaimKey("default", "none", "a1", "n1"),
        ClaimKey("other", "v", "a1", "n1"),
    ):
        machine.done(SweepClaims((key,)))
    assert machine.volume("v") is before


def test_a_node_that_is_down_for_longer_than_the_threshold_leaves_with_its_claims_and_instances() -> None:
    machine = claimed("v", level=14)
    machine.report("n1")
    machine.done(SetNodeStatus("n1", "down"))
    end(machine, "lost")
    assert found(machine, later=DAY) == []
    (command,) = found(machine, later=MAX_STEP / SECOND)
    assert command == SweepNode("n1", machine.node("n1").modify_index, round(DAY * SECOND))
    machine.done(command)
    assert machine.state.node("n1") is None
    assert machine.plugin("p").nodes_expected == 1
    assert not machine.volume("v").in_use


def test_a_node_that_was_heard_meanwhile_stays() -> None:
    machine = claimed("v", level=14)
    machine.report("n1", status="down")
    end(machine, "lost")
    (command,) = found(machine, later=DAY + 60)
    machine.done(SetNodeStatus("n1", "ready"))
    outcome = machine.do(command)
    assert (outcome.status, outcome.text.split(":")[0]) == (409, "node n1 has changed meanwhile")
    assert machine.volume("v").in_use
    assert found(machine, later=DAY) == []


def test_commands_are_bounded_and_what_is_left_comes_next_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duties, "CLAIMS_AT_ONCE", 2)
    machine = claimed(*(f"v{number}" for number in range(7)))
    end(machine, "vanished")
    sizes = []
    while commands := found(machine, most=2):
        for command in commands:
            assert isinstance(command, SweepClaims)
            sizes.append(len(command.claims))
            machine.done(command)
    assert sizes == [2, 2, 2, 1]


def test_a_node_whose_allocation_has_not_ended_stays_with_its_claims_however_long_it_is_down() -> None:
    machine = claimed("v")
    machine.report("n1", status="down")
    assert found(machine, later=10 * DAY) == []
    forged = SweepNode("n1", machine.node("n1").modify_index, round(DAY * SECOND))
    outcome = machine.do(forged)
    assert (outcome.status, outcome.text) == (409, "node n1 holds a volume for allocation a1, which has not ended")
    assert machine.volume("v").in_use
    end(machine, "complete")
    machine.done(forged)
    assert not machine.volume("v").in_use


@pytest.mark.parametrize("is_registered", [True, False])
def test_no_sweep_frees_the_claim_of_a_lost_allocation(is_registered: bool) -> None:
    machine = claimed("v")
    if is_registered:
        machine.report("n1", status="down")
    end(machine, "lost")
    assert found(machine, later=10 * DAY) == []
    key = ClaimKey("default", "v", "a1", "n1")
    for forged in (SweepNode("n1", 0, 0), SweepClaims((key,)), SweepClaimsOfGoneAllocations((key,))):
        machine.do(forged)
    assert machine.volume("v").in_use
    machine.done(DetachVolume("default", "v", "n1"))
    assert not machine.volume("v").in_use
    assert [type(command) for command in found(machine)] == [SweepNode] * is_registered


def test_an_allocation_that_starts_while_its_node_is_swept_keeps_the_node() -> None:
    machine = claimed("v", level=14)
    machine.report("n1", status="down")
    end(machine, "lost")
    (command,) = found(machine, later=DAY + 60)
    machine.done(PutAllocationsAnywhere((allocation("a1"),)))
    assert machine.do(command).status == 409
    assert machine.volume("v").in_use


def test_an_operator_may_have_nodes_swept_with_what_runs_on_them() -> None:
    machine = claimed("v")
    machine.report("n1", status="down")
    machine.pass_(DAY + 60)
    (command,) = abandoned(machine.state, DAY, 100, running=True)
    machine.done(command)
    assert not machine.volume("v").in_use


@pytest.mark.parametrize("years", [10, -10])
def test_no_proposers_clock_makes_a_node_be_swept(years: int) -> None:
    machine = claimed("v", level=14)
    machine.report("n1", status="down")
    end(machine, "lost")
    machine.do(put_node(node("n3")), time=machine.clock + round(years * 365 * DAY * SECOND))
    assert found(machine, later=DAY - 1) == []


def test_nothing_is_swept_by_the_clock_before_time_is_measured() -> None:
    machine = Machine()
    machine.report("n1", status="down")
    machine.do(put_node(node("n2")), time=machine.clock + round(100 * DAY * SECOND))
    assert abandoned(machine.state, DAY, 100) == []


def test_work_that_nobody_waits_for_any_more_ends() -> None:
    """A drain whose node has no claims, and a host volume that its node couldn't make."""
    machine = Machine()
    machine.done(ReportNode(reported(node("n1")), manages=True))
    machine.done(UpdateDrain("n1", Drain()))
    for id in ("11111111-0000-4000-8000-000000000000", "22222222-0000-4000-8000-000000000000"):
        machine.done(PutHostVolume(HostVolume(id=id, name=id[:4], node_id="n1")))
    machine.done(ReportHostVolume("n1", id, error="disk is full"))
    found = abandoned(machine.state, 86_400, 60)
    assert [type(command) for command in found] == [EndDrain, DeleteHostVolume]
    for command in found:
        machine.done(command)
    assert [volume.name for volume in machine.state.host_volumes.volumes] == ["1111"]
    assert abandoned(machine.state, 86_400, 60) == []
