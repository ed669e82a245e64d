"""Appliers of the commands about nodes and node pools."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from volstore.core import rules
from volstore.core.attachments import apply as attach
from volstore.core.attachments import fences, operations
from volstore.core.attachments.commands import DrainNode, PutManagedNode
from volstore.core.claims import apply as claims
from volstore.core.commands import DeleteNode, PutNode, SetNodeStatus, SweepNode
from volstore.core.host_volumes import apply as host_volumes
from volstore.core.model import Fingerprint, Node, Plugin
from volstore.core.nodes.commands import (
    DeleteNodePool,
    DescribeNode,
    EndDrain,
    PutNodePool,
    ReportNode,
    SetEligibility,
    UpdateDrain,
    UpdateDrainV2,
)
from volstore.core.nodes.instances import provider_of, requires_controller
from volstore.core.nodes.plugins import Agreed, follow_node
from volstore.core.nodes.rows import BUILT_IN_POOLS, DEFAULT_POOL, LastDrain, NodePool, ReportedNode, reported
from volstore.core.rules import Refusal, quoted
from volstore.core.state import State

# Weighs a node's report against the other nodes' reports: one host doesn't decide a plugin's properties.
#
# A plugin changes its provider when more nodes report another one. It needs a controller while one of its controllers
# says so. A controller is overruled if it has another provider, or if it would change that need without the right to.
# It is stored as unhealthy and without capabilities, so it gets no calls and no volume waits for it.


def weighed(state: State, node: ReportedNode, *, trusted: bool) -> tuple[ReportedNode, dict[str, Agreed]]:
    """The report to store, and the resulting properties of its plugins. A node alone decides about plugins that no
    other node runs."""
    old = state.node(node.id) or Node(id=node.id)
    controllers = dict(node.controller_plugins)
    agreed: dict[str, Agreed] = {}
    for id in {*node.controller_plugins, *node.node_plugins}:
        plugin = state.plugin(id)
        if plugin is None:
            continue
        own = (id in old.controller_plugins) + (id in old.node_plugins)
        decides = trusted or plugin.controllers_expected + plugin.nodes_expected == own
        provider, required = _provider(state, plugin, old, node), plugin.controller_required
        if (seen := controllers.get(id)) is not None:
            if why := _objection(plugin, provider, node.id, seen, trusted=decides):
                info = seen.controller_info and type(seen.controller_info)()
                controllers[id] = replace(seen, healthy=False, health_description=why, controller_info=info)
            elif decides:
                before = id in old.controller_plugins and requires_controller(old.controller_plugins[id])
                required = requires_controller(seen) or state.instances.requiring(id) > before
        agreed[id] = Agreed(provider, required)
    return replace(node, controller_plugins=controllers), agreed


def not_allowed(node_id: str) -> str:
    """The health of a controller whose node lacks the right to it."""
    return f'not allowed: grant plugin {{ policy = "write" }} in the policy node-{node_id}, then start the agent again'


def _provider(state: State, plugin: Plugin, old: Node, new: Node) -> str:
    def others(provider: str) -> int:
        return state.instances.providing(plugin.id, provider) - (provider_of(old, plugin.id) == provider)

    said = provider_of(new, plugin.id)
    return said if said and (not plugin.provider or others(said) + 1 > others(plugin.provider)) else plugin.provider


def _objection(plugin: Plugin, provider: str, node_id: str, seen: Fingerprint, *, trusted: bool) -> str:
    if seen.provider not in ("", provider):
        return (
            f"other nodes run this plugin with the provider {quoted(provider)}: give this one another ID, or start "
            "the agent again once most nodes have its provider"
        )
    attaches = seen.controller_info is not None and seen.controller_info.supports_attach_detach
    if not trusted and (attaches or requires_controller(seen)) != plugin.controller_required:
        return not_allowed(node_id)
    return ""


# Appliers of the commands about nodes and node pools.


DRAINING, COMPLETE, CANCELED = "draining", "complete", "canceled"
"""The states of a node's last drain."""
MOST_POOLS = 1000
"""The most node pools besides the built-in ones: each node could name a new one."""
LONGEST_DESCRIPTION = 256
"""The most characters of a pool's description."""

_NOT_FOUND = Refusal(404, "node not found")
_POOL_NAME = re.compile(r"[a-zA-Z0-9_-]{1,128}")


def pool_refusal(pool: NodePool) -> Refusal | None:
    """The refusal of an invalid pool, also when a node names it."""
    if pool.name in BUILT_IN_POOLS:
        return Refusal(400, f"validation: modifying node pool {quoted(pool.name)} is not allowed")
    if not _POOL_NAME.fullmatch(pool.name):
        return Refusal(
            400, f"validation: invalid name {quoted(pool.name)}: a node pool's has 1 to 128 letters, digits, - and _"
        )
    if len(pool.description) > LONGEST_DESCRIPTION:
        return Refusal(400, f"validation: description longer than {LONGEST_DESCRIPTION}")
    return None


def _put_node(state: State, command: PutNode, agreed: dict[str, Agreed] | None = None) -> Refusal | None:
    refusal = rules.check_put_node(state, command)
    if refusal is not None:
        return refusal
    old = state.node(command.node.id)
    # ModifyIndex moves with every report, even a repeated one. So a 'down' that was proposed because the node was
    # silent is refused if a report came first (SetNodeStatus.if_modify_index).
    _move_node(
        state,
        old,
        replace(
            rules.normalised_node(command.node),
            create_index=old.create_index if old is not None else state.index,
        ),
        agreed,
    )
    return None


def _set_node_status(state: State, command: SetNodeStatus) -> Refusal | None:
    refusal = rules.check_set_node_status(state, command)
    old = state.node(command.id)
    if refusal is not None or old is None:
        return refusal
    if old.status != command.status:
        _move_node(state, old, replace(old, status=command.status))
    return None


def _move_node(state: State, old: Node | None, new: Node, agreed: dict[str, Agreed] | None = None) -> None:
    same_status = old is not None and old.status == new.status
    moved = replace(
        new,
        modify_index=state.index,
        status_updated_at=old.status_updated_at if old is not None and same_status else state.stamp // 10**9,
    )
    if not same_status and state.timers.measured:
        if new.status == "down":
            state.timers.node_down(new.id, state.counted_from)
        else:
            state.timers.node_up(new.id)
    state.put_node(moved)
    follow_node(state, old, moved, agreed)
    operations.follow_node(state, moved.id)


def _put_managed_node(state: State, command: PutManagedNode) -> Refusal | None:
    refusal = _put_node(state, PutNode(command.node))
    if refusal is None:
        attach.manage(state, command.node.id)
    return refusal


def _delete_node(state: State, command: DeleteNode) -> Refusal | None:
    old = state.node(command.id)
    refusal = rules.check_delete_node(state, command) or attach.departure_refusal(state, command.id)
    if refusal is not None or old is None:
        return refusal
    state.attachments.remove_host(command.id)
    state.remove_node(command.id)
    follow_node(state, old, None)
    claims.release_node(state, command.id)
    host_volumes.release_node(state, old)
    return None


def _sweep_node(state: State, command: SweepNode) -> Refusal | None:
    refusal = rules.check_sweep_node(state, command)
    if refusal is not None:
        return refusal
    return _delete_node(state, DeleteNode(command.id))


def _report_node(state: State, command: ReportNode) -> Refusal | None:
    """Keep the fields set by operators: a report can't change them."""
    node, old = command.node, state.node(command.node.id)
    if old is not None:
        before = reported(old)
        node = replace(node, ineligible=before.ineligible, drain=before.drain, last_drain=before.last_drain)
    agreed = None
    if isinstance(command, DescribeNode):
        node, agreed = weighed(state, node, trusted=command.trusted)
    refusal = pool_refusal(NodePool(name=node.node_pool)) if node.node_pool != DEFAULT_POOL else None
    refusal = refusal or _one_too_many(state, node.node_pool) or _put_node(state, PutNode(node), agreed)
    if refusal is not None:
        return refusal
    if state.pools.get(node.node_pool) is None:  # as in Nomad, a node's report creates its pool
        state.put_pool(NodePool(name=node.node_pool, create_index=state.index, modify_index=state.index))
    if command.manages:
        attach.manage(state, node.id)
    host_volumes.follow_node(state, node)
    return None


def carry_over(before: State, after: State, node_id: str) -> None:
    """Bring a node with an agent into a restored state that doesn't know it as one."""
    node = before.node(node_id)
    if node is None:
        raise ValueError("a host is removed with its node")
    if after.node(node_id) is None:
        told, agreed = weighed(after, reported(node), trusted=True)
        if after.pools.get(told.node_pool) is None:
            after.put_pool(NodePool(name=told.node_pool, create_index=after.index, modify_index=after.index))
        _move_node(after, None, replace(told, drain=None), agreed)
    attach.manage(after, node_id)


def _one_too_many(state: State, name: str) -> Refusal | None:
    if state.pools.get(name) is not None or len(state.pools.table) < MOST_POOLS:
        return None
    return Refusal(409, f"there are {MOST_POOLS} node pools, and {quoted(name)} would be one more: delete others first")


def _update_drain(state: State, command: UpdateDrain) -> Refusal | None:
    """If the node's agent manages its volumes, it gives them up. Otherwise the scheduler of the allocations moves
    them."""
    node = state.node(command.id)
    if node is None:
        return _NOT_FOUND
    on, known = command.drain is not None, reported(node)
    if state.attachments.host(node.id) is not None:
        refusal = fences.drain(state, DrainNode(node.id, on))
        if refusal is not None:
            return refusal
    last, drain = known.last_drain, command.drain
    if drain is not None:
        started = known.drain.started_at if known.drain is not None else state.stamp
        drain = replace(drain, started_at=started)
        last = LastDrain(status=DRAINING, started_at=started, updated_at=state.stamp, meta=command.meta)
    elif known.drain is not None and last is not None:
        last = replace(last, status=CANCELED, updated_at=state.stamp, meta=command.meta or last.meta)
    _put(state, replace(known, drain=drain, last_drain=last, ineligible=on or not command.eligible))
    return None


def end_drains(state: State) -> None:
    """End the drains that the present command has completed."""
    left = sorted(state.draining.left)  # so that every member has the same order of events
    state.draining.left.clear()
    for id in left:
        _end_drain(state, EndDrain(id))


def drained(state: State, node: Node | None) -> bool:
    """Whether the node's drain is complete: no claims are left there."""
    return isinstance(node, ReportedNode) and node.drain is not None and not state.volumes_claimed_on(node.id)


def _end_drain(state: State, command: EndDrain) -> Refusal | None:
    """The node stays ineligible, as in Nomad."""
    node = state.node(command.id)
    if isinstance(node, ReportedNode) and drained(state, node):
        last = node.last_drain and replace(node.last_drain, status=COMPLETE, updated_at=state.stamp)
        _put(state, replace(node, drain=None, last_drain=last))
    return None


def _set_eligibility(state: State, command: SetEligibility) -> Refusal | None:
    node = state.node(command.id)
    if node is None:
        return _NOT_FOUND
    known = reported(node)
    if command.eligible and known.drain is not None:
        return Refusal(
            409, f"can not set node {node.id}'s scheduling eligibility to eligible while it is draining: end that first"
        )
    host = state.attachments.host(node.id)
    if command.eligible and host is not None and host.draining:
        fences.drain(state, DrainNode(node.id, False))
    if known.ineligible == command.eligible:
        _put(state, replace(known, ineligible=not command.eligible))
    return None


def _put(state: State, node: ReportedNode) -> None:
    """Store the node, and update the tables that depend on it."""
    old = state.node(node.id)
    state.put_node(replace(node, modify_index=state.index), heard=False)
    follow_node(state, old, node)  # from now on, fingerprints of an earlier level get more flags


def _put_pool(state: State, command: PutNodePool) -> Refusal | None:
    pool = command.pool
    refusal = pool_refusal(pool) or _one_too_many(state, pool.name)
    if refusal is not None:
        return refusal
    old = state.pools.get(pool.name)
    state.put_pool(
        replace(pool, create_index=state.index if old is None else old.create_index, modify_index=state.index)
    )
    return None


def _delete_pool(state: State, command: DeleteNodePool) -> Refusal | None:
    name = command.name
    if name in BUILT_IN_POOLS:
        return Refusal(400, f"validation: deleting node pool {quoted(name)} is not allowed")
    if state.pools.get(name) is None:
        return Refusal(404, "node pool not found")
    if state.pools.has_nodes(name):
        return Refusal(409, f"node pool {quoted(name)} has nodes: have them report another pool first")
    state.remove_pool(name)
    return None


APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    PutNode: _put_node,
    PutManagedNode: _put_managed_node,
    ReportNode: _report_node,
    DescribeNode: _report_node,
    UpdateDrain: _update_drain,
    UpdateDrainV2: _update_drain,
    EndDrain: _end_drain,
    SetEligibility: _set_eligibility,
    PutNodePool: _put_pool,
    DeleteNodePool: _delete_pool,
    SetNodeStatus: _set_node_status,
    DeleteNode: _delete_node,
    SweepNode: _sweep_node,
}
