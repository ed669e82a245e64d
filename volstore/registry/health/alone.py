"""Decides whether the registry is used alone: as a list of disks that other programs mount.

Such a registry lacks nothing. So health, refusals, the command line and the console ask here before they speak of
hosts, copies or failover, or offer something that only a plugin can do.
"""

from volstore.registry.core.nodes.rows import Plugin
from volstore.registry.core.state import State


def only_lists(plugin: Plugin | None) -> bool:
    """Whether the plugin was registered so that its volumes can be listed, and no node runs it. A plugin that has lost
    its last node without being registered is broken instead."""
    return plugin is not None and plugin.is_registered and not plugin.has_instances


def is_alone(state: State) -> bool:
    """Whether the cluster has no node, and no volume that waits for one."""
    return not (state.node_count() or state.attachments.used) and all(map(only_lists, state.plugin_rows().values()))
