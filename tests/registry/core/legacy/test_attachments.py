"""Attachments under the retired commands, where they differ from the current ones."""

from typing import Any

from tests.registry.core.legacy.machine import Machine
from tests.registry.core.machine import allocation, controller, fingerprint, node, volume
from volstore.registry.core.attachments.rows import (
    ATTACH,
    ATTACHED,
    ATTACHING,
    DETACH,
    DETACHING,
    LEAVING,
    Attachment,
    Operation,
    TargetState,
    VolumeState,
)
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.claims.rows import UNPUBLISHING, WRITE
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.legacy.commands import (
    ClaimVolumeV3,
    PutAllocationsV1,
    PutManagedNode,
    ReportAttachmentsV1,
    ReportOutcomeV2,
)
from volstore.registry.core.nodes.rows import NodeInfo


def managed(id: str, *, attaches: bool = True, **info: Any) -> PutManagedNode:
    seen = fingerprint(node_info=NodeInfo(id=f"storage-{id}", **info))
    controllers = {"p": controller()} if attaches else {}
    return PutManagedNode(node(id, node_plugins={"p": seen}, controller_plugins=controllers))


def fleet(mode: str = "single-node-writer", *, attaches: bool = True) -> Machine:
    """Volume v; nodes n1 and n2 with agents, and allocations a1 and a2 on them, b1 of job db on n1."""
    machine = Machine().measured()
    for id in ("n1", "n2"):
        machine.done(managed(id, attaches=attaches))
    machine.register(volume("v", access_mode=mode, secrets={"k": "s"}))
    machine.done(
        PutAllocationsV1(
            (allocation("a1"), allocation("a2", node_id="n2"), allocation("b1", job_id="db"), allocation("c1"))
        )
    )
    return machine


def take(machine: Machine, id: str, mode: int = WRITE, path: str = "") -> tuple[int, str]:
    outcome = machine.do(ClaimVolumeV3("default", "v", id, mode, "", path))
    return outcome.status, outcome.text


def release(machine: Machine, id: str) -> None:
    machine.done(ReleaseClaim("default", "v", id, 3))


def row(machine: Machine, node_id: str = "n1") -> Attachment | None:
    return machine.state.attachments.get(("p", "ext-v", node_id))


def the(machine: Machine, node_id: str = "n1") -> Attachment:
    found = row(machine, node_id)
    assert found is not None
    return found


def call(machine: Machine) -> Operation:
    (found,) = machine.state.attachments.calls
    return found


def end(machine: Machine, code: str = "OK", **context: str) -> tuple[int, str]:
    one = call(machine)
    outcome = machine.do(ReportOutcomeV2(one.id, one.attempt, code, "words", context))
    return outcome.status, outcome.text


def report(
    machine: Machine,
    node_id: str = "n1",
    *targets: str,
    staged: bool = False,
    boot: str = "boot",
    index: int | None = None,
) -> tuple[int, str]:
    told = tuple(TargetState(target, "published") for target in targets)
    volumes = (VolumeState("p", "ext-v", staged, told),) if targets or staged else ()
    work_index = machine.state.index if index is None else index
    outcome = machine.do(ReportAttachmentsV1(node_id, boot, work_index, volumes))
    return outcome.status, outcome.text


def test_a_claim_is_attached_first_and_ends_with_a_detach_that_the_node_allowed() -> None:
    machine = fleet()
    assert take(machine, "a1", path="/srv/v") == (200, "")
    assert (the(machine).state, call(machine).kind, call(machine).executor) == (ATTACHING, ATTACH, "n1")
    assert end(machine, device="/dev/x") == (200, "")
    assert (the(machine).state, the(machine).publish_context) == (ATTACHED, {"device": "/dev/x"})
    report(machine, "n1", "a1", staged=True)
    release(machine, "a1")
    assert the(machine).state == LEAVING
    assert machine.volume("v").past_claims["a1"].state == UNPUBLISHING
    assert not machine.volume("v").write_claims
    report(machine, "n1", "a1", staged=True)
    assert not list(machine.state.attachments.calls)
    report(machine, "n1", staged=True)
    assert the(machine).state == LEAVING  # still staged
    assert not machine.volume("v").in_use
    report(machine)
    assert (the(machine).state, call(machine).kind) == (DETACHING, DETACH)
    assert end(machine, "NOT_FOUND") == (200, "")
    assert row(machine) is None


def test_the_state_keeps_its_bytes_until_a_node_is_managed() -> None:
    machine = Machine()
    machine.done(AdvanceTime(0, 0, machine.clock))
    names = [table.name for table in machine.state._tables()]
    assert not {"hosts", "attachments", "operations"} & set(names)
    machine.done(managed("n1"))
    assert [table.name for table in machine.state._tables()][-3:] == ["hosts", "attachments", "operations"]
