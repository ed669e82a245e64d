"""The texts of 403: they name the missing right as a policy would grant it."""

from __future__ import annotations

from volstore.core.acl.callers import PERMISSION_DENIED
from volstore.core.store.errors import ApiError
from volstore.http.auth.rights import EVERY, Need
from volstore.http.json.parameters import Parameters
from volstore.http.server.declaration import Endpoint

_GONE = "404"
_MANAGEMENT = "a management token"
NODE_WRITE_OR_SECRET = 'node { policy = "write" }, or the secret of the node'


def text_of(error: ApiError, endpoint: Endpoint, query: Parameters) -> str:
    """The error's text, with the needed right if that is the reason."""
    if (error.status, error.text) != PERMISSION_DENIED:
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
