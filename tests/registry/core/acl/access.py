"""A state with policies and tokens, and a sample of every command with the callers that may send it."""

from hashlib import sha256

from tests.registry.core.machine import SECOND, Machine, allocation, grant_token, node, put_node, put_volumes, volume
from volstore.protocol.replicas import Copy, Pair
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import (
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
from volstore.registry.core.acl.methods import DeleteAuthMethod, DeleteBindingRule, LogIn, PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import Caller, JobAcl, MethodConfig
from volstore.registry.core.answers import RememberAnswer
from volstore.registry.core.attachments.commands import CancelOperation, FenceNode, ReportAttachments, ReportOutcome
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import (
    ClaimAfterRestore,
    ClaimVolume,
    DetachVolume,
    ReleaseClaim,
    SweepClaims,
    SweepClaimsOfGoneAllocations,
)
from volstore.registry.core.claims.named import ClaimByName, ReleaseByName
from volstore.registry.core.classes.commands import DeleteClass, PutClass, PutGuardedClass, PutPausingClass
from volstore.registry.core.classes.rows import GuardedClass, PausingClass, VolumeClass
from volstore.registry.core.cluster_commands import AdoptLevel, AdvanceTime, NoteLeader
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.conditions.commands import OnlyIf
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.failover.commands import (
    AssignCheckers,
    BeginFence,
    DeleteFenceDevice,
    PauseFailover,
    ReportCheck,
    ReportFence,
    ResumeAfterRestore,
    ReviewFence,
    SetFailover,
)
from volstore.registry.core.failover.device_commands import DistrustDevice, SetFenceDevice
from volstore.registry.core.failover.host_commands import AwaitBoot, NoteQuorumBrake, ReportAgent, RequestPowerOff
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.group_locks.commands import DrawTicket, ReturnTicket
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.host_volumes.commands import (
    DeleteGroupClaim,
    DeleteHostVolume,
    PutHostVolume,
    ReportHostVolume,
)
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.joining.commands import (
    JoinNode,
    JoinServer,
    ParsedPolicy,
    PutJoinToken,
    PutLimitedJoinToken,
)
from volstore.registry.core.joining.storage_class import AddStorageClass
from volstore.registry.core.kept.commands import (
    DeleteKept,
    EmptyBin,
    ForgetKept,
    RestoreVolume,
    RevertToKept,
    RevertVolume,
)
from volstore.registry.core.kept.making_room import MakeRoom
from volstore.registry.core.legacy.commands import (
    AdoptRestore,
    BeginJob,
    ClaimVolumeV1,
    ClaimVolumeV2,
    ClaimVolumeV3,
    CommitRestore,
    DeleteVolumeV1,
    DrainNode,
    FenceNodeV1,
    FenceNodeV2,
    NoteRecoveryV1,
    PutAclTokenV1,
    PutAllocationsV1,
    PutAllocationsV2,
    PutFenceDevice,
    PutManagedNode,
    PutNamespaceV1,
    PutNode,
    RegisterVolumesV1,
    RegisterVolumesV2,
    RegisterVolumesV3,
    ReplaceRegistry,
    ReplaceState,
    ReportAttachmentsV1,
    ReportNodeV1,
    ReportOutcomeV1,
    ReportOutcomeV2,
    ReportOutcomeV3,
    ReportOutcomeV4,
    RestoreBackupV1,
    RestoreBackupV2,
    RestoreForeignBackup,
    TuneBackupsV1,
    UpdateDrainV1,
)
from volstore.registry.core.lifecycle.actions.first_use import CreateAtFirstUse
from volstore.registry.core.lifecycle.commands import (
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
    ReportNewDisk,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.queue.jobs import ReportProgress
from volstore.registry.core.lifecycle.rows import NewDisk, Question
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.boots import IntroduceBoot, NoteRefusedBoot
from volstore.registry.core.nodes.commands import (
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
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.nodes.removal import RemoveLostNode, RemoveNode
from volstore.registry.core.nodes.rows import Drain, NodePool, reported
from volstore.registry.core.notify.commands import RecordTold, SetReceivers
from volstore.registry.core.notify.rows import Told
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.refused.commands import ReportRefusedUses
from volstore.registry.core.refused.rows import RefusedUse
from volstore.registry.core.replicas import commands as replicas
from volstore.registry.core.replicas.checks import CompareCopies, ReportChecks
from volstore.registry.core.replicas.reports import ReportCopies, ReportPool
from volstore.registry.core.replicas.tunnel_moves import MoveIntoTunnel
from volstore.registry.core.restores.commands import (
    AbandonRestore,
    BeginRestore,
    ConfirmNodes,
    NoteRecovery,
    RestoreAsPreviewed,
    RestoreBackup,
    RestorePiece,
)
from volstore.registry.core.schedules.commands import RunSchedules, SetSchedule
from volstore.registry.core.standbys.commands import (
    JoinQueue,
    JoinQueueAsJob,
    JoinQueueWithOthers,
    LeaveQueue,
    MoveVolume,
)
from volstore.registry.core.standbys.inventories import ReportFindings, ReportInventory, ReportRemarks
from volstore.registry.core.standbys.owner import AcceptServiceData, ForgetServiceVolume, SetServiceState
from volstore.registry.core.standbys.rows import Findings, Inventory, Remarks, Standing
from volstore.registry.core.standbys.services import ReportService
from volstore.registry.core.standbys.standing import ReportStanding
from volstore.registry.core.store.outcomes import Idempotency, Outcome, decode_outcome
from volstore.registry.core.usage.commands import ReportConditions
from volstore.registry.core.volume_backups import commands as backups
from volstore.registry.core.volumes.cas import IfUnchanged
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

ANONYMOUS = Caller()
HOST_VOLUME_ID = "11111111-0000-4000-8000-000000000000"
DENIED, NOT_FOUND = (403, "Permission denied"), (403, "ACL token not found")


def hashed(secret: str) -> bytes:
    return sha256(secret.encode()).digest()


def put_policy(machine: Machine, name: str, text: str) -> Outcome:
    return machine.do(PutAclPolicy(name, "", text, parse_policy(text)))


def put_token(machine: Machine, accessor: str, *policies: str, ttl: int = 0) -> Outcome:
    kind = "client" if policies else "management"
    command = grant_token(accessor, hashed(f"secret of {accessor}"), accessor, kind, policies, ttl=ttl)
    return machine.do(command)


def do_as(machine: Machine, caller: Caller | None, command: Command, *, key: Idempotency | None = None) -> Outcome:
    machine.clock += SECOND
    return decode_outcome(machine.fsm.apply(encode(Stamped(machine.clock, command, key, caller))))


def refusal(outcome: Outcome) -> tuple[int, str]:
    return outcome.status, outcome.text


def prepared() -> Machine:
    """A node with a secret, its plugin, a volume, an allocation; policies and tokens named alike."""
    machine = Machine()
    machine.done(put_node(node("n1", secret_hash=hashed("secret of n1"))))
    machine.done(put_node(node("n2", secret_hash=hashed("secret of n2"))))
    machine.done(put_volumes("default", (volume("v"),)))
    machine.done(PutAllocations((allocation("a1"), allocation("a2", node_id="n2"))))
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


N1, N2 = Caller(node_secret_hash=hashed("secret of n1")), Caller(node_secret_hash=hashed("secret of n2"))

CALLERS: dict[str, Caller | None] = {
    "the cluster": None,
    "anonymous": ANONYMOUS,
    "n1": N1,
    "n2": N2,
    **{name: Caller(name) for name in ("write", "read", "nodes", "operate", "manage", "joins", "as server", "as node")},
}

REPORT = node("n1", secret_hash=hashed("secret of n1"))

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
    (RememberAnswer(), set(CALLERS)),
    (IfUnchanged(RegisterVolumes((volume("w"),)), {("default", "w"): 0}), {"write"}),
    (IfUnchanged(RegisterVolumes((volume("w", namespace="other"),)), {("default", "w"): 0}), set()),
    (ApplyPlan((SetVolume(volume("w"), {}, arrives=True), DeregisterVolume("default", "v")), {}), {"write"}),
    (ApplyPlan((SetVolume(volume("w"), {}, arrives=True, former=("default", "v")), PutNamespace("x")), {}), set()),
    (ApplyPlan((SetVolume(volume("w", namespace="other"), {}, arrives=True),), {}), set()),
    (OnlyIf(DeregisterVolume("default", "v"), {"CreateIndex": 1}), {"write"}),
    (OnlyIf(DeregisterVolume("other", "v"), {"CreateIndex": 1}), set()),
    (CreateVolumes((volume("w"),)), {"write"}),
    (CreateVolumes((volume("w", namespace="other"),)), set()),
    (RegisterAndExpand((volume("w"),)), {"write"}),
    (ExpandVolume("default", "v", 1), {"write"}),
    (BeginJob("scrub", "default", "v"), {"write"}),
    (backups.SetUpBackups("default", address="/backups"), set()),
    (TuneBackupsV1("default"), set()),
    (backups.RemoveBackupTarget("default"), set()),
    (backups.RunBackups(), set()),
    (backups.YieldBackup("default", "v"), set()),
    (backups.BackUpVolume("default", "v"), {"write"}),
    (backups.SetUpBackupsWithMode("default"), set()),
    (backups.ReadBackups("default", "v"), set()),
    (backups.DeleteOthersBackups("default", "v"), set()),
    (backups.TuneBackups("default"), set()),
    (backups.AcceptLostBackups("default", "v"), {"write"}),
    (backups.CheckBackups("default", "v"), {"write"}),
    (backups.DeleteBackups("default", "v"), {"write"}),
    (backups.DeleteBackups("other", "v"), set()),
    (backups.CreateFromBackup("default", "w", "v"), {"write"}),
    (backups.CreateFromBackupOnHosts("default", "w", "v", hosts="n1,n2"), {"write"}),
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
    (ClaimByName("default", "v", "web", 1), {"write"}),
    (ClaimByName("other", "v", "web", 1), set()),
    (ReleaseByName("default", "v", "web", 1, force=True), {"write"}),
    (DetachVolume("default", "v", "n1"), {"write", "n1"}),
    (ReportConditions("n1", ()), {"n1"}),
    (JoinQueue("other", "v", "n1", "boot", "run"), set()),
    (ReportRefusedUses("n1", "boot", (RefusedUse("other", "v", user="container db"),)), {"n1"}),
    (ReportRefusedUses("n1", "boot", (RefusedUse("other", "v", awaits_failover=True),)), set()),
    (CreateAtFirstUse("other", "new", "n1", "fast", clone="v"), set()),
    (JoinQueueAsJob("other", "v", "n1", "boot", "run", ("w",)), set()),
    (JoinQueueWithOthers("other", "v", "n1", "boot", "run", ("w",)), set()),
    (ReportService("default", "v", "n1", "well"), {"n1"}),
    (ReportStanding("default", "v", "n1", "run", Standing()), {"n1"}),
    (LeaveQueue("default", "v", "n1", "run"), {"n1"}),
    (DrawTicket("n1", "t", "g", "vg"), set()),
    (ReturnTicket("n1", "t"), {"n1"}),
    (replicas.AskAboutCopy("p", "ext-v", "n1", "copy", 1, "alone"), {"n1"}),
    (replicas.RecallPair("p", "ext-v", "n1", 1, Pair((Copy("1", "n1", "", ""), Copy("2", "n2", "", "")))), {"n1"}),
    (ReportCopies("n1", ()), {"n1"}),
    (ReportChecks("n1", ()), {"n1"}),
    (CompareCopies("p", "ext-v"), set()),
    (MoveIntoTunnel("p", "ext-v", 1), set()),
    (ReportPool("p", "n1", 2, 1), {"n1"}),
    (ReportNewDisk("vop-1-0", 1, NewDisk(secret="s")), {"n1", "n2"}),
    (replicas.ReplaceCopy("p", "ext-v", "n1", "n2"), set()),
    (replicas.UseCopy("p", "ext-v", "n1", 1), set()),
    (ReportInventory("default", "v", "n1", "run", Inventory()), {"n1"}),
    (ReportFindings("default", "v", "n1", "run", Inventory(), Findings()), {"n1"}),
    (ReportRemarks("default", "v", "n1", "run", Inventory(), Findings(), Remarks()), {"n1"}),
    (AcceptServiceData("default", "v"), {"write"}),
    (SetServiceState("default", "v", "stopped"), {"write"}),
    (ForgetServiceVolume("default", "v"), {"write"}),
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
    (RemoveLostNode("n1"), set()),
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
    (SetReceivers("http://127.0.0.1:1/topic"), set()),
    (RecordTold(Told("webhook", 1)), set()),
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
    (RestoreAsPreviewed("id"), set()),
    (ClaimAfterRestore("default", "v", "a1", 0), set()),
    (ResumeAfterRestore(), {"operate"}),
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
    (RegisterPlugin("p"), set()),
    (DeregisterPlugin("p"), set()),
    (PutFenceDevice("n1", "fence_dummy"), set()),
    (DeleteFenceDevice("n1"), set()),
    (SetFenceDevice("n1", Switch(program="fence_apc")), set()),
    (DistrustDevice("n1", 1), set()),
    (RequestPowerOff("n1"), set()),
    (NoteQuorumBrake("n1", ""), set()),
    (AwaitBoot(("n1",)), set()),
    (ReportAgent("n2", "stopped"), {"n2"}),
    (IntroduceBoot("n2", "boot", "10.0.0.2"), {"n2"}),
    (NoteRefusedBoot("n2", "boot", "10.0.0.2"), {"n2"}),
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
    (RevertToKept("default", "v", "disk"), {"write"}),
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
