"""Which node makes an operation's calls.

Some drivers keep disks on their own host. Asked anywhere else, they make a second disk, or say that they deleted one
that they never had. So a controller in the disk's topology makes the calls, and is waited for if it is away.
"""

from __future__ import annotations

from collections.abc import Sequence

from volstore.core.attachments.claiming import reaches
from volstore.core.lifecycle import lives
from volstore.core.lifecycle.rows import CREATE, EXPAND_VOLUME, FullOperation, VolumeOperation
from volstore.core.nodes import executors as able
from volstore.core.nodes.executors import Executor
from volstore.core.nodes.rows import shows_controller
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.volumes.rows import Topology

_MOST_OFFERED = 64
"""A plugin with more topologies has one for each host, and its controllers need no list of them."""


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
    pool = fitting(executors, one.place) or (list(executors) if _others_may_call(state, one) else [])
    if one.home and not one.place and lives.in_force(state):  # a registered disk that only this node's controller knew
        pool = [executor for executor in pool if executor.node_id == one.home]
    if isinstance(one, FullOperation) and one.exhausted:
        pool = untried(pool, one.exhausted) or pool
    for node_id in (one.home, one.executor if one.doubt else ""):
        if known := next((executor for executor in pool if executor.node_id == node_id), None):
            return known
    for preferred in one.topologies.preferred if one.topologies is not None else ():
        if there := fitting(pool, (preferred,)):
            return there[0]
    return pool[0] if pool else None


def untried(executors: Sequence[Executor], exhausted: tuple[Topology, ...]) -> list[Executor]:
    """The controllers in other places than those that had no room."""
    return [executor for executor in executors if executor.topology and Topology(executor.topology) not in exhausted]


def offered(state: State, plugin_id: str, place: tuple[Topology, ...]) -> tuple[Topology, ...]:
    """The topologies of the plugin's nodes, within `place` if any is. A driver that gets none may choose a zone without
    a node."""
    found: dict[tuple[tuple[str, str], ...], Topology] = {}
    for node_id in state.instances.node_ids(plugin_id)[1]:
        if (topology := topology_of(state, node_id, plugin_id)) is not None:
            segments = tuple(sorted((topology.segments or {}).items()))
            found[segments] = Topology(dict(segments))
    everywhere = [found[segments] for segments in sorted(found)]
    chosen = [topology for topology in everywhere if reaches(topology, place)] or everywhere
    return tuple(chosen) if len(chosen) <= _MOST_OFFERED else ()


def topology_of(state: State, node_id: str, plugin_id: str) -> Topology | None:
    node = state.node(node_id)
    seen = node and node.node_plugins.get(plugin_id)
    found = seen.node_info.accessible_topology if seen and seen.node_info else None
    return found if found is not None and found.segments else None


def _others_may_call(state: State, operation: VolumeOperation) -> bool:
    """Whether a controller outside the operation's place may make its calls, while there is none inside."""
    return not _may_return(state, operation) and (not lives.in_force(state) or _is_served_from_afar(state, operation))


def _is_served_from_afar(state: State, operation: VolumeOperation) -> bool:
    """Whether something shows that the plugin's controllers know disks outside their own topology. That the disk's host
    has left the registry shows nothing: the host may only be switched off."""
    if operation.volume is not None and not (operation.home or operation.copies or operation.external_id):
        return True  # no disk exists yet, and the answer tells where the new one lies
    source = operation.volume.clone_id if operation.volume is not None else ""
    disk = state.lifecycle.disks.get((operation.plugin_id, operation.external_id or source))
    if disk is not None and disk.csi_name and not disk.home:
        return True  # a controller outside has made it
    controllers, nodes = state.instances.node_ids(operation.plugin_id)
    return any(
        node_id != operation.home
        and node_id not in controllers
        and reaches(topology_of(state, node_id, operation.plugin_id), operation.place)
        for node_id in nodes
    )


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
