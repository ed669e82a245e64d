"""The commands that need management on purpose."""

from volstore.core.acl.commands import (
    DeleteAclPolicy,
    DeleteAclRole,
    DeleteAclToken,
    GrantAclToken,
    PutAclPolicy,
    PutAclRole,
    PutClusterKeys,
    PutJobPolicy,
)
from volstore.core.acl.methods import DeleteAuthMethod, DeleteBindingRule, LogIn, PutAuthMethod, PutBindingRule
from volstore.core.acl.namespaces import DeleteNamespace, StoreNamespace
from volstore.core.attachments.commands import CancelOperation, FenceHost, FenceHostV2
from volstore.core.backups.commands import ConfirmHosts, NoteRecoveryV2, RestoreBackup, RestoreElsewhere, RestoreState
from volstore.core.claims.commands import FreeClaims, SweepClaims
from volstore.core.cluster_commands import AdoptLevel, AdvanceTime, NoteLeader
from volstore.core.history.commands import BoundHistory
from volstore.core.legacy.commands import (
    AdoptRestore,
    DrainNode,
    FenceNode,
    NoteRecovery,
    PutAclToken,
    PutNamespace,
    ReplaceRegistry,
    ReplaceState,
)
from volstore.core.nodes.commands import DeleteNodePool, EndDrain, PutNodePool, SweepNode

MANAGEMENT_ALONE: frozenset[type] = frozenset(
    (
        PutAclPolicy,
        DeleteAclPolicy,
        PutAclToken,
        DeleteAclToken,
        PutNamespace,
        DeleteNamespace,
        PutJobPolicy,
        PutAclRole,
        DeleteAclRole,
        GrantAclToken,
        StoreNamespace,
        PutAuthMethod,
        DeleteAuthMethod,
        PutBindingRule,
        DeleteBindingRule,
        LogIn,
        PutClusterKeys,
        SweepClaims,
        FreeClaims,
        AdoptRestore,
        ReplaceRegistry,
        RestoreBackup,
        ReplaceState,
        NoteLeader,
        AdoptLevel,
        BoundHistory,
        SweepNode,
        AdvanceTime,
        FenceNode,
        FenceHost,
        FenceHostV2,
        DrainNode,
        CancelOperation,
        NoteRecovery,
        NoteRecoveryV2,
        ConfirmHosts,
        RestoreElsewhere,
        RestoreState,
        EndDrain,
        PutNodePool,
        DeleteNodePool,
    )
)
