"""A caller's share of Idempotency-Keys, and whether it has a quota of rows."""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.log_format import Idempotency
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.store.idempotency import TOO_MANY_OF_ONE
from volstore.http.server.call import Call


def key_of(call: Call, idempotency: Idempotency) -> Idempotency:
    """The idempotency key with its caller. Tokens that count as one caller have separate keys. Raises ApiError if the
    caller is unknown or has too many keys."""
    state = call.service.registry.state
    if call.caller.anonymous:
        raise ApiError(400, "validation: an Idempotency-Key is kept for the token that sends it: send one, or no key")
    key = replace(idempotency, caller=call.caller.name(state))
    if call.caller.accessor_id and key.caller != f"token {call.caller.accessor_id}":
        key = replace(key, key=f"{call.caller.accessor_id} {key.key}")
    if state.outcomes.has_its_share(key.caller) and state.outcomes.find(key, state.log_time) is None:
        raise ApiError(429, TOO_MANY_OF_ONE, retry_after=1)
    return key


def has_quota(call: Call) -> bool:
    """Schedulers and management have none, and no lane: they can make any number of nodes anyway."""
    return not call.caller.rights(call.service.registry.state).acl.allows_area("node", "write")


def is_repeated(state: State, key: Idempotency | None) -> bool:
    return key is not None and state.outcomes.find(key, state.log_time) is not None
