"""Checks a caller's rights against the needs that an endpoint declares, and names a missing one."""

from __future__ import annotations

from volstore.core.acl.callers import PERMISSION_DENIED
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.http.auth.caller import permission_denied
from volstore.http.auth.rights import EVERY, Need, nothing
from volstore.http.json.parameters import Parameters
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


# The texts of 403: they name the missing right as a policy would grant it.


_GONE = "404"
_MANAGEMENT = "a management token"
NODE_WRITE_OR_SECRET = 'node { policy = "write" }, or the secret of the node'


def text_of(error: ApiError, endpoint: Endpoint, query: Parameters) -> str:
    """The error's text, with the needed right if that is the reason."""
    if (error.status, error.text) != (PERMISSION_DENIED.status, PERMISSION_DENIED.text):
        return error.text
    return f"{error.text}: this takes {_words(endpoint, query.namespace)}"


def never_as_gone(text: str) -> str:
    """The text of an error other than 404. Terraform's provider forgets a volume if a failed read of it has these
    digits anywhere, as in a name, an index or a request's ID."""
    return text.replace(_GONE, "4.0.4")


def _words(endpoint: Endpoint, namespace: str) -> str:
    where = "some namespace" if namespace == EVERY else f'namespace "{namespace}"'
    if _GONE in namespace:
        where = "the request's namespace"
    if endpoint.denial:
        return endpoint.denial.replace("{namespace}", where)
    need = endpoint.need
    if not isinstance(need, Need):
        return _MANAGEMENT
    ways = []
    if need.one_of:
        ways.append(f"{' or '.join(need.one_of)} in {where}")
    if need.area is not None:
        ways.append(f'{need.area[0]} {{ policy = "{need.area[1]}" }}')
    return ", or ".join(ways)
