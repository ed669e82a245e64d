"""Decides who may execute a command. Called when a request arrives, and again in `apply`, at the command's index.

A table maps commands to the rights that they need. Pure functions of the state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from volstore.core.acl.callers import (
    HOST_VOLUME_CREATE,
    HOST_VOLUME_DELETE,
    HOST_VOLUME_REGISTER,
    MOUNT,
    WRITE_VOLUME,
    Rights,
    may_join,
    rights_of,
)
from volstore.core.acl.commands import (
    BootstrapAcl,
    Caller,
    OfferSession,
    OpenSession,
)
from volstore.core.attachments.commands import (
    CloseAttempt,
    EndAttempt,
    FinishAttempt,
    PutManagedNode,
    ReportAttachments,
    ReportHost,
    ReportOutcome,
    SettleAttempt,
)
from volstore.core.claims.holders import claims_of
from volstore.core.commands import (
    AbandonRestore,
    BeginRestore,
    ClaimVolume,
    Command,
    CommitRestore,
    DeleteAllocation,
    DeleteNode,
    DeregisterVolume,
    DetachVolume,
    MergeVolumes,
    PutAllocations,
    PutNode,
    PutVolumes,
    RegisterVolumes,
    ReleaseClaim,
    ReportAllocations,
    RestorePiece,
    SetNodeStatus,
    StoreAllocations,
    StoreAllocationsV2,
    TakeClaim,
    UpdateVolumes,
    UseVolume,
    UseVolumeV2,
)
from volstore.core.host_volumes.commands import DeleteGroupClaim, DeleteHostVolume, PutHostVolume, ReportHostVolume
from volstore.core.model import Allocation
from volstore.core.nodes.commands import (
    DescribeNode,
    ReportNode,
    SetEligibility,
    UpdateDrain,
    UpdateDrainV2,
)
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.volumes.register import moves_kept_secrets

TOKEN_NOT_FOUND = Refusal(403, "ACL token not found")
PERMISSION_DENIED = Refusal(403, "Permission denied")


def check_caller(state: State, caller: Caller | None, command: Command) -> Refusal | None:
    """The refusal if `caller` may not execute `command` at `now` (log time), otherwise None."""
    if caller is None:
        return None
    rights = rights_of(state, caller, state.log_time)
    if rights is None:
        return TOKEN_NOT_FOUND
    return None if may(state, rights, command) else PERMISSION_DENIED


def may(state: State, rights: Rights, command: Command) -> bool:
    """Commands that aren't in the table need management, so a forgotten one is safe."""
    if rights.acl.management:
        return True
    allowed = ALLOWED.get(type(command))
    return allowed is not None and allowed(state, rights, command)


def _register(state: State, rights: Rights, command: RegisterVolumes) -> bool:
    return rights.acl.allows(WRITE_VOLUME, command.namespace) and rights.acl.allows_area("plugin", "read")


def _merge(state: State, rights: Rights, command: MergeVolumes | UpdateVolumes) -> bool:
    namespaces = {volume.namespace for volume in command.volumes}
    return rights.acl.allows_area("plugin", "read") and all(
        rights.acl.allows(WRITE_VOLUME, namespace) for namespace in namespaces
    )


def _update(state: State, rights: Rights, command: UpdateVolumes) -> bool:
    """Sending secrets to another place needs the right to see them."""
    return _merge(state, rights, command) and all(
        _may_mount(rights, volume.namespace) for volume in command.volumes if moves_kept_secrets(state, volume)
    )


def _put_volumes(state: State, rights: Rights, command: PutVolumes) -> bool:
    """As for UpdateVolumes, if it keeps secrets."""
    return _merge(state, rights, command) and all(
        _may_mount(rights, volume.namespace)
        for volume in (command.volumes if command.keep_secrets else ())
        if moves_kept_secrets(state, volume, command.empty.get((volume.namespace, volume.id), ()))
    )


def _deregister(state: State, rights: Rights, command: DeregisterVolume) -> bool:
    return rights.acl.allows(WRITE_VOLUME, command.namespace)


def _may_mount(rights: Rights, namespace: str) -> bool:
    return rights.acl.allows(MOUNT, namespace) and rights.acl.allows_area("plugin", "read")


def _claim(state: State, rights: Rights, command: ClaimVolume | TakeClaim | UseVolume | ReleaseClaim) -> bool:
    if _may_mount(rights, command.namespace):
        return True
    return _is_node_of_all(state, rights, _nodes_of_claim(state, command))


def _nodes_of_claim(state: State, command: ClaimVolume | TakeClaim | UseVolume | ReleaseClaim) -> set[str]:
    """All nodes that the command concerns: a node's secret must be valid for each of them."""
    found = {command.node_id} if command.node_id else set()
    allocation = state.allocation(command.allocation_id)
    if allocation is not None:
        found.add(allocation.node_id)
    volume = state.volume(command.namespace, command.id)
    if volume is not None:
        found |= {claim.node_id for claim in claims_of(volume, command.allocation_id)}
    return found


def _detach(state: State, rights: Rights, command: DetachVolume) -> bool:
    return _may_mount(rights, command.namespace) or _is_node_of_all(state, rights, {command.node_id})


def _put_node(state: State, rights: Rights, command: PutNode | PutManagedNode | ReportNode) -> bool:
    """A known node proves its identity by its secret, in the report or as its token. An unknown one can't yet."""
    if rights.acl.allows_area("node", "write") or may_join(state, rights, command.node.id):
        return True
    known = state.node(command.node.id)
    if known is None or not known.secret_hash:
        return False
    return known.secret_hash in (rights.node_secret_hash, command.node.secret_hash)


def _change_node(state: State, rights: Rights, command: SetNodeStatus | DeleteNode) -> bool:
    return rights.acl.allows_area("node", "write") or _is_node_of_all(state, rights, {command.id})


def _operate_node(state: State, rights: Rights, command: UpdateDrain | SetEligibility) -> bool:
    """For operators, not for nodes: it may take volumes from running allocations."""
    return rights.acl.allows_area("node", "write")


def _put_host_volume(state: State, rights: Rights, command: PutHostVolume) -> bool:
    """Registering can give access to any directory of the node, so it needs a right of its own."""
    right = HOST_VOLUME_REGISTER if command.volume.registered else HOST_VOLUME_CREATE
    return rights.acl.allows(right, command.volume.namespace)


def _delete_host_volume(state: State, rights: Rights, command: DeleteHostVolume) -> bool:
    """Needs the right in the volume's namespace. If there is no such volume, the right in any namespace is enough to
    learn that."""
    volume = state.host_volumes.get(command.id)
    if volume is not None:
        return rights.acl.allows(HOST_VOLUME_DELETE, volume.namespace)
    return any(rights.acl.allows(HOST_VOLUME_DELETE, namespace.name) for namespace in state.namespaces())


def _delete_group_claim(state: State, rights: Rights, command: DeleteGroupClaim) -> bool:
    claim = state.host_volumes.claims.get(command.id)
    if claim is not None:
        return rights.acl.allows(HOST_VOLUME_DELETE, claim.namespace)
    return any(rights.acl.allows(HOST_VOLUME_DELETE, namespace.name) for namespace in state.namespaces())


def _put_allocations(state: State, rights: Rights, command: PutAllocations) -> bool:
    """A node reports its own allocations. It can't take over another node's."""
    if rights.acl.allows_area("node", "write"):
        return True
    known = (state.allocation(allocation.id) for allocation in command.allocations)
    nodes = {allocation.node_id for allocation in (*command.allocations, *known) if allocation is not None}
    return _is_node_of_all(state, rights, nodes)


def _report_allocations(state: State, rights: Rights, command: ReportAllocations | StoreAllocations) -> bool:
    """A node reports the status of allocations that were placed on it. Placing one by its secret alone would give it
    the secrets of the namespace's volumes. So that needs a policy of the node itself that lets it mount volumes."""
    if rights.acl.allows_area("node", "write"):
        return True
    nodes: set[str] = set()
    for new in command.allocations:
        old = state.allocation(new.id)
        nodes |= {new.node_id} if old is None else {new.node_id, old.node_id}
        if not _was_placed(old, new) and not state.access.acl_of_node(new.node_id).allows(MOUNT, new.namespace):
            return False
    return _is_node_of_all(state, rights, nodes)


def _was_placed(old: Allocation | None, new: Allocation) -> bool:
    """Whether `new` is a report of an existing allocation with the same node, job and namespace, and doesn't revive an
    ended one."""
    if old is None or (old.ended and not new.ended):
        return False
    return (old.node_id, old.job_id, old.namespace) == (new.node_id, new.job_id, new.namespace)


def _delete_allocation(state: State, rights: Rights, command: DeleteAllocation) -> bool:
    if rights.acl.allows_area("node", "write"):
        return True
    known = state.allocation(command.id)
    return known is not None and _is_node_of_all(state, rights, {known.node_id})


def _once(state: State, rights: Rights, command: Command) -> bool:
    """Allowed for everybody: there is no token yet, or the command carries a one-time one. Its applier refuses a second
    use."""
    return True


def _own_token(state: State, rights: Rights, command: OfferSession) -> bool:
    return rights.token is not None and rights.token.accessor_id == command.accessor_id


def _operate(state: State, rights: Rights, command: Command) -> bool:
    """No request makes these commands directly. A restore needs management from its beginning."""
    return rights.acl.allows_area("operator", "write")


def _is_node_of_all(state: State, rights: Rights, node_ids: set[str]) -> bool:
    """Whether the caller showed the secret of each of these nodes, and there is one."""
    if not rights.node_secret_hash or not node_ids:
        return False
    nodes = [state.node(node_id) for node_id in node_ids]
    return all(node is not None and node.secret_hash == rights.node_secret_hash for node in nodes)


def _report_attachments(state: State, rights: Rights, command: ReportAttachments) -> bool:
    return _is_node_of_all(state, rights, {command.node_id})


def _report_host_volume(state: State, rights: Rights, command: ReportHostVolume) -> bool:
    return _is_node_of_all(state, rights, {command.node_id})


def _report_outcome(state: State, rights: Rights, command: ReportOutcome) -> bool:
    """Any node may learn that an operation has ended."""
    call = state.attachments.call(command.id)
    if call is None:
        return bool(rights.node_secret_hash)
    return any(_is_node_of_all(state, rights, {node_id}) for node_id in call.executors)


ALLOWED: dict[type, Callable[[State, Rights, Any], bool]] = {
    RegisterVolumes: _register,
    MergeVolumes: _merge,
    UpdateVolumes: _update,
    PutVolumes: _put_volumes,
    DeregisterVolume: _deregister,
    ClaimVolume: _claim,
    TakeClaim: _claim,
    UseVolume: _claim,
    UseVolumeV2: _claim,
    ReleaseClaim: _claim,
    DetachVolume: _detach,
    PutNode: _put_node,
    PutManagedNode: _put_node,
    ReportNode: _put_node,
    DescribeNode: _put_node,
    UpdateDrain: _operate_node,
    UpdateDrainV2: _operate_node,
    SetEligibility: _operate_node,
    PutHostVolume: _put_host_volume,
    DeleteHostVolume: _delete_host_volume,
    ReportHostVolume: _report_host_volume,
    DeleteGroupClaim: _delete_group_claim,
    ReportAttachments: _report_attachments,
    ReportOutcome: _report_outcome,
    SettleAttempt: _report_outcome,
    EndAttempt: _report_outcome,
    CloseAttempt: _report_outcome,
    FinishAttempt: _report_outcome,
    ReportHost: _report_attachments,
    SetNodeStatus: _change_node,
    DeleteNode: _change_node,
    PutAllocations: _put_allocations,
    ReportAllocations: _report_allocations,
    StoreAllocations: _report_allocations,
    StoreAllocationsV2: _report_allocations,
    DeleteAllocation: _delete_allocation,
    BootstrapAcl: _once,
    OpenSession: _once,
    OfferSession: _own_token,
    **dict.fromkeys((BeginRestore, RestorePiece, CommitRestore, AbandonRestore), _operate),
}
