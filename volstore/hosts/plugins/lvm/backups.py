"""Mounts a private snapshot of a thin volume, from which the node agent reads a backup.

The snapshot is no CSI snapshot: the servers don't know it, and no list shows it. A host reads one backup at a time, so
each call first removes all such snapshots. The node agent also asks for that whenever it starts, which removes what any
crash has left.
"""

import asyncio
from pathlib import Path
from typing import Any

from volstore.hosts.csi.requests import path_in, required
from volstore.hosts.csi.serving import Answer
from volstore.hosts.csi.targets import remove_target
from volstore.hosts.plugins.lvm import devices, file_systems
from volstore.hosts.plugins.lvm.changes import Changes
from volstore.hosts.plugins.lvm.file_systems import Capability
from volstore.hosts.plugins.lvm.group import BACKUP, VOLUME
from volstore.hosts.plugins.lvm.storage import Storage


class BackupSnapshots:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def answers(self) -> dict[str, Answer]:
        """A shared group has no snapshots, and so doesn't serve these calls."""
        calls: dict[str, Answer] = {"MountBackupSnapshot": self.mount, "RemoveBackupSnapshots": self.remove}
        return {} if self._storage.shared else calls

    async def mount(self, request: dict[str, Any]) -> dict[str, Any]:
        name, target = required(request, "volume_id"), path_in(request, "target_path")

        async def mount(changes: Changes) -> None:
            await remove_all(changes)
            volume = changes.group.find(VOLUME, name)
            await mount_snapshot(changes, await changes.backup_snapshot(volume), volume.content, target)

        await self._storage.change(mount)
        return {}

    async def remove(self, request: dict[str, Any]) -> dict[str, Any]:
        await self._storage.change(remove_all)
        return {}


async def mount_snapshot(changes: Changes, snapshot: str, content: str, target: Path) -> None:
    await asyncio.to_thread(target.mkdir, mode=0o700, parents=True, exist_ok=True)
    device, capability = devices.device_of(changes.group.name, snapshot), Capability("", (), read_only=True)
    await file_systems.mount(device, content, target, capability, changes.lock)


async def remove_all(changes: Changes) -> None:
    for name in changes.group.own(BACKUP):
        for mount in devices.mounts_of(devices.device_of(changes.group.name, name)):
            await asyncio.to_thread(remove_target, Path(mount.point))
        await changes.remove_backup_snapshot(name)
