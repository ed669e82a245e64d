"""An index of plugin instances: which nodes run which plugins, according to their reports."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping

import msgspec

from volstore.core.nodes.rows import Fingerprint, Node


def effective(node: Node, fingerprint: Fingerprint) -> Fingerprint:
    """The effective fingerprint: an instance on a node that is down is unhealthy."""
    if node.status != "down" or not fingerprint.healthy:
        return fingerprint
    return msgspec.structs.replace(fingerprint, healthy=False)


def requires_controller(fingerprint: Fingerprint) -> bool:
    info = fingerprint.controller_info
    return (
        fingerprint.requires_controller_plugin
        and info is not None
        and (info.supports_attach_detach or info.supports_read_only_attach)
    )


def provider_of(node: Node, plugin_id: str) -> str | None:
    """The provider that a node reports for a plugin; None if it doesn't run the plugin."""
    fingerprint = node.node_plugins.get(plugin_id) or node.controller_plugins.get(plugin_id)
    return None if fingerprint is None else fingerprint.provider


class Instances:
    """Node IDs by plugin ID, for controllers and node plugins. Also the allocations that run instances, according to
    the nodes; the allocations themselves may be unreported.
    """

    __slots__ = ("_by_allocation", "_controllers", "_nodes", "_providing", "_requiring")

    def __init__(self) -> None:
        self._controllers: dict[str, set[str]] = {}
        self._nodes: dict[str, set[str]] = {}
        self._by_allocation: dict[str, Counter[str]] = {}
        self._providing: Counter[Hashable] = Counter()
        self._requiring: Counter[Hashable] = Counter()

    def replace(self, old: Node | None, new: Node | None) -> None:
        """Update the index from a node's report `old` to `new`. The cost depends on the node's instances only."""
        if old is not None:
            for plugin_id in old.controller_plugins:
                _remove(self._controllers, plugin_id, old.id)
            for plugin_id in old.node_plugins:
                _remove(self._nodes, plugin_id, old.id)
            self._count(old, -1)
        if new is not None:
            for plugin_id in new.controller_plugins:
                self._controllers.setdefault(plugin_id, set()).add(new.id)
            for plugin_id in new.node_plugins:
                self._nodes.setdefault(plugin_id, set()).add(new.id)
            self._count(new, 1)

    def run_by(self, allocation_id: str) -> list[str]:
        """The plugins that this allocation runs, by ID."""
        return sorted(self._by_allocation.get(allocation_id, ()))

    def providing(self, plugin_id: str, provider: str) -> int:
        """The number of nodes that run the plugin with this provider."""
        return self._providing[plugin_id, provider]

    def requiring(self, plugin_id: str) -> int:
        """The number of the plugin's controllers that say that it needs one."""
        return self._requiring[plugin_id]

    def _count(self, node: Node, by: int) -> None:
        for plugin_id in {*node.controller_plugins, *node.node_plugins}:
            _add(self._providing, (plugin_id, provider_of(node, plugin_id)), by)
        for plugin_id, fingerprint in node.controller_plugins.items():
            _add(self._requiring, plugin_id, by * requires_controller(fingerprint))
        for plugins in (node.controller_plugins, node.node_plugins):
            for plugin_id, fingerprint in plugins.items():
                if fingerprint.alloc_id:
                    counts = self._by_allocation.setdefault(fingerprint.alloc_id, Counter())
                    counts[plugin_id] += by
                    if not counts[plugin_id]:
                        del counts[plugin_id]
                    if not counts:
                        del self._by_allocation[fingerprint.alloc_id]

    def node_ids(self, plugin_id: str) -> tuple[Iterable[str], Iterable[str]]:
        """The nodes with the plugin's controllers, and those with its node instances, in no order."""
        return self._controllers.get(plugin_id, ()), self._nodes.get(plugin_id, ())

    def controllers(self, plugin_id: str, nodes: Mapping[str, Node]) -> list[tuple[str, Fingerprint]]:
        return [
            (id, effective(nodes[id], nodes[id].controller_plugins[plugin_id]))
            for id in sorted(self._controllers.get(plugin_id, ()))
        ]

    def nodes(self, plugin_id: str, nodes: Mapping[str, Node]) -> list[tuple[str, Fingerprint]]:
        return [
            (id, effective(nodes[id], nodes[id].node_plugins[plugin_id]))
            for id in sorted(self._nodes.get(plugin_id, ()))
        ]


def _add(counts: Counter[Hashable], key: Hashable, by: int) -> None:
    counts[key] += by
    if not counts[key]:
        del counts[key]


def _remove(by_plugin: dict[str, set[str]], plugin_id: str, node_id: str) -> None:
    ids = by_plugin[plugin_id]
    ids.discard(node_id)
    if not ids:
        del by_plugin[plugin_id]
