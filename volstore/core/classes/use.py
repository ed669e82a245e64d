"""The use of a class: who may, and the volume that it makes."""

from __future__ import annotations

from volstore.core.acl.callers import MOUNT, WRITE_VOLUME, Rights
from volstore.core.acl.rights import Acl
from volstore.core.state import State

_OF_VOLUMES = ("csi-list-volume", "csi-read-volume", MOUNT, WRITE_VOLUME)


def _acl_of_node(state: State, rights: Rights) -> Acl:
    """The rights from the policy of the node whose secret the caller showed; none for other callers."""
    node_id = state.access.node_of(rights.node_secret_hash)
    return state.access.acl_of_node(node_id) if node_id else Acl()


def usable_namespaces(state: State, rights: Rights) -> list[str]:
    """The namespaces whose classes the caller may see."""
    own = _acl_of_node(state, rights)
    names = (row.name for row in state.namespace_rows)
    return [name for name in names if rights.acl.allows_one(_OF_VOLUMES, name) or own.allows(MOUNT, name)]
