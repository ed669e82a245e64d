"""Restores and recoveries under the retired commands."""

from hashlib import sha256

from msgspec.structs import replace

from tests.registry.core.legacy.machine import Machine
from tests.registry.core.machine import allocation, fingerprint, node, volume
from volstore.registry.core.attachments.rows import TargetState, UnexpectedMount, VolumeState
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.legacy.commands import (
    ClaimVolumeV3,
    FenceNodeV1,
    PutAllocationsV1,
    PutManagedNode,
    PutNode,
    RegisterVolumesV2,
    ReplaceState,
    ReportAttachmentsV1,
)
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.restores.commands import BeginRestore, RestorePiece
from volstore.registry.core.volumes.rows import Capability, Volume
from volstore.registry.health.restores.waits import set_up_waits

MANAGED, PLAIN = ("m1", "m2"), ("n1", "n2")
WRITER = Capability("single-node-writer", "file-system")
SHARED = Capability("multi-node-multi-writer", "file-system")


def disk(id: str, *capabilities: Capability, **changes: object) -> Volume:
    """One of the registered volumes that are the disk "ext"."""
    plain = volume(id, external_id="ext", access_mode="", attachment_mode="", requested_capabilities=capabilities)
    return replace(plain, **changes)


def fleet(*volumes: Volume) -> Machine:
    """Nodes m1 and m2 with agents, n1 and n2 without. Allocation web-NODE and db-NODE on each."""
    machine = Machine().measured()
    for id in MANAGED:
        machine.done(PutManagedNode(node(id, node_plugins={"p": fingerprint(node_info=NodeInfo(id=id))})))
    for id in PLAIN:
        machine.done(PutNode(node(id)))
    machine.state.put_namespace(Namespace(name="other", create_index=1, modify_index=1))
    machine.done(RegisterVolumesV2(volumes))
    for job in ("web", "db"):
        for id in (*MANAGED, *PLAIN):
            machine.done(PutAllocationsV1((allocation(f"{job}-{id}", node_id=id, job_id=job),)))
    return machine


def use(machine: Machine, id: str, by: str, mode: int = WRITE, access: str = "", path: str = "") -> str:
    """The refusal's words, "" for a claim that was taken."""
    outcome = machine.do(ClaimVolumeV3("default", id, by, mode, path=path, access_mode=access))
    assert outcome.status in (200, 400, 409), outcome
    return outcome.text


def release(machine: Machine, id: str, by: str) -> None:
    machine.done(ReleaseClaim("default", id, by, 3))


def report(machine: Machine, node_id: str, *targets: str, staged: bool = False) -> None:
    told = tuple(TargetState(target, "published") for target in targets)
    volumes = (VolumeState("p", "ext", staged, told),) if told or staged else ()
    machine.done(ReportAttachmentsV1(node_id, "boot", machine.state.index, volumes))


def restored(machine: Machine, backup: bytes) -> None:
    """Put a backup on."""
    machine.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    machine.done(RestorePiece("r", 1, backup))
    machine.done(ReplaceState("r"))


def test_after_a_backup_was_restored_hosts_say_first_what_they_have() -> None:
    machine = fleet(disk("v", WRITER), disk("files", SHARED, external_id="other"))
    backup = b"".join(machine.fsm.capture().chunks())
    assert use(machine, "v", "web-m1") == ""
    restored(machine, backup)
    assert "node m1 hasn't said yet what it has" in use(machine, "v", "web-m2")
    assert use(machine, "files", "web-m2") == ""  # anybody may write it
    same = machine.restored()
    assert "node m1 hasn't said yet what it has" in use(same, "v", "web-n1")
    told = (UnexpectedMount("/x", "p", "ext", "web-m1"),)
    for one in (machine, same):
        one.done(ReportAttachmentsV1("m2", "boot", one.state.index))
        one.done(ReportAttachmentsV1("m1", "boot", one.state.index, (), told))
        assert "node m1 has it, though" in use(one, "v", "web-m2")
        assert use(one, "v", "web-m1") == ""
        release(one, "v", "web-m1")
        report(one, "m1")
        assert use(one, "v", "web-m2") == ""


def test_hosts_stay_fenced_as_they_are_whatever_a_backup_says() -> None:
    """Otherwise one that has volumes again would pass for off, and its disks would go to others."""
    machine = fleet(disk("v", WRITER))
    nothing = b"".join(machine.fsm.capture().chunks())
    assert use(machine, "v", "web-m1") == ""
    before = b"".join(machine.fsm.capture().chunks())
    machine.done(SetNodeStatus("m1", "down"))
    machine.done(FenceNodeV1("m1", True, "burnt"))
    during = b"".join(machine.fsm.capture().chunks())
    for backup in (before, nothing):
        restored(machine, backup)
        row = machine.state.attachments.host("m1")
        assert row is not None
        assert (row.fenced, row.reason, len(row.revoked)) == (True, "burnt", 1)
        assert not machine.volume("v").in_use
    assert "hasn't reported yet that ext is gone" in machine.do(FenceNodeV1("m1", False)).text
    report(machine, "m1")
    machine.done(FenceNodeV1("m1", False))
    machine.done(SetNodeStatus("m1", "ready"))
    restored(machine, during)
    row = machine.state.attachments.host("m1")
    assert row is not None
    assert not row.fenced
    assert row.revoked == ()
    assert "node m1 hasn't said yet what it has" in use(machine, "v", "web-m2")
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_a_volume_that_a_backup_lists_is_set_up_once_no_other_host_has_it() -> None:
    machine = fleet(disk("v", WRITER))
    assert use(machine, "v", "web-m1") == ""
    backup = b"".join(machine.fsm.capture().chunks())
    release(machine, "v", "web-m1")
    report(machine, "m1")
    assert use(machine, "v", "web-m2") == ""
    restored(machine, backup)
    row = machine.state.attachments.get(("p", "ext", "m1"))
    assert row is not None
    assert "node m2 hasn't said yet" in set_up_waits(machine.state, row)
    there = (VolumeState("p", "ext", True, (TargetState("web-m2", "published"),)),)
    machine.done(ReportAttachmentsV1("m2", "boot", machine.state.index, there))
    assert "node m2 has it: release this claim" in set_up_waits(machine.state, row)
    report(machine, "m2")
    assert set_up_waits(machine.state, row) == ""
