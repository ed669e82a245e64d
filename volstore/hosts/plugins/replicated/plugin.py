"""Joins the plugin's services."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from volstore.hosts.csi import storage_report
from volstore.hosts.csi.serving import Answer, plugin_info
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.lvm.plugin import get_plugin_capabilities
from volstore.hosts.plugins.replicated import NAME, PROPERTIES, controller, sectors
from volstore.hosts.plugins.replicated.copies import Copies
from volstore.hosts.plugins.replicated.node import Node
from volstore.hosts.plugins.replicated.paths import locks_in
from volstore.hosts.plugins.replicated.pool import Pool
from volstore.hosts.plugins.replicated.report import Reporter
from volstore.hosts.plugins.replicated.settings import Settings
from volstore.hosts.plugins.replicated.trimming import Trimmer
from volstore.protocol import replica_notes


def answers(settings: Settings, node_id: str, node_socket: Path) -> dict[str, Answer]:
    """The served calls by name."""
    locks, notes = Locks(locks_in(node_socket.parent)), replica_notes.directory_of(node_socket)
    pool, trimmer = Pool(settings, locks), Trimmer(locks, notes)

    async def get_plugin_info(request: dict[str, Any]) -> dict[str, Any]:
        own = replace(PROPERTIES, replicates_on=settings.address, sector_size=sectors.size_in(settings.group))
        return plugin_info(NAME, replace(own, thin_copies=await pool.allow_discards(), storage=settings.option()))

    async def probe(request: dict[str, Any]) -> dict[str, Any]:
        """The plugin is healthy without its disk, because volumes must still be unmounted, and the copies report it."""
        return {"ready": {"value": True}}

    return {
        "GetPluginInfo": get_plugin_info,
        "GetPluginCapabilities": get_plugin_capabilities,
        "Probe": probe,
        **controller.answers(),
        **Node(locks, notes, node_id, settings.pool, trimmer).answers(),
        **Copies(pool, notes).answers(),
        **storage_report.answering(Reporter(pool, trimmer).report),
    }
