"""Appliers of roles, of tokens since level 3, and of sessions, which one-time tokens open."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import asdict, replace

from volstore.core.acl.apply import (
    EXPIRED_REMOVED_AT_ONCE,
    LATEST_DATE,
    LONGEST_TOKEN_NAME,
    description_errors,
    errors_refusal,
    name_errors,
)
from volstore.core.acl.commands import (
    DeleteAclRole,
    GrantAclToken,
    OfferSession,
    OpenSession,
    PutAclRole,
    PutClusterKeys,
)
from volstore.core.acl.rows import (
    CLIENT_TYPE,
    MANAGEMENT_TYPE,
    TOKEN_TYPES,
    AclRole,
    AclToken,
    ClusterKeys,
    GrantedToken,
    OneTimeToken,
)
from volstore.core.acl.tables import Access
from volstore.core.rules import Refusal, short
from volstore.core.state import State

MOST_POLICIES = 256
"""The most policies of one role or token."""
MOST_ROLES = 64
"""The most roles of one token."""
ONE_TIME_LIFE = 600 * 10**9
"""Lifetime of a one-time token, in nanoseconds."""

ROLE_NOT_FOUND = Refusal(404, "ACL role not found")
USED_OR_EXPIRED = Refusal(403, "Permission denied: the one-time token was used, or has expired")
SECRET_IN_USE = Refusal(409, "this secret is another token's or a node's: give another one")


def role_refusal(command: PutAclRole) -> Refusal | None:
    """The refusal of a role that is invalid in any state."""
    errors = [*name_errors(command.name), *description_errors(command.description)]
    if not command.policies:
        errors.append("at least one policy should be specified")
    return errors_refusal("role 0 invalid", errors)


def _put_role(state: State, command: PutAclRole) -> Refusal | None:
    access, name = state.access, short(command.name)
    refusal = role_refusal(command)
    if refusal is not None:
        return refusal
    old, named = access.roles.get(command.id), access.role_named(command.name)
    if (old is None) != command.new:
        return Refusal(409, f"role {command.id} already exists") if command.new else _no_role(command.id)
    if named is not None and named.id != command.id:
        return Refusal(400, f"role with name {name} already exists")
    missing = next((policy for policy in command.policies if policy not in access.policies.rows), None)
    if missing is not None:
        return Refusal(400, f"cannot find policy {short(missing)}")
    access.put_role(
        AclRole(
            id=command.id,
            name=command.name,
            description=command.description,
            policies=tuple(dict.fromkeys(command.policies)),
            create_index=old.create_index if old is not None else state.index,
            modify_index=state.index,
        )
    )
    return None


def _no_role(id: str) -> Refusal:
    return Refusal(404, f"cannot find role {short(id)}")


def _delete_role(state: State, command: DeleteAclRole) -> Refusal | None:
    """Tokens keep the ID of a deleted role; it grants nothing."""
    if command.id not in state.access.roles.rows:
        return ROLE_NOT_FOUND
    state.access.remove_role(command.id, state.index)
    return None


def grant_refusal(command: GrantAclToken) -> Refusal | None:
    """The refusal of a token that is invalid in any state."""
    errors = ["token name too long"] if len(command.name.encode()) > LONGEST_TOKEN_NAME else []
    granted = command.policies or command.roles
    if command.kind not in TOKEN_TYPES:
        errors.append("token type must be client or management")
    elif command.kind == CLIENT_TYPE and not (granted or command.node_id):
        errors.append("client token missing policies or roles")
    elif command.kind == MANAGEMENT_TYPE and granted:
        errors.append("management token cannot be associated with policies or roles")
    elif command.kind == MANAGEMENT_TYPE and command.node_id:
        errors.append("a management token may register any node: NodeID is for client tokens")
    return errors_refusal("token 0 invalid", errors)


def _grant_token(state: State, command: GrantAclToken) -> Refusal | None:
    access = state.access
    old = access.token(command.accessor_id, state.log_time)
    refusal = grant_refusal(command) or _change_refusal(access, old, command)
    if refusal is not None:
        return refusal
    roles: list[str] = []
    for named in command.roles:
        role = access.roles.get(named.id) if named.id else access.role_named(named.name)
        if role is None:
            return Refusal(400, f"cannot find role {short(named.id or named.name)}")
        roles.append(role.id)
    if old is None and command.accessor_id in access.tokens.rows:
        # It has expired: the new token must not inherit its sessions.
        access.remove_token(command.accessor_id, state.index)
    access.remove_expired(state.log_time, state.index, EXPIRED_REMOVED_AT_ONCE)
    granted: dict[str, Any] = {
        "name": command.name,
        "type": command.kind,
        "policies": command.policies,
        "roles": tuple(dict.fromkeys(roles)),
        "node_id": command.node_id,
        "global_": command.global_,
        "modify_index": state.index,
    }
    if old is not None:
        access.put_token(GrantedToken(**{**asdict(old), "ttl": ttl_of(old), **granted}))
        return None
    token = GrantedToken(
        accessor_id=command.accessor_id,
        secret_hash=command.secret_hash,
        create_time=state.stamp,
        expiration_time=command.expiration_time or expiration_date(state, command.lasts),
        ttl=command.ttl,
        sealed=command.sealed,
        create_index=state.index,
        **granted,
    )
    access.put_token(token, expires=state.log_time + command.lasts if command.lasts else 0)
    return None


def expiration_date(state: State, ttl: int) -> int:
    """The token's expiration date for users; 0 for never."""
    return min(max(state.stamp + ttl, 1), LATEST_DATE) if ttl else 0


def ttl_of(token: AclToken) -> int:
    """The requested TTL in nanoseconds; 0 for none."""
    if isinstance(token, GrantedToken):
        return token.ttl
    return token.expiration_time - token.create_time if token.expiration_time else 0


def _change_refusal(access: Access, old: AclToken | None, command: GrantAclToken) -> Refusal | None:
    accessor_id = short(command.accessor_id)
    if old is None:
        if not command.secret_hash:
            return Refusal(404, f"cannot find token {accessor_id}")
        return SECRET_IN_USE if access.knows_secret(command.secret_hash) else None
    if command.secret_hash not in (b"", old.secret_hash):
        return Refusal(409, f"token {accessor_id} already exists, and its secret cannot be changed: make a new one")
    if isinstance(old, GrantedToken) and old.parent:
        return Refusal(400, f"{accessor_id} is a session: it has the rights of token {old.parent}, change that one")
    if old.global_ != command.global_:
        return Refusal(400, f"cannot toggle global mode of {accessor_id}")
    if command.ttl and command.ttl != ttl_of(old):
        return Refusal(400, f"cannot update expiration TTL of {accessor_id}: make a new token instead")
    # Clients repeat dates with a precision of seconds.
    if command.expiration_time and command.expiration_time // 10**9 != access.expiration_date(old) // 10**9:
        return Refusal(400, f"cannot update expiration time of {accessor_id}: make a new token instead")
    return None


def _offer_session(state: State, command: OfferSession) -> Refusal | None:
    access = state.access
    token = access.token(command.accessor_id, state.log_time)
    if token is None:
        return Refusal(404, f"cannot find token {short(command.accessor_id)}")
    if access.origin(token) is not token:  # otherwise a session could renew itself for ever
        return Refusal(400, "a session can't offer another one: ask with the token itself")
    if access.knows_secret(command.secret_hash):
        return SECRET_IN_USE
    access.remove_expired(state.log_time, state.index, EXPIRED_REMOVED_AT_ONCE)
    access.put_one_time(
        OneTimeToken(
            accessor_id=token.accessor_id,
            secret_hash=command.secret_hash,
            expires=state.log_time + ONE_TIME_LIFE,
            expiration_time=expiration_date(state, ONE_TIME_LIFE),
            create_index=state.index,
        )
    )
    return None


def session_refusal(state: State, command: object) -> Refusal | None:
    """The refusal if no session can be opened at `now` (log time)."""
    if not isinstance(command, OpenSession):
        return None
    row = state.access.one_time_of(command.one_time_hash, state.log_time)
    token = None if row is None else state.access.token(row.accessor_id, state.log_time)
    return USED_OR_EXPIRED if token is None else None


def _open_session(state: State, command: OpenSession) -> Refusal | None:
    access = state.access
    refusal = session_refusal(state, command)
    row = access.one_time_of(command.one_time_hash, state.log_time)
    if refusal is not None or row is None:
        return refusal
    if access.knows_secret(command.secret_hash) or command.accessor_id in access.tokens.rows:
        return SECRET_IN_USE
    access.remove_one_time(row.accessor_id)
    parent = access.tokens.rows[row.accessor_id]
    session = GrantedToken(
        accessor_id=command.accessor_id,
        secret_hash=command.secret_hash,
        name=parent.name,
        global_=parent.global_,
        create_time=state.stamp,
        create_index=state.index,
        modify_index=state.index,
        parent=parent.accessor_id,
    )
    end, date = state.log_time + command.lasts, expiration_date(state, command.lasts)
    last = access.expiry(parent)
    if last and last < end:
        end, date = last, access.expiration_date(parent)
    access.make_room(session.family, state.index)
    access.put_token(replace(session, expiration_time=date), expires=end)
    return None


def _put_keys(state: State, command: PutClusterKeys) -> Refusal | None:
    if state.access.cluster_keys.modify_index != command.if_modify_index:
        return Refusal(409, "the cluster's keys have changed meanwhile")
    state.access.keys.put(ClusterKeys(holders=command.holders, current=command.current, modify_index=state.index))
    return None


APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    PutClusterKeys: _put_keys,
    PutAclRole: _put_role,
    DeleteAclRole: _delete_role,
    GrantAclToken: _grant_token,
    OfferSession: _offer_session,
    OpenSession: _open_session,
}
