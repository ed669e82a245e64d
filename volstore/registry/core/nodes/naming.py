"""How texts name a node. Appliers store such texts, so these functions never change."""

import re

from volstore.registry.core.state import State

_HOST_NAME = re.compile(r"\w[\w.-]*", re.ASCII)


def node_name(state: State, id: str) -> str:
    """Return the node's name, or its ID if it has no name or is unknown."""
    node = state.node(id)
    return node.name if node is not None and node.name else id


def node_argument(state: State, id: str) -> str:
    """The word by which an advised command names the node: its name, or its ID if the name could mean another node."""
    name = node_name(state, id)
    is_clear = _HOST_NAME.fullmatch(name) and state.node_rows.names[name] == 1 and state.node(name) is None
    return name if is_clear else id


def host_name(state: State, node_id: str) -> str:
    """Return the node's name. A node that was removed is named by the beginning of its ID."""
    node = state.node(node_id)
    return node.name if node is not None and node.name else f"node {node_id[:8]}"
