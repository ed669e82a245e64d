"""The bootstrap makes the first management token: once, or again if the operator allows it."""

from __future__ import annotations

import hmac
import re
import uuid

from volstore.core.acl.apply import bootstrap_refusal
from volstore.core.acl.commands import BootstrapAcl
from volstore.core.acl.grants import SECRET_IN_USE
from volstore.core.commands import Command
from volstore.core.errors import ApiError
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.http.endpoints.acl_bodies import UuidKind, secret_as
from volstore.http.endpoints.acl_tokens import draw, made
from volstore.http.endpoints.acl_views import AclTokenView
from volstore.http.json.reader import read_json
from volstore.http.json.shape import Misshapen
from volstore.http.server.call import Call
from volstore.http.server.caller import hash_secret
from volstore.http.server.declaration import Write
from volstore.http.server.rights import must_be_on, nothing

_BOOTSTRAP = secret_as("BootstrapSecret")


def _bootstrap(call: Call) -> Command:
    """Make the token, with the operator's secret or a new one."""
    must_be_on(call)
    secret = read_json(call.body or b"{}", _BOOTSTRAP).secret
    if secret:
        try:
            UuidKind().read(secret)
        except Misshapen:
            raise ApiError(400, "invalid acl token: BootstrapSecret must be a UUID") from None
        call.drawn.append(secret)
    secret_hash = hash_secret(secret) if secret else draw(call)
    return BootstrapAcl(str(uuid.uuid4()), secret_hash, _reset_index(call))


def _foreseen(state: State, command: Command) -> Refusal | None:
    assert isinstance(command, BootstrapAcl)
    refusal = bootstrap_refusal(state, command)
    return refusal or (SECRET_IN_USE if state.access.knows_secret(command.secret_hash) else None)


def _reset_index(call: Call) -> int:
    """The index in the operator's reset file, which allows another bootstrap; 0 if there is no valid file."""
    file = call.service.settings.bootstrap_reset
    if file is None:
        return 0
    try:
        text = file.read_text(encoding="ascii").strip()
        found = re.fullmatch(r"([0-9]{1,18})( [0-9a-f]+)?", text)
        if found is None:
            raise ValueError("it must hold an index and nothing else")
        if not hmac.compare_digest(text, call.service.settings.reset_text(int(found[1]))):
            raise ValueError("this node's present key didn't sign it: write it with volstore operator reset-bootstrap")
        return int(found[1])
    except FileNotFoundError:
        return 0
    except (OSError, ValueError) as error:
        call.warn("acl_bootstrap_reset_unreadable", file=str(file), reason=str(error))
        return 0


BOOTSTRAP = Write(
    name="bootstrapAcl",
    need=nothing,
    summary="Make the first management token",
    answer=AclTokenView,
    command=_bootstrap,
    before_body=nothing,
    body=_BOOTSTRAP,
    foresee=_foreseen,
    render=made,
    index_only=True,
)
