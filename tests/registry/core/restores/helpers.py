"""Helpers that the tests of restores of the registry share."""

from hashlib import sha256

from tests.registry.core.machine import Machine
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments, ReportOutcome
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.outcomes import Outcome

MOUNT = UnexpectedMount("/x", "p", "ext-v", "a1")
FENCE, LIFT = FenceNode("n1", True, force=True), FenceNode("n1", False)


def backup_of(machine: Machine) -> bytes:
    return b"".join(machine.state.capture().chunks())


def stage(machine: Machine, data: bytes, id: str = "r", size: int = 400) -> None:
    machine.done(BeginRestore(id, len(data), sha256(data).digest()))
    for number, start in enumerate(range(0, len(data), size), 1):
        machine.done(RestorePiece(id, number, data[start : start + size]))


def restore(machine: Machine, data: bytes) -> Outcome:
    stage(machine, data)
    return machine.done(RestoreBackup("r"))


def tell(machine: Machine, node_id: str, *mounts: UnexpectedMount) -> None:
    machine.done(ReportAttachments(node_id, "boot", machine.state.index, (), mounts))


def answer(machine: Machine, code: str) -> tuple[str, str, str]:
    """End the only call. Returns its kind, its node and its executor."""
    (call,) = machine.state.attachments.calls
    machine.done(ReportOutcome(call.id, call.attempt, code))
    return call.kind, call.node_id, call.executor
