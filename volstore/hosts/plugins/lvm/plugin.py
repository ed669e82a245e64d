"""Joins the plugin's three services, and serves them."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from volstore.hosts.csi import storage_report
from volstore.hosts.csi.serving import Answer, plugin_info, serve
from volstore.hosts.plugins.lvm import NAME, PROPERTIES
from volstore.hosts.plugins.lvm.backups import BackupSnapshots
from volstore.hosts.plugins.lvm.controller import Controller
from volstore.hosts.plugins.lvm.node import Node
from volstore.hosts.plugins.lvm.report import Reporter
from volstore.hosts.plugins.lvm.storage import Storage


async def get_plugin_capabilities(request: dict[str, Any]) -> dict[str, Any]:
    services = [{"service": {"type": name}} for name in ("CONTROLLER_SERVICE", "VOLUME_ACCESSIBILITY_CONSTRAINTS")]
    return {"capabilities": [*services, {"volume_expansion": {"type": "ONLINE"}}]}


def answers(storage: Storage, node_id: str) -> dict[str, Answer]:
    """The served calls by name."""
    info = plugin_info(NAME, PROPERTIES)

    async def get_plugin_info(request: dict[str, Any]) -> dict[str, Any]:
        return info

    async def probe(request: dict[str, Any]) -> dict[str, Any]:
        await storage.probe()
        return {"ready": {"value": True}}

    return {
        "GetPluginInfo": get_plugin_info,
        "GetPluginCapabilities": get_plugin_capabilities,
        "Probe": probe,
        **Controller(storage).answers(),
        **Node(storage, node_id).answers(),
        **BackupSnapshots(storage).answers(),
        **storage_report.answering(Reporter(storage).report),
    }


async def run(storage: Storage, node_id: str, socket: Path, *, ready: Callable[[], None]) -> None:
    """Serve until SIGINT or SIGTERM, also while the group isn't there: the calls then say why. Raises OSError."""
    async with asyncio.TaskGroup() as tasks:
        opening = tasks.create_task(storage.open())
        try:
            await serve(answers(storage, node_id), socket, ready=ready)
        except OSError as error:
            failure: OSError | None = error
        else:
            failure = None
        opening.cancel()
    if failure is not None:
        raise failure
