"""Checks a caller's rights against the needs that an endpoint declares."""

from __future__ import annotations

from volstore.core.state import State
from volstore.http.auth.caller import permission_denied
from volstore.http.auth.rights import nothing
from volstore.http.server.call import Call
from volstore.http.server.declaration import Endpoint, Write


def admit(call: Call, endpoint: Endpoint, state: State) -> None:
    """Check before the body is read. Raises ApiError (403) if the caller lacks the right for any body."""
    authorize(call, endpoint, state)
    if not isinstance(endpoint, Write) or endpoint.body is None or not call.caller.restricted:
        return
    rights = call.caller.rights(state)
    if not (rights.acl.management or endpoint.before_body(call, state, rights)):
        raise permission_denied()


def authorize(call: Call, endpoint: Endpoint, state: State) -> None:
    """Raises ApiError (403) unless the caller has the right in `state`. For a write it depends on the command:
    `core.acl.check` decides, here and again in `apply`.
    """
    if not call.caller.restricted or endpoint.need is nothing:
        return
    rights = call.caller.rights(state)
    if rights.acl.management or isinstance(endpoint, Write):
        return
    if not endpoint.need(call, state, rights):
        raise permission_denied()
