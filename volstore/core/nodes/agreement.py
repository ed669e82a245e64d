"""Weighs a node's report against the other nodes' reports: one host doesn't decide a plugin's properties.

A plugin changes its provider when more nodes report another one. It needs a controller while one of its controllers
says so. A controller is overruled if it has another provider, or if it would change that need without the right to. It
is stored as unhealthy and without capabilities, so it gets no calls and no volume waits for it.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.instances import provider_of, requires_controller
from volstore.core.model import Fingerprint, Node, Plugin
from volstore.core.nodes.rows import ReportedNode
from volstore.core.plugins import Agreed
from volstore.core.rules import quoted
from volstore.core.state import State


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
