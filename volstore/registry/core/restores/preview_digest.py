"""The digest by which a restore knows that nobody has changed, since its preview, anything that it would undo.

The digest covers what people have declared. Claims, heartbeats and checks don't move it, because a restore leaves them
alone, and a busy cluster could otherwise never be restored.
"""

from collections.abc import Callable
from hashlib import blake2b
from operator import attrgetter
from typing import Any

import msgspec

from volstore.registry.core.belongings import DECLARED, TABLES
from volstore.registry.core.claims.access_modes import own_modes
from volstore.registry.core.state import State

_encoder = msgspec.msgpack.Encoder(enc_hook=dict, order="deterministic")
declared_fields = attrgetter(
    "name",
    "external_id",
    "plugin_id",
    "topologies",
    "mount_options",
    "secrets",
    "parameters",
    "context",
    "requested_capabilities",
    "requested_capacity_min",
    "requested_capacity_max",
    "requested_topologies",
    "meta",
    "extras",
    "create_index",
)
_DECLARED_PART: dict[str, Callable[[State, Any], object]] = {
    "volumes": lambda state, row: (declared_fields(row), own_modes(state, row)),
    "plugins": lambda state, row: row.is_registered or None,
    "fence_devices": lambda state, row: row.revision,
}
"""For the tables whose rows also mirror machines: the part of a row that people set, or None if there is none."""


def digest_of(state: State, *, keep_access: bool) -> str:
    """A restore with `keep_access` leaves the access control alone, so logins don't move its digest."""
    digest = blake2b(digest_size=16)
    for entry in TABLES:
        if entry.content != DECLARED or entry.compared is None or (keep_access and entry.table.startswith("acl-")):
            continue
        declared = _DECLARED_PART.get(entry.table)
        for row in sorted(entry.compared.rows(state), key=entry.compared.name):
            if (part := row if declared is None else declared(state, row)) is not None:
                digest.update(_encoder.encode((entry.table, entry.compared.name(row), part)))
    return digest.hexdigest()
