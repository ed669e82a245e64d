"""The feature level of each kind of command, and equivalent commands of earlier levels."""

from __future__ import annotations

from volstore.core.acl.commands import (
    BootstrapAcl,
    DeleteAclPolicy,
    DeleteAclRole,
    DeleteAclToken,
    DeleteAuthMethod,
    DeleteBindingRule,
    DeleteNamespace,
    GrantAclToken,
    LogIn,
    OfferSession,
    OpenSession,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutAuthMethod,
    PutBindingRule,
    PutClusterKeys,
    PutJobPolicy,
    PutNamespace,
    StoreNamespace,
)
from volstore.core.acl.rights import level_of_rules
from volstore.core.attachments.commands import (
    CancelOperation,
    CloseAttempt,
    ConfirmHosts,
    DrainNode,
    EndAttempt,
    FenceHost,
    FenceHostV2,
    FenceNode,
    FinishAttempt,
    NoteRecovery,
    NoteRecoveryV2,
    PutManagedNode,
    ReportAttachments,
    ReportHost,
    ReportOutcome,
    SettleAttempt,
)
from volstore.core.commands import (
    AbandonRestore,
    AdoptLevel,
    AdoptRestore,
    AdvanceTime,
    BeginRestore,
    BoundHistory,
    ClaimVolume,
    Command,
    CommitRestore,
    DeleteAllocation,
    DeleteNode,
    DeregisterVolume,
    DetachVolume,
    FreeClaims,
    MergeVolumes,
    NoteLeader,
    PutAllocations,
    PutNode,
    PutVolumes,
    RegisterVolumes,
    ReleaseClaim,
    ReplaceRegistry,
    ReplaceState,
    ReportAllocations,
    RestoreBackup,
    RestoreElsewhere,
    RestorePiece,
    RestoreState,
    SetNodeStatus,
    StoreAllocations,
    StoreAllocationsV2,
    SweepClaims,
    SweepNode,
    TakeClaim,
    UpdateVolumes,
    UseVolume,
    UseVolumeV2,
)
from volstore.core.host_volumes.commands import DeleteGroupClaim, DeleteHostVolume, PutHostVolume, ReportHostVolume
from volstore.core.model import RELEASE, TAKEN
from volstore.core.nodes.commands import (
    DeleteNodePool,
    DescribeNode,
    EndDrain,
    PutNodePool,
    ReportNode,
    SetEligibility,
    UpdateDrain,
    UpdateDrainV2,
)
from volstore.core.store.snapshot import level_of as level_of_state

CAME_AT: dict[type, int] = {
    RegisterVolumes: 1,
    DeregisterVolume: 1,
    PutNode: 1,
    SetNodeStatus: 1,
    DeleteNode: 1,
    PutAllocations: 1,
    DeleteAllocation: 1,
    ClaimVolume: 1,
    DetachVolume: 1,
    SweepClaims: 1,
    BeginRestore: 1,
    RestorePiece: 1,
    CommitRestore: 1,
    AbandonRestore: 1,
    BootstrapAcl: 1,
    PutAclPolicy: 1,
    DeleteAclPolicy: 1,
    PutAclToken: 1,
    DeleteAclToken: 1,
    PutNamespace: 1,
    DeleteNamespace: 1,
    TakeClaim: 2,
    ReleaseClaim: 2,
    ReportAllocations: 2,
    AdoptRestore: 2,
    SweepNode: 2,
    AdvanceTime: 2,
    PutManagedNode: 2,
    ReportAttachments: 2,
    ReportOutcome: 2,
    FenceNode: 2,
    DrainNode: 2,
    CancelOperation: 2,
    MergeVolumes: 3,
    UseVolume: 3,
    StoreAllocations: 3,
    SettleAttempt: 3,
    FreeClaims: 3,
    ReportNode: 3,
    PutJobPolicy: 3,
    PutAclRole: 3,
    DeleteAclRole: 3,
    GrantAclToken: 3,
    OfferSession: 3,
    OpenSession: 3,
    StoreNamespace: 3,
    PutAuthMethod: 3,
    DeleteAuthMethod: 3,
    PutBindingRule: 3,
    DeleteBindingRule: 3,
    LogIn: 3,
    UpdateDrain: 3,
    EndDrain: 3,
    SetEligibility: 3,
    PutNodePool: 3,
    DeleteNodePool: 3,
    PutHostVolume: 3,
    DeleteHostVolume: 3,
    ReportHostVolume: 3,
    DeleteGroupClaim: 3,
    ReplaceState: 4,
    NoteLeader: 4,
    BoundHistory: 4,
    UpdateVolumes: 5,
    ReplaceRegistry: 5,
    EndAttempt: 6,
    PutClusterKeys: 7,
    CloseAttempt: 7,
    DescribeNode: 7,
    FenceHost: 7,
    ReportHost: 7,
    RestoreBackup: 7,
    NoteRecovery: 8,
    ConfirmHosts: 8,
    RestoreElsewhere: 8,
    FenceHostV2: 9,
    FinishAttempt: 9,
    PutVolumes: 9,
    UseVolumeV2: 9,
    StoreAllocationsV2: 9,
    UpdateDrainV2: 9,
    AdoptLevel: 9,
    RestoreState: 9,
    NoteRecoveryV2: 9,
}
"""The level that introduced each kind. A command is proposed only if every member knows its level."""


_BY_CONTENT = frozenset((AdoptLevel, RestorePiece, PutAclPolicy, PutJobPolicy))


def level_of(command: Command) -> int:
    """The level that a member needs to apply `command`. For a backup's first piece, that includes reading the backup;
    for a policy, understanding its rules."""
    level = CAME_AT[type(command)]
    if type(command) not in _BY_CONTENT:
        return level
    if type(command) is AdoptLevel:
        return max(level, command.level)
    if type(command) is RestorePiece and command.number == 1:
        return max(level, level_of_state(command.data))
    if isinstance(command, PutAclPolicy | PutJobPolicy):
        return max(level, level_of_rules(command.rules))
    return level


def taking(command: TakeClaim | UseVolume) -> ClaimVolume:
    """As level 1 says it."""
    return ClaimVolume(command.namespace, command.id, command.allocation_id, command.mode, TAKEN, command.node_id)


def releasing(command: ReleaseClaim) -> ClaimVolume:
    """As level 1 says it."""
    return ClaimVolume(command.namespace, command.id, command.allocation_id, RELEASE, command.state, command.node_id)


def older_form(command: Command) -> Command | None:
    """The command to propose instead while a member is at the level before; None if the request must be refused.

    It must do what that level's release did for the same request, and drop no safeguard that the caller asked for.
    """
    match command:
        case FenceHostV2(id, on, reason, force):
            return FenceHost(id, on, reason, force)
        case FinishAttempt(id, attempt, code, message, context, unanswered):
            return CloseAttempt(id, attempt, code, message, context, unanswered)
        case RestoreState(id, keep_access, foreign, hosts_checked):
            return RestoreElsewhere(id, keep_access, hosts_checked) if foreign else RestoreBackup(id, keep_access)
        case PutVolumes(volumes, keep_secrets, if_exists) if not if_exists:
            return UpdateVolumes(volumes) if keep_secrets else MergeVolumes(volumes)
        case UseVolumeV2(namespace, id, allocation_id, mode, node_id, path) if command.as_stored:
            return TakeClaim(namespace, id, allocation_id, mode, node_id, path)  # it leaves the row's modes as they are
        case UseVolumeV2(namespace, id, allocation_id, mode, node_id, path, access_mode, attachment_mode):
            return UseVolume(namespace, id, allocation_id, mode, node_id, path, access_mode, attachment_mode)
        case StoreAllocationsV2(allocations):
            return StoreAllocations(allocations)
        case UpdateDrainV2(id, drain, eligible, meta):
            return UpdateDrain(id, drain, eligible, meta)
        case _:
            return None
