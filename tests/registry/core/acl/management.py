"""The commands that need management on purpose."""

from volstore.registry.core.acl.commands import (
    DeleteAclPolicy,
    DeleteAclRole,
    DeleteAclToken,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutClusterKeys,
    PutJobPolicy,
)
from volstore.registry.core.acl.methods import DeleteAuthMethod, DeleteBindingRule, LogIn, PutAuthMethod, PutBindingRule
from volstore.registry.core.attachments.commands import CancelOperation, FenceNode
from volstore.registry.core.claims.commands import ClaimAfterRestore, SweepClaims, SweepClaimsOfGoneAllocations
from volstore.registry.core.classes.commands import DeleteClass, PutClass, PutGuardedClass, PutPausingClass
from volstore.registry.core.cluster_commands import AdoptLevel, AdvanceTime, NoteLeader
from volstore.registry.core.failover.commands import AssignCheckers, BeginFence, DeleteFenceDevice, ReviewFence
from volstore.registry.core.failover.device_commands import DistrustDevice, SetFenceDevice
from volstore.registry.core.failover.host_commands import AwaitBoot, NoteQuorumBrake, RequestPowerOff
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.joining.commands import PutJoinToken, PutLimitedJoinToken
from volstore.registry.core.kept.making_room import MakeRoom
from volstore.registry.core.legacy.commands import (
    AdoptRestore,
    DrainNode,
    FenceNodeV1,
    FenceNodeV2,
    NoteRecoveryV1,
    PutAclTokenV1,
    PutFenceDevice,
    PutNamespaceV1,
    ReplaceRegistry,
    ReplaceState,
    RestoreBackupV1,
    RestoreBackupV2,
    RestoreForeignBackup,
    TuneBackupsV1,
)
from volstore.registry.core.lifecycle.commands import AskPlugins
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import DeleteNodePool, EndDrain, PutNodePool, SweepNode
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.nodes.removal import RemoveLostNode
from volstore.registry.core.notify.commands import RecordTold, SetReceivers
from volstore.registry.core.replicas.checks import CompareCopies
from volstore.registry.core.replicas.commands import ReplaceCopy, UseCopy
from volstore.registry.core.replicas.tunnel_moves import MoveIntoTunnel
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery, RestoreAsPreviewed, RestoreBackup
from volstore.registry.core.schedules.commands import RunSchedules
from volstore.registry.core.volume_backups.commands import (
    DeleteOthersBackups,
    ReadBackups,
    RemoveBackupTarget,
    RunBackups,
    SetUpBackups,
    SetUpBackupsWithMode,
    TuneBackups,
    YieldBackup,
)

MANAGEMENT_ALONE: frozenset[type] = frozenset(
    (
        PutAclPolicy,
        DeleteAclPolicy,
        PutAclTokenV1,
        DeleteAclToken,
        PutNamespaceV1,
        DeleteNamespace,
        PutJobPolicy,
        PutAclRole,
        DeleteAclRole,
        PutAclToken,
        PutNamespace,
        PutAuthMethod,
        DeleteAuthMethod,
        PutBindingRule,
        DeleteBindingRule,
        LogIn,
        PutClusterKeys,
        PutJoinToken,
        RemoveLostNode,
        PutLimitedJoinToken,
        SweepClaims,
        SweepClaimsOfGoneAllocations,
        AdoptRestore,
        ReplaceRegistry,
        RestoreBackupV1,
        RestoreBackupV2,
        ReplaceState,
        NoteLeader,
        AdoptLevel,
        BoundHistory,
        RecordTold,
        SetReceivers,
        SweepNode,
        AdvanceTime,
        FenceNodeV1,
        FenceNodeV2,
        FenceNode,
        DrainNode,
        CancelOperation,
        NoteRecoveryV1,
        NoteRecovery,
        ConfirmNodes,
        RestoreForeignBackup,
        RestoreBackup,
        RestoreAsPreviewed,
        ClaimAfterRestore,
        EndDrain,
        AskPlugins,
        RunSchedules,
        RunBackups,
        SetUpBackups,
        TuneBackupsV1,
        TuneBackups,
        SetUpBackupsWithMode,
        ReadBackups,
        DeleteOthersBackups,
        RemoveBackupTarget,
        YieldBackup,
        PutPausingClass,
        MakeRoom,
        PutClass,
        PutGuardedClass,
        DeleteClass,
        AssignCheckers,
        BeginFence,
        DeleteFenceDevice,
        PutFenceDevice,
        ReviewFence,
        SetFenceDevice,
        DistrustDevice,
        RequestPowerOff,
        NoteQuorumBrake,
        AwaitBoot,
        PutNodePool,
        DeleteNodePool,
        RegisterPlugin,
        DeregisterPlugin,
        ReplaceCopy,
        UseCopy,
        CompareCopies,
        MoveIntoTunnel,
    )
)
