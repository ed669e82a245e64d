"""Which node makes an operation's calls.

Some drivers keep disks on their own host. Asked anywhere else, they make a second disk, or say that they deleted one
that they never had. So a controller in the disk's topology makes the calls, and is waited for if it is away.
"""

from __future__ import annotations

from collections.abc import Sequence

from volstore.core.attachments.claiming import reaches
from volstore.core.lifecycle.rows import CREATE, EXPAND_VOLUME, VolumeOperation
from volstore.core.nodes import executors as able
from volstore.core.nodes.executors import Executor
from volstore.core.nodes.rows import shows_controller
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.volumes.rows import Topology


def abilities(one: VolumeOperation) -> tuple[str, ...]:
    if one.of_snapshot:
        return (able.SNAPSHOT,)
    if one.call == EXPAND_VOLUME:
        return (able.EXPAND,)
    if one.kind == CREATE and one.volume is not None and one.copies:
        return able.CREATE_DELETE, able.CLONE if one.volume.clone_id else able.SNAPSHOT
    return (able.CREATE_DELETE,)


def fitting(executors: Sequence[Executor], place: tuple[Topology, ...]) -> list[Executor]:
    """A controller without a topology serves all places."""
    return [one for one in executors if not (place and one.topology) or reaches(Topology(one.topology), place)]


def choose(state: State, one: VolumeOperation, executors: Sequence[Executor]) -> Executor | None:
    """The node for the next attempt; None if the operation must wait."""
    pool = fitting(executors, one.place) or ([] if _may_return(state, one) else list(executors))
    for node_id in (one.home, one.executor if one.doubt else ""):
        if known := next((executor for executor in pool if executor.node_id == node_id), None):
            return known
    for preferred in one.topologies.preferred if one.topologies is not None else ():
        if there := fitting(pool, (preferred,)):
            return there[0]
    return pool[0] if pool else None


def topology_of(state: State, node_id: str, plugin_id: str) -> Topology | None:
    node = state.node(node_id)
    seen = node and node.node_plugins.get(plugin_id)
    found = seen.node_info.accessible_topology if seen and seen.node_info else None
    return found if found is not None and found.segments else None


def _may_return(state: State, one: VolumeOperation) -> bool:
    """Whether a controller in the operation's place is only away."""
    if (home := state.node(one.home)) is not None:
        seen = home.node_plugins.get(one.plugin_id)
        if seen is None or not seen.healthy or one.plugin_id in home.controller_plugins:
            return True
    nodes = (node_id for node_id, _ in state.controller_instances(one.plugin_id))
    return any(reaches(topology_of(state, node_id, one.plugin_id), one.place) for node_id in nodes)


def is_served(state: State, plugin_id: str) -> bool:
    """Whether a node agent that makes such calls runs a controller of the plugin, healthy or not."""
    return state.instances.states_calls(plugin_id)


def plugin_refusal(
    state: State, plugin_id: str, needs: tuple[str, ...], unsupported: str, *, no_controller: str = "", down: str = ""
) -> Refusal | None:
    """The refusal if no node can make such a call now. The texts are Nomad's for the route: if the plugin lacks the
    ability, if it has no controller, and the beginning of the one for controllers that are down."""
    plugin = state.plugin_row(plugin_id)
    if plugin is None:
        return Refusal(404, f'no such plugin "{short(plugin_id)}"')
    if able.executors(state, plugin_id, *needs):
        return None
    if plugin.present and not plugin.controllers_expected and not shows_controller(plugin):
        return Refusal(501, no_controller or f"{unsupported}: plugin has no controller")
    if plugin.controllers_healthy and not all(able.advertises(state, plugin_id, need) for need in needs):
        return Refusal(501, unsupported)
    nodes = (node_id for node_id, _ in state.controller_instances(plugin_id))
    if plugin.controllers_healthy and not any(map(state.attachments.host, nodes)):
        return Refusal(501, f"{unsupported}: no node agent runs its controller")
    return Refusal(409, down + able.why_no_executor(state, plugin_id, *needs))
