"""Says which hosts may have volumes that the registry doesn't know of, after a restore or a recovery."""

from collections.abc import Collection

from volstore.registry.core.nodes.rows import Node
from volstore.registry.core.state import State


def silent_host(state: State, plugin_id: str, *, controllers: bool, but: str) -> str:
    """Return a node that may run the plugin and hasn't reported its volumes yet, or "" if there is none."""
    for id in state.attachments.unheard():
        node, host, loss = state.node(id), state.attachments.hosts.rows[id], state.attachments.loss
        if id == but or host.fenced or node is None:
            continue
        # The node may have got any plugin in the lost part of the log.
        outdated = loss is not None and host.reported_index < loss.index and node.create_index <= loss.checked_at
        if outdated or plugin_id in _plugins(node, controllers=controllers):
            return id
    return ""


def unchecked(state: State) -> str:
    """Return a text while there may be hosts that nobody knows (recovery.py), and otherwise ""."""
    loss = state.attachments.loss
    if loss is None or loss.checked_at:
        return ""
    return (
        f"{cause(state)}, so an unknown host may have volumes: see that each host with an agent is off or listed by "
        "volstore node status, then run volstore node hosts-checked"
    )


def cause(state: State) -> str:
    """Say why hosts may have more than the registry lists: a recovery or a restore."""
    loss = state.attachments.loss
    recovered = loss is not None and loss.recovered and loss.index > state.restored_at
    return "the cluster was recovered" if recovered else "a backup was restored"


def _plugins(node: Node, *, controllers: bool) -> Collection[str]:
    return node.controller_plugins if controllers else node.node_plugins


def silence(state: State, id: str) -> str:
    return f"{cause(state)}, and node {id} hasn't said yet what it has: start its agent{or_fence(id)}"


def or_fence(id: str) -> str:
    """Return the advice to fence the node. `for_people` keeps it only while the node is down."""
    return f", or, if that host is off for good: volstore node fence {id}"
