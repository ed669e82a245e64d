"""Policies, tokens and namespaces in the state machine: storage, refusals, and the right to write."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import pytest

from tests.core.acl.management import MANAGEMENT_ALONE
from tests.core.machine import SECOND, Machine, allocation, node, volume
from volstore.core.acl.commands import (
    EXPIRED_REMOVED_AT_ONCE,
    BootstrapAcl,
    DeleteAclPolicy,
    DeleteAclRole,
    DeleteAclToken,
    OfferSession,
    OpenSession,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutClusterKeys,
    PutJobPolicy,
)
from volstore.core.acl.methods import DeleteAuthMethod, DeleteBindingRule, LogIn, PutAuthMethod, PutBindingRule
from volstore.core.acl.policy import parse_policy
from volstore.core.acl.rows import Caller, JobAcl, MethodConfig
from volstore.core.acl.tables import POLICY, TOKEN
from volstore.core.attachments.commands import CancelOperation, FenceNode, ReportAttachments, ReportOutcome
from volstore.core.backups.commands import (
    AbandonRestore,
    BeginRestore,
    ConfirmNodes,
    NoteRecovery,
    RestoreBackup,
    RestorePiece,
)
from volstore.core.claims.allocation_commands import DeleteAllocation, PutAllocations, PutAllocationsAnywhere
from volstore.core.claims.commands import (
    ClaimVolume,
    DetachVolume,
    ReleaseClaim,
    SweepClaims,
    SweepClaimsOfGoneAllocations,
)
from volstore.core.classes.commands import DeleteClass, PutClass, PutGuardedClass, PutPausingClass
from volstore.core.classes.rows import GuardedClass, PausingClass, VolumeClass
from volstore.core.cluster_commands import AdoptLevel, AdvanceTime, NoteLeader
from volstore.core.codec import Stamped, encode
from volstore.core.commands import DECLARATIONS, Command, management_only
from volstore.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.core.failover.commands import (
    AssignCheckers,
    BeginFence,
    DeleteFenceDevice,
    PauseFailover,
    ReportCheck,
    ReportFence,
    ReviewFence,
    SetFailover,
)
from volstore.core.failover.device_commands import DistrustDevice, SetFenceDevice
from volstore.core.failover.host_commands import AwaitBoot, NoteQuorumBrake, ReportAgent, RequestPowerOff
from volstore.core.failover.rows import Switch
from volstore.core.history.commands import BoundHistory
from volstore.core.history.table import HistoryBounds
from volstore.core.host_volumes.commands import DeleteGroupClaim, DeleteHostVolume, PutHostVolume, ReportHostVolume
from volstore.core.host_volumes.rows import HostVolume
from volstore.core.joining.commands import JoinNode, JoinServer, ParsedPolicy, PutJoinToken, PutLimitedJoinToken
from volstore.core.joining.storage_class import AddStorageClass
from volstore.core.kept.commands import DeleteKept, EmptyBin, ForgetKept, RestoreVolume, RevertVolume
from volstore.core.kept.making_room import MakeRoom
from volstore.core.legacy.commands import (
    AdoptRestore,
    ClaimVolumeV1,
    CommitRestore,
    DrainNode,
    FenceNodeV1,
    NoteRecoveryV1,
    PutAclTokenV1,
    PutAllocationsV1,
    PutAllocationsV2,
    PutManagedNode,
    PutNamespaceV1,
    PutNode,
    RegisterVolumesV1,
    ReplaceRegistry,
    ReplaceState,
    ReportAttachmentsV1,
    ReportNodeV1,
    ReportOutcomeV1,
    ReportOutcomeV2,
    ReportOutcomeV3,
)
from volstore.core.legacy.fall_backs import (
    ClaimVolumeV2,
    ClaimVolumeV3,
    DeleteVolumeV1,
    FenceNodeV2,
    PutFenceDevice,
    RegisterVolumesV2,
    RegisterVolumesV3,
    ReportOutcomeV4,
    RestoreBackupV1,
    RestoreBackupV2,
    RestoreForeignBackup,
    UpdateDrainV1,
)
from volstore.core.lifecycle.commands import (
    AnswerQuestion,
    AskPlugins,
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
    ForgetSnapshot,
    NoteDisk,
    RegisterAndExpand,
    RenewLease,
    ReportCall,
    ReportExpansion,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.core.lifecycle.first_use import CreateAtFirstUse
from volstore.core.lifecycle.jobs import BeginJob, ReportProgress
from volstore.core.lifecycle.rows import Question
from volstore.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.core.nodes.commands import (
    DeleteNode,
    DeleteNodePool,
    EndDrain,
    PutNodePool,
    ReportNode,
    SetEligibility,
    SetNodeStatus,
    SweepNode,
    UpdateDrain,
)
from volstore.core.nodes.removal import RemoveNode
from volstore.core.nodes.rows import Drain, NodePool, reported
from volstore.core.refused.commands import ReportRefusedUses
from volstore.core.refused.rows import RefusedUse
from volstore.core.schedules.commands import RunSchedules, SetSchedule
from volstore.core.standbys.commands import JoinQueue, JoinQueueWithOthers, LeaveQueue, MoveVolume
from volstore.core.standbys.rows import Standing
from volstore.core.standbys.services import ReportService
from volstore.core.standbys.standing import ReportStanding
from volstore.core.store.outcomes import Idempotency, Outcome, decode_outcome
from volstore.core.turns.commands import DrawTicket, ReturnTicket
from volstore.core.usage.commands import ReportConditions
from volstore.core.volume_backups import commands as backups
from volstore.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.core.volumes.rows import MountOptions

ANONYMOUS = Caller()
HOST_VOLUME_ID = "11111111-0000-4000-8000-000000000000"
DENIED, NOT_FOUND = (403, "Permission denied"), (403, "ACL token not found")


def hashed(secret: str) -> bytes:
    return sha256(secret.encode()).digest()


def put_policy(machine: Machine, name: str, text: str) -> Outcome:
    return machine.do(PutAclPolicy(name, "", text, parse_policy(text)))


def put_token(machine: Machine, accessor: str, *policies: str, ttl: int = 0) -> Outcome:
    kind = "client" if policies else "management"
    command = PutAclTokenV1(accessor, hashed(f"secret of {accessor}"), accessor, kind, policies, ttl=ttl)
    return machine.do(command)


def do_as(machine: Machine, caller: Caller | None, command: Command, *, key: Idempotency | None = None) -> Outcome:
    machine.clock += SECOND
    return decode_outcome(machine.fsm.apply(encode(Stamped(machine.clock, command, key, caller))))


def refusal(outcome: Outcome) -> tuple[int, str]:
    return outcome.status, outcome.text


@pytest.fixture
def machine() -> Machine:
    return prepared()


def prepared() -> Machine:
    """A node with a secret, its plugin, a volume, an allocation; policies and tokens named alike."""
    machine = Machine()
    machine.done(PutNode(node("n1", secret_hash=hashed("secret of n1"))))
    machine.done(PutNode(node("n2", secret_hash=hashed("secret of n2"))))
    machine.done(RegisterVolumesV1("default", (volume("v"),)))
    machine.done(PutAllocationsV1((allocation("a1"), allocation("a2", node_id="n2"))))
    for name, text in {
        "write": 'namespace "default" { policy = "write" } plugin { policy = "read" }',
        "read": 'namespace "default" { policy = "read" } plugin { policy = "read" }',
        "nodes": 'node { policy = "write" }',
        "operate": 'operator { policy = "write" }',
        "node-n2": 'namespace "lent" { capabilities = ["csi-mount-volume"] }',
    }.items():
        assert put_policy(machine, name, text).status == 200
        assert put_token(machine, name, name).status == 200
    assert put_token(machine, "manage").status == 200
    machine.done(PutAclToken("joins", hashed("secret of joins"), kind="client", node_id="new"))
    for role in ("server", "node"):
        machine.done(PutJoinToken(f"as {role}", hashed(f"secret of as {role}"), role, 10**6 * SECOND))
    return machine


# Rights to commands.

N1, N2 = Caller(node_secret_hash=hashed("secret of n1")), Caller(node_secret_hash=hashed("secret of n2"))
CALLERS: dict[str, Caller | None] = {
    "the cluster": None,
    "anonymous": ANONYMOUS,
    "n1": N1,
    "n2": N2,
    **{name: Caller(name) for name in ("write", "read", "nodes", "operate", "manage", "joins", "as server", "as node")},
}
REPORT = node("n1", secret_hash=hashed("secret of n1"))
ALWAYS = {"the cluster", "manage"}
COMMANDS: list[tuple[Command, set[str]]] = [
    (RegisterVolumesV1("default", (volume("w"),)), {"write"}),
    (RegisterVolumesV1("other", (volume("w"),)), set()),
    (RegisterVolumesV2((volume("w"),)), {"write"}),
    (RegisterVolumes((volume("w"),), keep_secrets=True), {"write"}),
    (RegisterVolumes((volume("w", namespace="other"),)), set()),
    (RegisterVolumesV3((volume("w"),)), {"write"}),
    (RegisterVolumesV3((volume("w", namespace="other"),)), set()),
    (RegisterVolumesV2((volume("w"), volume("w", namespace="other"))), set()),
    (RegisterVolumesV2((volume("w", namespace="other"),)), set()),
    (DeregisterVolume("default", "v"), {"write"}),
    (CreateVolumes((volume("w"),)), {"write"}),
    (CreateVolumes((volume("w", namespace="other"),)), set()),
    (RegisterAndExpand((volume("w"),)), {"write"}),
    (ExpandVolume("default", "v", 1), {"write"}),
    (BeginJob("scrub", "default", "v"), {"write"}),
    (backups.SetUpBackups("default", address="/backups"), set()),
    (backups.ScheduleBackups("default"), set()),
    (backups.RemoveBackupTarget("default"), set()),
    (backups.RunBackups(), set()),
    (backups.YieldBackup("default", "v"), set()),
    (backups.BackUpVolume("default", "v"), {"write"}),
    (backups.CheckBackups("default", "v"), {"write"}),
    (backups.DeleteBackups("default", "v"), {"write"}),
    (backups.DeleteBackups("other", "v"), set()),
    (backups.CreateFromBackup("default", "w", "v"), {"write"}),
    (backups.CreateFromBackup("other", "w", "v"), set()),
    (backups.RevertToBackup("default", "v", "v"), {"write"}),
    (backups.MoveByCopy("default", "v", "n1"), {"write"}),
    (PutPausingClass(PausingClass(name="c", plugin_id="p")), set()),
    (DeleteVolumeV1("default", "v"), {"write"}),
    (DeleteVolumeV1("other", "v"), set()),
    (TakeSnapshots("default", (WantedSnapshot("v", "s"),)), {"write"}),
    (DeleteSnapshot("default", "p", "s"), {"write"}),
    (ForgetSnapshot("default", "p", "s"), {"write"}),
    (NoteDisk("default", "v", "ext-v", 1, capacity=1), {"write"}),
    (NoteDisk("default", "v", "ext-v", 1, home="n1"), set()),
    (CancelVolumeOperation("vop-1-0"), set()),
    (ReportCall("vop-1-0", 1, "OK"), {"n1", "n2"}),
    (RenewLease("vop-1-0", 1), {"n1", "n2"}),
    (ReportProgress("vop-1-0", 1, 1, 2), {"n1", "n2"}),
    (AnswerQuestion("ask-1-0", "OK"), {"n1", "n2"}),
    (ReportExpansion("n1", "p", "ext-v", 1), {"n1"}),
    (AskPlugins((Question(call="ListVolumes", plugin_id="p", node_id="n1", args=b"{}"),)), set()),
    (ClaimVolumeV1("default", "v", "a1", 0), {"write", "n1"}),
    (ClaimVolumeV1("default", "v", "a2", 0), {"write", "n2"}),
    (ClaimVolumeV1("default", "v", "a1", 0, node_id="n2"), {"write"}),
    (ClaimVolumeV1("default", "v", "vanished", 2, 3, node_id="n1"), {"write", "n1"}),
    (ClaimVolumeV1("default", "v", "vanished", 2, 3), {"write"}),
    (ClaimVolumeV2("default", "v", "a1", 0), {"write", "n1"}),
    (ClaimVolumeV2("default", "v", "a2", 0), {"write", "n2"}),
    (ClaimVolumeV2("default", "v", "a1", 0, node_id="n2"), {"write"}),
    (ClaimVolumeV2("other", "v", "a1", 0), {"n1"}),
    (ClaimVolumeV3("default", "v", "a1", 0), {"write", "n1"}),
    (ClaimVolumeV3("default", "v", "a1", 0, node_id="n2"), {"write"}),
    (ClaimVolumeV3("other", "v", "a1", 0), {"n1"}),
    (ReleaseClaim("default", "v", "vanished", 3, node_id="n1"), {"write", "n1"}),
    (ReleaseClaim("default", "v", "vanished", 3), {"write"}),
    (DetachVolume("default", "v", "n1"), {"write", "n1"}),
    (ReportConditions("n1", ()), {"n1"}),
    (JoinQueue("other", "v", "n1", "boot", "run"), set()),
    (ReportRefusedUses("n1", "boot", (RefusedUse("other", "v", user="container db"),)), {"n1"}),
    (ReportRefusedUses("n1", "boot", (RefusedUse("other", "v", awaits_failover=True),)), set()),
    (CreateAtFirstUse("other", "new", "n1", "fast", clone="v"), set()),
    (JoinQueueWithOthers("other", "v", "n1", "boot", "run", ("w",)), set()),
    (ReportService("default", "v", "n1", "well"), {"n1"}),
    (ReportStanding("default", "v", "n1", "run", Standing()), {"n1"}),
    (LeaveQueue("default", "v", "n1", "run"), {"n1"}),
    (DrawTicket("n1", "t", "g", "vg"), set()),
    (ReturnTicket("n1", "t"), {"n1"}),
    (MoveVolume("default", "v", "n1"), {"write"}),
    (PutNode(REPORT), set(CALLERS)),  # the report itself shows the node's secret
    (PutNode(node("n1")), {"nodes", "n1"}),
    (PutNode(node("new", secret_hash=hashed("secret of n1"))), {"nodes", "joins"}),
    (PutManagedNode(node("new", secret_hash=hashed("secret of new"))), {"nodes", "joins"}),
    (PutNode(node("newer")), {"nodes"}),
    (ReportNodeV1(reported(REPORT)), set(CALLERS)),
    (ReportNodeV1(reported(node("n1"))), {"nodes", "n1"}),
    (ReportNodeV1(reported(node("new", secret_hash=hashed("secret of new")))), {"nodes", "joins"}),
    (SetNodeStatus("n1", "down"), {"nodes", "n1"}),
    (DeleteNode("n1"), {"nodes", "n1"}),
    (DeleteNode("none"), {"nodes"}),
    (RemoveNode("n1"), set()),
    (RemoveNode("n1", by_itself=True), {"n1"}),
    (PutAllocationsV1((allocation("a1"), allocation("a3"))), {"nodes", "n1"}),
    (PutAllocationsV1((allocation("a1"), allocation("a2", node_id="n2"))), {"nodes"}),
    (PutAllocationsV1((allocation("a2"),)), {"nodes"}),  # n2's, which n1 would take
    (PutAllocationsV2((allocation("a1"),)), {"nodes", "n1"}),
    (PutAllocationsV2((allocation("a1", client_status="complete"),)), {"nodes", "n1"}),
    (PutAllocationsV2((allocation("a1"), allocation("a3"))), {"nodes"}),  # a3 was never placed
    (PutAllocationsV2((allocation("a1", namespace="other"),)), {"nodes"}),
    (PutAllocationsV2((allocation("a1", job_id="another"),)), {"nodes"}),
    (PutAllocationsV2((allocation("a2"),)), {"nodes"}),
    (PutAllocationsV2((allocation("a2", node_id="n2"), allocation("a1"))), {"nodes"}),
    (PutAllocationsV2((allocation("mine", node_id="n2", namespace="lent"),)), {"nodes", "n2"}),  # by n2's policy
    (PutAllocationsV2((allocation("mine", node_id="n1", namespace="lent"),)), {"nodes"}),
    (PutAllocationsV2((allocation("mine", node_id="n2", namespace="other"),)), {"nodes"}),
    (PutAllocations((allocation("a1"),)), {"nodes", "n1"}),
    (PutAllocationsAnywhere((allocation("a1"),)), {"nodes", "n1"}),
    (PutAllocations((allocation("a1"), allocation("a3"))), {"nodes"}),
    (DeleteAllocation("a1"), {"nodes", "n1"}),
    (DeleteAllocation("none"), {"nodes"}),
    (BeginRestore("id", 1, b""), {"operate"}),
    (RestorePiece("id", 1, b""), {"operate"}),
    (CommitRestore("id"), {"operate"}),
    (AbandonRestore("id"), {"operate"}),
    (AdoptRestore("id"), set()),
    (ReplaceState("id"), set()),
    (ReplaceRegistry("id"), set()),
    (RestoreBackupV1("id"), set()),
    (NoteLeader("s1", 1, ()), set()),
    (AdoptLevel(9), set()),
    (BoundHistory(HistoryBounds()), set()),
    (SweepClaims(()), set()),
    (SweepClaimsOfGoneAllocations(()), set()),
    (SweepNode("n1", 0, 0), set()),
    (AdvanceTime(0, 10**9), set()),
    (PutManagedNode(node("n1", secret_hash=b"")), {"nodes", "n1"}),
    (ReportAttachmentsV1("n1", "boot", 1), {"n1"}),
    (ReportOutcomeV2("op-1-0", 1, "OK"), {"n1", "n2"}),
    (ReportOutcomeV3("op-1-0", 1, "OK"), {"n1", "n2"}),
    (ReportOutcomeV1("op-1-0", 1, "OK"), {"n1", "n2"}),  # one that is over; it changes nothing
    (FenceNodeV1("n1", True), set()),
    (FenceNodeV2("n1", True), set()),
    (FenceNode("n1", True), set()),
    (ReportOutcome("op-1-0", 1, "OK"), {"n1", "n2"}),
    (ClaimVolume("default", "v", "a1", 0, resume=True), {"write", "n1"}),
    (ReportAttachments("n1", "boot", 1), {"n1"}),
    (ReportOutcomeV4("op-1-0", 1, "OK"), {"n1", "n2"}),
    (ReportNode(reported(node("n1"))), {"nodes", "n1"}),
    (DrainNode("n1", True), set()),
    (NoteRecoveryV1(), set()),
    (NoteRecovery(), set()),
    (ConfirmNodes(), set()),
    (RestoreForeignBackup("id"), set()),
    (RestoreBackupV2("id"), set()),
    (RestoreBackup("id"), set()),
    (CancelOperation("op-1-0"), set()),
    (BootstrapAcl("accessor", b"hash"), set(CALLERS)),
    (PutAclPolicy("p", "", "", parse_policy("")), set()),
    (DeleteAclPolicy("write"), set()),
    (PutAclTokenV1("read", name="x", kind="management"), set()),
    (DeleteAclToken("write"), set()),
    (PutNamespaceV1("web"), set()),
    (UpdateDrainV1("n1", Drain()), {"nodes"}),
    (UpdateDrain("n1", Drain()), {"nodes"}),
    (SetEligibility("n1", False), {"nodes"}),
    (EndDrain("n1"), set()),
    (PutNodePool(NodePool(name="gpu")), set()),
    (PutHostVolume(HostVolume(id=HOST_VOLUME_ID, name="h", node_id="n1")), {"write"}),
    (PutHostVolume(HostVolume(id=HOST_VOLUME_ID, name="h", node_id="n1", registered=True, path="/srv/h")), set()),
    (DeleteHostVolume(HOST_VOLUME_ID), set()),
    (ReportHostVolume("n1", HOST_VOLUME_ID), {"n1"}),
    (DeleteGroupClaim("c"), set()),
    (DeleteNodePool("gpu"), set()),
    (PutFenceDevice("n1", "fence_dummy"), set()),
    (DeleteFenceDevice("n1"), set()),
    (SetFenceDevice("n1", Switch(program="fence_apc")), set()),
    (DistrustDevice("n1", 1), set()),
    (RequestPowerOff("n1"), set()),
    (NoteQuorumBrake("n1", ""), set()),
    (AwaitBoot(("n1",)), set()),
    (ReportAgent("n2", "stopped"), {"n2"}),
    (AssignCheckers("n1", ("n2",)), set()),
    (ReportCheck("n2", "n1", 1, "on"), {"n2"}),
    (BeginFence("n1", 1, "n2"), set()),
    (ReportFence("fence-1", 1, "off"), {"n1", "n2"}),  # there is no such fence
    (ReviewFence("fence-1"), set()),
    (PauseFailover(True), {"operate"}),
    (SetFailover("default", "v", "automatic"), {"write"}),
    (SetFailover("other", "v", "automatic"), set()),
    (PutClass(VolumeClass(name="fast", plugin_id="p")), set()),
    (PutGuardedClass(GuardedClass(name="fast", plugin_id="p")), set()),
    (SetFacts("default", "v", {"protected": "true"}), {"write"}),
    (RegisterWithFacts(CreateVolumes((volume("w"),)), {("default", "w"): {"protected": "true"}}), {"write"}),
    (DeleteVolume("default", "v"), {"write"}),
    (RestoreVolume("default", "v"), {"write"}),
    (RevertVolume("default", "v", "s"), {"write"}),
    (DeleteKept("default", "v"), {"write"}),
    (EmptyBin("default", "v"), {"write"}),
    (ForgetKept("default", "v"), {"write"}),
    (DeleteClass("fast"), set()),
    (SetSchedule("default", "v", None), {"write"}),
    (RunSchedules(), set()),
    (MakeRoom("default", 0), set()),
    (DeleteNamespace("default"), set()),
    (PutJobPolicy("p", "", "", parse_policy(""), JobAcl("default")), set()),
    (PutAclRole("id", "role", "", ("read",), True), set()),
    (DeleteAclRole("id"), set()),
    (PutAclToken("read", kind="management"), set()),
    (PutNamespace("web"), set()),
    (PutAuthMethod("m", "JWT", "local", 3600 * 10**9, MethodConfig(), b"key"), set()),
    (DeleteAuthMethod("m"), set()),
    (PutBindingRule("id", "", "m", "", "management", "", True), set()),
    (DeleteBindingRule("id"), set()),
    (PutClusterKeys((), 1, 0), set()),
    (LogIn("m", 1, (), "ann", "id", b"hash", "x", management=True), set()),
    (PutJoinToken("id", b"hash", "node", SECOND), set()),
    (PutLimitedJoinToken("id", b"hash", "node", SECOND, ("fencing",)), set()),
    (JoinServer("s4", "id", b"hash"), {"as server"}),
    (JoinNode("h", "new", b"own", "id", b"hash", *[ParsedPolicy("", parse_policy(""))] * 2), {"as node"}),
    (AddStorageClass("nfs"), {"as node"}),
    (OfferSession("read", b"hash"), {"read"}),
    (OpenSession(b"none", "id", b"hash", 1), set(CALLERS)),
]


@pytest.mark.parametrize(
    ("command", "allowed"), COMMANDS, ids=lambda value: str(sorted(value) if isinstance(value, set) else value)[:60]
)
def test_a_command_is_done_for_those_who_may_and_else_changes_nothing(command: Command, allowed: set[str]) -> None:
    for name, caller in CALLERS.items():
        fresh = prepared()
        tables = [table.sum for table in fresh.state._tables()]
        outcome = do_as(fresh, caller, command)
        if name in allowed | ALWAYS:
            assert refusal(outcome) != DENIED, name
        else:
            assert refusal(outcome) == DENIED, name
            assert [table.sum for table in fresh.state._tables()] == tables


def test_the_rights_for_every_command_are_decided_and_tested() -> None:
    assert {kind for kind, declared in DECLARATIONS.items() if declared.may is management_only} == MANAGEMENT_ALONE
    assert DECLARATIONS.keys() == {type(command) for command, _ in COMMANDS}


@pytest.mark.parametrize(
    "elsewhere", [{"context": {"share": "//mine"}}, {"mount_options": MountOptions("", ("addr=10.6.6.6",))}]
)
def test_secrets_are_kept_for_another_server_only_by_who_may_see_them(
    machine: Machine, elsewhere: dict[str, object]
) -> None:
    text = 'namespace "default" { capabilities = ["csi-write-volume"] } plugin { policy = "read" }'
    assert put_policy(machine, "blind", text).status == 200
    assert put_token(machine, "blind", "blind").status == 200
    machine.done(RegisterVolumesV1("default", (volume("s", external_id="s", secrets={"k": "secret"}),)))
    plain, moved = volume("s", external_id="s"), volume("s", external_id="s", **elsewhere)
    assert do_as(machine, Caller("blind"), RegisterVolumesV3((plain,))).status == 200
    assert refusal(do_as(machine, Caller("blind"), RegisterVolumesV3((moved,)))) == DENIED
    assert refusal(do_as(machine, Caller("blind"), RegisterVolumes((moved,), keep_secrets=True))) == DENIED
    assert do_as(machine, Caller("write"), RegisterVolumesV3((moved,))).status == 200
    cleared = RegisterVolumes((plain,), keep_secrets=True, empty={(plain.namespace, plain.id): ("context",)})
    assert do_as(machine, Caller("blind"), cleared).status == (403 if moved.context else 200)
    assert machine.volume("s").secrets == {"k": "secret"}
    assert do_as(machine, Caller("blind"), RegisterVolumesV2((plain,))).status == 200  # which has no secrets after that


def test_a_removed_tokens_command_is_refused_at_its_own_index(machine: Machine) -> None:
    assert do_as(machine, Caller("write"), DeregisterVolume("default", "v")).status == 200
    assert machine.do(DeleteAclToken("write")).status == 200
    outcome = do_as(machine, Caller("write"), RegisterVolumesV1("default", (volume("v"),)))
    assert (refusal(outcome), outcome.index) == (NOT_FOUND, machine.state.index)
    assert machine.state.volume("default", "v") is None


def test_a_token_loses_its_rights_with_its_policy_and_gets_them_back_with_it(machine: Machine) -> None:
    register = RegisterVolumesV1("default", (volume("w"),))
    text = machine.state.access.policies.rows["write"].text
    machine.done(DeleteAclPolicy("write"))
    assert refusal(do_as(machine, Caller("write"), register)) == DENIED
    assert put_policy(machine, "write", text).status == 200
    assert do_as(machine, Caller("write"), register).status == 200


def test_the_anonymous_policy_is_for_whoever_has_no_token(machine: Machine) -> None:
    register = RegisterVolumesV1("default", (volume("w"),))
    assert refusal(do_as(machine, ANONYMOUS, register)) == DENIED
    put_policy(machine, "anonymous", machine.state.access.policies.rows["write"].text)
    assert do_as(machine, ANONYMOUS, register).status == 200
    assert refusal(do_as(machine, Caller("read"), RegisterVolumesV1("default", (volume("x"),)))) == DENIED


def test_a_removed_token_gets_no_remembered_outcome_either(machine: Machine) -> None:
    key = Idempotency("token write", "key", b"hash")
    command = DeregisterVolume("default", "v")
    assert do_as(machine, Caller("write"), command, key=key).status == 200
    assert do_as(machine, Caller("write"), command, key=key).status == 200
    machine.done(DeleteAclToken("write"))
    assert refusal(do_as(machine, Caller("write"), command, key=key)) == NOT_FOUND


def test_a_token_expires_by_log_time_and_a_slow_clock_does_not_bring_it_back(machine: Machine) -> None:
    put_token(machine, "brief", "write", ttl=10 * SECOND)
    deregister = DeregisterVolume("default", "none")
    assert do_as(machine, Caller("brief"), deregister).status == 404
    machine.clock += 10 * SECOND
    machine.do(DeregisterVolume("default", "none"))
    assert refusal(do_as(machine, Caller("brief"), deregister)) == NOT_FOUND
    early = Stamped(machine.clock - 3600 * SECOND, deregister, None, Caller("brief"))
    assert refusal(decode_outcome(machine.fsm.apply(encode(early)))) == NOT_FOUND


def test_a_secret_of_a_node_that_is_gone_is_worth_nothing(machine: Machine) -> None:
    assert machine.state.access.is_node_secret(hashed("secret of n1"))
    machine.done(DeleteNode("n1"))
    assert not machine.state.access.is_node_secret(hashed("secret of n1"))
    assert refusal(do_as(machine, N1, ClaimVolumeV1("default", "v", "a1", 0))) == DENIED


# Bootstrap.


def test_bootstrap_works_once_and_again_only_with_the_index_of_the_last_time() -> None:
    machine = Machine()
    first = machine.done(BootstrapAcl("first", hashed("1")))
    refused = machine.do(BootstrapAcl("second", hashed("2")))
    assert refusal(refused) == (400, f"ACL bootstrap already done (reset index: {first.index})")
    assert machine.do(BootstrapAcl("second", hashed("2"), reset_index=first.index + 1)).status == 400
    again = machine.done(BootstrapAcl("second", hashed("2"), reset_index=first.index))
    assert machine.do(BootstrapAcl("third", hashed("3"), reset_index=first.index)).status == 400
    assert machine.restored().do(BootstrapAcl("third", hashed("3"), reset_index=again.index)).status == 200
    assert sorted(machine.state.access.tokens.rows) == ["first", "second"]


# Tokens and policies.


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (PutAclTokenV1("x", b"h", "x", ""), (400, "token type must be client or management")),
        (PutAclTokenV1("x", b"h", "x", "client"), (400, "client token missing policies")),
        (
            PutAclTokenV1("x", b"h", "x", "management", ("p",)),
            (400, "management token cannot be associated with polic"),
        ),
        (PutAclTokenV1("x", b"h", "x" * 257, "client", ("p",)), (400, "token name too long")),
        (PutAclTokenV1("none", b"", "x", "client", ("p",)), (404, "cannot find token none")),
        (PutAclTokenV1("read", b"", "x", "client", ("p",), True), (400, "cannot toggle global mode of read")),
        (PutAclTokenV1("read", b"", "x", "client", ("p",), ttl=1), (400, "cannot change the expiration time of read")),
        (PutAclTokenV1("read", b"h", "x", "client", ("p",)), (409, "token read already exists")),
        (DeleteAclToken("none"), (400, "Cannot delete nonexistent tokens: none")),
        (PutAclPolicy("we ird", "", "", parse_policy("")), (400, "invalid name 'we ird'")),
        (PutAclPolicy("p" * 129, "", "", parse_policy("")), (400, "invalid name 'ppp")),
        (PutAclPolicy("p", "d" * 257, "", parse_policy("")), (400, "description longer than 256")),
        (PutNamespaceV1("a/b"), (400, "invalid name 'a/b'")),
        (PutNamespaceV1("*"), (400, "invalid name '*'")),
        (PutNamespaceV1("a", "d" * 257), (400, "description longer than 256")),
        (DeleteNamespace("default"), (400, "validation: the default namespace cannot be deleted")),
        (DeleteNamespace("none"), (404, "namespace not found: none")),
    ],
    ids=lambda value: str(value)[:50],
)
def test_a_bad_command_is_refused_and_changes_nothing(
    machine: Machine, command: Command, expected: tuple[int, str]
) -> None:
    tables = [table.sum for table in machine.state._tables()]
    status, text = refusal(machine.do(command))
    assert (status, expected[1] in text) == (expected[0], True), text
    assert [table.sum for table in machine.state._tables()] == tables


def test_all_errors_are_listed_at_once_as_go_lists_them(machine: Machine) -> None:
    outcome = machine.do(PutAclTokenV1("x", b"h", "x" * 300, "other"))
    assert outcome.text == (
        "token 0 invalid: 2 errors occurred:\n\t* token name too long\n\t* token type must be client or management\n\n"
    )


def test_a_changed_token_keeps_its_secret_and_its_beginning(machine: Machine) -> None:
    old = machine.state.access.token("read")
    assert old is not None
    machine.done(PutAclTokenV1("read", b"", "renamed", "client", ("write", "nodes")))
    new = machine.state.access.token_of(hashed("secret of read"), 0)
    assert new is not None
    assert (new.name, new.policies, new.modify_index) == ("renamed", ("write", "nodes"), machine.state.index)
    assert (new.create_index, new.create_time) == (old.create_index, old.create_time)


def test_expired_tokens_leave_when_tokens_are_written_a_few_at_a_time(machine: Machine) -> None:
    count = EXPIRED_REMOVED_AT_ONCE + 3
    for number in range(count):
        put_token(machine, f"brief{number:03}", "read", ttl=count * SECOND)
    machine.clock += 2 * count * SECOND
    put_token(machine, "one", "read")
    assert sum(token.accessor_id.startswith("brief") for token in machine.state.access.tokens) == 3
    other = machine.restored()
    for each in (machine, other):
        put_token(each, "two", "read")
        assert not [token for token in each.state.access.tokens if token.accessor_id.startswith("brief")]
    assert machine.fsm.digest() == other.fsm.digest()


def test_data_that_is_kept_survives_a_restore(machine: Machine) -> None:
    other = machine.restored()
    assert other.fsm.digest() == machine.fsm.digest()
    assert other.state.access.token_of(hashed("secret of write"), 0) == machine.state.access.token("write")
    assert other.state.access.is_node_secret(hashed("secret of n2"))
    assert do_as(other, Caller("write"), DeregisterVolume("default", "v")).status == 200
    assert refusal(do_as(other, Caller("read"), DeregisterVolume("default", "v"))) == DENIED


@pytest.mark.parametrize(
    ("kind", "id", "change"),
    [
        (POLICY, "read", lambda m: put_policy(m, "read", "")),
        (POLICY, "read", lambda m: m.done(DeleteAclPolicy("read"))),
        (POLICY, "new", lambda m: put_policy(m, "new", "")),
        (TOKEN, "read", lambda m: m.done(PutAclTokenV1("read", b"", "x", "client", ("p",)))),
        (TOKEN, "read", lambda m: m.done(DeleteAclToken("read"))),
        (TOKEN, "new", lambda m: put_token(m, "new", "read")),
    ],
)
def test_a_row_that_changed_has_moved_and_the_rest_has_not(
    machine: Machine, kind: str, id: str, change: Callable[[Machine], object]
) -> None:
    index = machine.state.index
    assert not machine.state.access.policies.any_moved_since(index)
    assert not machine.state.access.tokens.any_moved_since(index)
    change(machine)
    for state in (machine.state, machine.restored().state):
        assert state.access.policies.any_moved_since(index) == (kind == POLICY)
        assert state.access.tokens.any_moved_since(index) == (kind == TOKEN)
        assert state.access.source_moved_since((kind, id), index)
        assert not state.access.source_moved_since((kind, "write"), index)


# Namespaces.


def test_a_namespace_goes_only_when_nothing_is_in_it(machine: Machine) -> None:
    machine.done(PutNamespaceV1("web", "d"))
    created = machine.state.index
    machine.done(RegisterVolumesV1("web", (volume("v"),)))
    machine.done(PutAllocationsV1((allocation("b1", namespace="web"),)))
    machine.done(PutNamespaceV1("web", "e"))
    row = machine.state.namespace("web")
    assert row is not None
    assert (row.description, row.create_index, row.modify_index) == ("e", created, machine.state.index)
    refused = machine.do(DeleteNamespace("web"))
    assert refusal(refused) == (409, "namespace web has volumes, v among them: deregister them first")
    machine.done(DeregisterVolume("web", "v"))
    assert machine.do(DeleteNamespace("web")).text == "namespace web has allocations, b1 among them: they must go first"
    machine.done(DeleteAllocation("b1"))
    before = machine.state.index
    machine.done(DeleteNamespace("web"))
    for state in (machine.state, machine.restored().state):
        assert state.namespace("web") is None
        assert state.namespace_rows.any_moved_since(before)
        assert state.namespace_rows.moved_since("web", before)
        assert not state.namespace_rows.moved_since("default", before)
    assert machine.do(RegisterVolumesV1("web", (volume("v"),))).status == 400
