"""Helpers that the tests of attachments share."""

from typing import Any

from tests.registry.core.machine import Machine, allocation, controller, fingerprint, node, put_managed_node, volume
from volstore.registry.core.attachments.commands import ReportAttachments, ReportOutcome
from volstore.registry.core.attachments.rows import Attachment, Operation, TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.store.levels import LEVEL


def managed(id: str, *, attaches: bool = True, **info: Any) -> ReportNode:
    seen = fingerprint(node_info=NodeInfo(id=f"storage-{id}", **info))
    controllers = {"p": controller()} if attaches else {}
    return put_managed_node(node(id, node_plugins={"p": seen}, controller_plugins=controllers))


def fleet(mode: str = "single-node-writer", *, attaches: bool = True, level: int = LEVEL) -> Machine:
    """Volume v; nodes n1 and n2 with agents, and allocations a1 and a2 on them, b1 of job db on n1."""
    machine = Machine(level).measured()
    for id in ("n1", "n2"):
        machine.done(managed(id, attaches=attaches))
    machine.register(volume("v", access_mode=mode, secrets={"k": "s"}))
    machine.done(
        PutAllocationsAnywhere(
            (allocation("a1"), allocation("a2", node_id="n2"), allocation("b1", job_id="db"), allocation("c1"))
        )
    )
    return machine


def take(machine: Machine, id: str, mode: int = WRITE, path: str = "") -> tuple[int, str]:
    outcome = machine.do(ClaimVolume("default", "v", id, mode, "", path))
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
    outcome = machine.do(ReportOutcome(one.id, one.attempt, code, "words", context))
    return outcome.status, outcome.text


def given_up(machine: Machine, *, unanswered: bool = True) -> None:
    """An attach to n1 fails, is given up meanwhile, and is undone once."""
    take(machine, "a1")
    release(machine, "a1")
    report(machine)
    one = call(machine)
    machine.done(ReportOutcome(one.id, one.attempt, "UNAVAILABLE", unanswered=unanswered))
    one = call(machine)
    machine.done(ReportOutcome(one.id, one.attempt, "OK"))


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
    outcome = machine.do(ReportAttachments(node_id, boot, work_index, volumes))
    return outcome.status, outcome.text
