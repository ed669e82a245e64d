"""Builds states in which several registered volumes are one disk."""

from hashlib import sha256

from msgspec.structs import replace

from tests.registry.core.machine import (
    Machine,
    allocation,
    fingerprint,
    fsm_at,
    node,
    put_managed_node,
    put_node,
    volume,
)
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Capability, Volume

MANAGED, PLAIN = ("m1", "m2"), ("n1", "n2")
READERS = Capability("multi-node-reader-only", "file-system")
WRITER = Capability("single-node-writer", "file-system")
ONE_WRITER = Capability("multi-node-single-writer", "file-system")
SHARED = Capability("multi-node-multi-writer", "file-system")


def disk(id: str, *capabilities: Capability, **changes: object) -> Volume:
    """One of the registered volumes that are the disk "ext"."""
    plain = volume(id, external_id="ext", access_mode="", attachment_mode="", requested_capabilities=capabilities)
    return replace(plain, **changes)


def fleet(*volumes: Volume, level: int = LEVEL) -> Machine:
    """Nodes m1 and m2 with agents, n1 and n2 without. Allocation web-NODE and db-NODE on each."""
    machine = Machine(level).measured()
    for id in MANAGED:
        machine.done(put_managed_node(node(id, node_plugins={"p": fingerprint(node_info=NodeInfo(id=id))})))
    for id in PLAIN:
        machine.done(put_node(node(id)))
    machine.state.put_namespace(Namespace(name="other", create_index=1, modify_index=1))
    machine.done(RegisterVolumes(volumes))
    for job in ("web", "db"):
        for id in (*MANAGED, *PLAIN):
            machine.done(PutAllocationsAnywhere((allocation(f"{job}-{id}", node_id=id, job_id=job),)))
    return machine


def use(machine: Machine, id: str, by: str, mode: int = WRITE, access: str = "", path: str = "") -> str:
    """The refusal's words, "" for a claim that was taken."""
    outcome = machine.do(ClaimVolume("default", id, by, mode, path=path, access_mode=access))
    assert outcome.status in (200, 400, 409), outcome
    return outcome.text


def release(machine: Machine, id: str, by: str) -> None:
    machine.done(ReleaseClaim("default", id, by, 3))


def report(machine: Machine, node_id: str, *targets: str, staged: bool = False) -> None:
    told = tuple(TargetState(target, "published") for target in targets)
    volumes = (VolumeState("p", "ext", staged, told),) if told or staged else ()
    machine.done(ReportAttachments(node_id, "boot", machine.state.index, volumes))


def restored(machine: Machine, backup: bytes) -> None:
    """Lose the cluster, and restore the backup into a new one. So the registry forgets who has the volumes."""
    machine.fsm = fsm_at()
    machine.measured()
    machine.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    machine.done(RestorePiece("r", 1, backup))
    machine.done(RestoreBackup("r", foreign=True, hosts_checked=True))
