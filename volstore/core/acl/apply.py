"""Appliers of access control and namespaces, and their refusals, in Nomad's words where Nomad has the case."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from msgspec.structs import asdict, replace

from volstore.core.acl.commands import (
    BootstrapAcl,
    DeleteAclPolicy,
    DeleteAclToken,
    DeleteNamespace,
    PutAclPolicy,
    PutAclToken,
    PutJobPolicy,
    PutNamespace,
    StoreNamespace,
)
from volstore.core.acl.rows import (
    CLIENT_TYPE,
    MANAGEMENT_TYPE,
    TOKEN_TYPES,
    AclPolicy,
    AclToken,
    Bootstrapped,
    JobAcl,
    JobPolicy,
)
from volstore.core.model import DEFAULT_NAMESPACE, FullNamespace, Namespace
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.volumes.queries import VolumeQuery

LONGEST_DESCRIPTION = 256
LONGEST_TOKEN_NAME = 256
LATEST_DATE = 2**63 - 1
"""Nanoseconds since 1970, in the year 2262: the latest date that a row can hold."""
EXPIRED_REMOVED_AT_ONCE = 64
"""The most expired tokens removed with each change of a token. More than one, so that they don't pile up."""

_NAME = re.compile(r"[a-zA-Z0-9-]{1,128}", re.ASCII)
"""Names of policies and namespaces."""


def errors_refusal(what: str, errors: list[str]) -> Refusal | None:
    """A refusal that lists all errors, as Go's multierror does."""
    if not errors:
        return None
    count = "1 error" if len(errors) == 1 else f"{len(errors)} errors"
    return Refusal(400, f"{what}: {count} occurred:\n" + "".join(f"\t* {error}\n" for error in errors) + "\n")


def name_errors(name: str) -> list[str]:
    return [] if _NAME.fullmatch(name) else [f"invalid name '{short(name)}'"]


def description_errors(description: str) -> list[str]:
    too_long = len(description.encode()) > LONGEST_DESCRIPTION
    return [f"description longer than {LONGEST_DESCRIPTION}"] if too_long else []


def policy_refusal(name: str, description: str, unreadable: str | None = None) -> Refusal | None:
    """The refusal of a policy that is invalid in any state. `unreadable`: the error of parsing its rules."""
    errors = [] if unreadable is None else [f"failed to parse rules: {unreadable}"]
    return errors_refusal("policy 0 invalid", [*name_errors(name), *errors, *description_errors(description)])


def namespace_refusal(name: str, description: str) -> Refusal | None:
    return errors_refusal("invalid namespace", [*name_errors(name), *description_errors(description)])


def token_refusal(command: PutAclToken) -> Refusal | None:
    """The refusal of a token that is invalid in any state."""
    errors = ["token name too long"] if len(command.name.encode()) > LONGEST_TOKEN_NAME else []
    if command.kind not in TOKEN_TYPES:
        errors.append("token type must be client or management")
    elif command.kind == CLIENT_TYPE and not command.policies:
        errors.append("client token missing policies")
    elif command.kind == MANAGEMENT_TYPE and command.policies:
        errors.append("management token cannot be associated with policies")
    return errors_refusal("token 0 invalid", errors)


def bootstrap_refusal(state: State, command: object) -> Refusal | None:
    done = state.access.bootstrapped
    if done is not None and isinstance(command, BootstrapAcl) and command.reset_index != done.index:
        return Refusal(400, f"ACL bootstrap already done (reset index: {done.index})")
    return None


def _bootstrap(state: State, command: BootstrapAcl) -> Refusal | None:
    refusal = bootstrap_refusal(state, command)
    if refusal is not None:
        return refusal
    state.access.put_token(
        AclToken(
            accessor_id=command.accessor_id,
            secret_hash=command.secret_hash,
            name="Bootstrap Token",
            type=MANAGEMENT_TYPE,
            global_=True,
            create_time=state.stamp,
            create_index=state.index,
            modify_index=state.index,
        ),
        expires=0,
    )
    state.access.bootstrap(Bootstrapped(index=state.index, accessor_id=command.accessor_id))
    return None


def _put_policy(state: State, command: PutAclPolicy) -> Refusal | None:
    refusal = policy_refusal(command.name, command.description)
    if refusal is not None:
        return refusal
    old = state.access.policies.get(command.name)
    state.access.put_policy(
        AclPolicy(
            name=command.name,
            description=command.description,
            text=command.text,
            rules=command.rules,
            create_index=old.create_index if old is not None else state.index,
            modify_index=state.index,
        )
    )
    return None


def job_refusal(job: JobAcl) -> Refusal | None:
    """A job ACL must name the namespace first, then the job, and so on."""
    named = (("Task", job.task, "Group", job.group), ("Group", job.group, "JobID", job.job_id))
    errors = [
        f"JobACL: {above} must be set to set {below}"
        for below, given, above, needed in (*named, ("JobID", job.job_id, "Namespace", job.namespace))
        if given and not needed
    ]
    return errors_refusal("policy 0 invalid", errors)


def _put_job_policy(state: State, command: PutJobPolicy) -> Refusal | None:
    put = PutAclPolicy(command.name, command.description, command.text, command.rules)
    refusal = job_refusal(command.job_acl) or _put_policy(state, put)
    if refusal is None:
        row = state.access.policies.rows[command.name]
        state.access.put_policy(JobPolicy(**asdict(row), job_acl=command.job_acl))
    return refusal


def _delete_policy(state: State, command: DeleteAclPolicy) -> Refusal | None:
    """Deleting a missing policy succeeds."""
    if state.access.policies.get(command.name) is not None:
        state.access.remove_policy(command.name, state.index)
    return None


def _put_token(state: State, command: PutAclToken) -> Refusal | None:
    refusal = token_refusal(command)
    if refusal is not None:
        return refusal
    old = state.access.token(command.accessor_id, state.log_time)
    refusal = _change_refusal(old, command)
    if refusal is not None:
        return refusal
    state.access.remove_expired(state.log_time, state.index, EXPIRED_REMOVED_AT_ONCE)
    made = old or AclToken(
        accessor_id=command.accessor_id,
        secret_hash=command.secret_hash,
        create_time=state.stamp,
        expiration_time=min(max(state.stamp + command.ttl, 1), LATEST_DATE) if command.ttl else 0,
        create_index=state.index,
    )
    state.access.put_token(
        replace(
            made,
            name=command.name,
            type=command.kind,
            policies=command.policies,
            global_=command.global_,
            modify_index=state.index,
        ),
        expires=None if old is not None else state.log_time + command.ttl if command.ttl else 0,
    )
    return None


def _change_refusal(old: AclToken | None, command: PutAclToken) -> Refusal | None:
    if command.secret_hash:
        return Refusal(409, f"token {command.accessor_id} already exists") if old is not None else None
    if old is None:
        return Refusal(404, f"cannot find token {short(command.accessor_id)}")
    if old.global_ != command.global_:
        return Refusal(400, f"cannot toggle global mode of {old.accessor_id}")
    if command.ttl:
        return Refusal(400, f"cannot change the expiration time of {old.accessor_id}: make a new token instead")
    return None


def _delete_token(state: State, command: DeleteAclToken) -> Refusal | None:
    if state.access.token(command.accessor_id) is None:
        return Refusal(400, f"Cannot delete nonexistent tokens: {short(command.accessor_id)}")
    state.access.remove_token(command.accessor_id, state.index)
    return None


def _put_namespace(state: State, command: PutNamespace) -> Refusal | None:
    refusal = namespace_refusal(command.name, command.description)
    if refusal is not None:
        return refusal
    old = state.namespace(command.name)
    state.put_namespace(
        Namespace(
            name=command.name,
            description=command.description,
            create_index=old.create_index if old is not None else state.index,
            modify_index=state.index,
        )
    )
    return None


def _store_namespace(state: State, command: StoreNamespace) -> Refusal | None:
    refusal = _put_namespace(state, PutNamespace(command.name, command.description))
    row = state.namespace(command.name)
    if refusal is not None or row is None:
        return refusal
    state.put_namespace(
        FullNamespace(
            name=row.name,
            description=row.description,
            create_index=row.create_index,
            modify_index=row.modify_index,
            meta=command.meta,
            capabilities=command.capabilities,
            node_pools=command.node_pools,
            vault=command.vault,
            consul=command.consul,
        )
    )
    return None


def _delete_namespace(state: State, command: DeleteNamespace) -> Refusal | None:
    """Refused while the namespace has volumes or allocations."""
    name = short(command.name)
    if command.name == DEFAULT_NAMESPACE:
        return Refusal(400, "validation: the default namespace cannot be deleted")
    if state.namespace(command.name) is None:
        return Refusal(404, f"namespace not found: {name}")
    volume = next(state.volumes(VolumeQuery(namespace=command.name)), None)
    if volume is not None:
        return Refusal(409, f"namespace {name} has volumes, {volume.id} among them: deregister them first")
    allocation = next(iter(state.allocations(namespace=command.name)), None)
    if allocation is not None:
        return Refusal(409, f"namespace {name} has allocations, {allocation.id} among them: they must go first")
    state.remove_namespace(command.name)
    return None


APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    BootstrapAcl: _bootstrap,
    PutAclPolicy: _put_policy,
    DeleteAclPolicy: _delete_policy,
    PutAclToken: _put_token,
    DeleteAclToken: _delete_token,
    PutNamespace: _put_namespace,
    DeleteNamespace: _delete_namespace,
    PutJobPolicy: _put_job_policy,
    StoreNamespace: _store_namespace,
}
