"""Which nodes can make which calls to a plugin's controller, and how many at once."""

from __future__ import annotations

from typing import NamedTuple

from volstore.core.nodes.rows import Node, calls_attribute, controller_calls, expansion_attribute, full, reported
from volstore.core.state import State
from volstore.core.store import levels

ATTACH, CREATE_DELETE, CLONE = "supports_attach_detach", "supports_create_delete", "supports_clone"
SNAPSHOT, LIST_SNAPSHOTS = "supports_create_delete_snapshot", "supports_list_snapshots"
LIST_VOLUMES, EXPAND = "supports_list_volumes", "supports_expand"
"""Abilities, as the fields of ControllerFlags."""
VALIDATE = ""
"""Every controller has this one."""


class Executor(NamedTuple):
    """`at_once`: the most calls that its agent makes at once. `topology`: the segments of its node plugin, if any."""

    node_id: str
    at_once: int
    topology: dict[str, str]


def executors(state: State, plugin_id: str, *abilities: str) -> list[Executor]:
    """The nodes that can make calls with all these abilities now, by ID. An agent that doesn't say how many calls it
    takes only attaches and detaches, and is not among them."""
    found = []
    for node in _having(state, plugin_id, abilities):
        if can_call(state, node, plugin_id) and (most := controller_calls(node, plugin_id)):
            seen = node.node_plugins.get(plugin_id)
            topology = seen and seen.node_info and seen.node_info.accessible_topology
            found.append(Executor(node.id, most, topology.segments or {} if topology else {}))
    return found


def can_call(state: State, node: Node, plugin_id: str) -> bool:
    """Whether the node is ready, has an agent, isn't fenced, and has a healthy controller of the plugin."""
    host, seen = state.attachments.host(node.id), node.controller_plugins.get(plugin_id)
    if state.failover.under_way(node.id) or state.failover.agent_fails(node.id):
        return False
    return node.status == "ready" and host is not None and not host.fenced and seen is not None and seen.healthy


def advertises(state: State, plugin_id: str, ability: str) -> bool:
    """Whether any controller of the plugin has the ability, healthy or not."""
    return bool(_having(state, plugin_id, (ability,)))


def why_no_executor(state: State, plugin_id: str, *abilities: str) -> str:
    """For people, when `executors` finds none."""
    able = [node for node in _having(state, plugin_id, abilities) if can_call(state, node, plugin_id)]
    if not able:
        return f"no healthy controllers for CSI plugin: {plugin_id}"
    id = able[0].id
    return (
        f"no node may make this call to CSI plugin {plugin_id}: upgrade the agent of node {id}, or with access control "
        f'grant plugin {{ policy = "write" }} in the policy node-{id}, then start the agent again'
    )


def at_once(state: State, plugin_id: str) -> int:
    """The most calls that the plugin gets at once in the whole cluster: the least number that any of its controllers'
    agents states."""
    return state.instances.least_calls(plugin_id) if state.has(levels.SEVERAL_CALLS) else 1


def expands_online(state: State, plugin_id: str) -> bool:
    """False if the plugin says that it expands only volumes that no node has."""
    name = expansion_attribute(plugin_id)
    return all(reported(node).attributes.get(name) != "offline" for node in _having(state, plugin_id, (EXPAND,)))


def as_no_executor(node: Node) -> dict[str, str]:
    """The attributes of a report, without those that would make its node an executor."""
    offers = {calls_attribute(id) for id in node.controller_plugins}
    return {name: value for name, value in reported(node).attributes.items() if name not in offers}


def _having(state: State, plugin_id: str, abilities: tuple[str, ...]) -> list[Node]:
    found = []
    for id, seen in state.controller_instances(plugin_id):
        node, flags = state.node(id), full(seen).controller_info
        if (
            node is not None
            and flags is not None
            and all(getattr(flags, ability) for ability in abilities if ability != VALIDATE)
        ):
            found.append(node)
    return found
