"""The calls of CSI's node service. None of them changes the group, so a failover never waits for the group's lock.

A volume is active on a host from its stage to its unstage. Unpublish and unstage read nothing from the storage, so a
volume can leave a host that has lost its way to the storage.
"""

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

from volstore.hosts.csi.requests import path_in, required, size_range
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, devices, file_systems
from volstore.hosts.plugins.lvm.controller import topology_of
from volstore.hosts.plugins.lvm.declaration import PLAIN
from volstore.hosts.plugins.lvm.device_node import DeviceNode, check_unpublished
from volstore.hosts.plugins.lvm.file_systems import Capability, capability_of
from volstore.hosts.plugins.lvm.group import BLOCK, VOLUME, kind_of
from volstore.hosts.plugins.lvm.storage import Storage
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo


class Node(DeviceNode):
    def __init__(self, storage: Storage, node_id: str) -> None:
        super().__init__(storage.locks)
        self._storage = storage
        self._node_id = node_id

    async def get_info(self, request: dict[str, Any]) -> dict[str, Any]:
        topology = topology_of(await self._storage.latest(), shared=self._storage.shared)
        return {"node_id": self._node_id, "accessible_topology": topology}

    def _device(self, name: str) -> Path:
        """Raises Refusal for an ID that the plugin never gives, which could name any device or file."""
        if kind_of(name) != VOLUME:
            raise Refusal("NOT_FOUND", f"volume group {self._storage.name} has no volume {name} that volstore made")
        return devices.device_of(self._storage.name, name)

    async def stage(self, request: dict[str, Any]) -> dict[str, Any]:
        name, staging = required(request, "volume_id"), path_in(request, "staging_target_path")
        capability, device = capability_of(request.get("volume_capability")), self._device(name)
        await self._locks.on_device(name, partial(self._stage, name, device, staging, capability))
        return {}

    async def _stage(self, name: str, device: Path, staging: Path, capability: Capability, lock: int) -> None:
        group = await self._storage.read()
        volume = group.find(VOLUME, name)
        capability.check(name, volume.content)
        damage.check_not_in_repair(group)
        damage.check_no_loss(group, volume)
        if self._storage.shared and not volume.types <= PLAIN:
            text = f"{name} was converted to another type, whose activation could write to the shared group"
            raise Refusal("FAILED_PRECONDITION", text)
        points = [mount.point for mount in devices.mounts_of(device)]
        if volume.content == BLOCK and (points or volume.is_open):
            return
        if str(staging) not in points:
            if points or mountinfo.read().at(str(staging)):
                raise Refusal("FAILED_PRECONDITION", f"{name} is mounted elsewhere, or something else is at {staging}")
            if volume.health == "partial" and (why := group.why_unseen or group.why_flagged):
                raise Refusal("FAILED_PRECONDITION", why)
            # A device that was left here may have an older size than the volume.
            await devices.deactivate(device, lock)
            await devices.activate(group, name, lock)
            if volume.content == BLOCK:
                return
            repair = f"`v={group.name}/{name}; lvchange -ay -K $v && e2fsck -f /dev/$v; lvchange -an $v`"
            try:
                await file_systems.mount(device, volume.content, staging, capability, lock, repair)
            except Refusal:
                await devices.deactivate(device, lock)
                raise
        if volume.source and not capability.read_only:  # a copy may be larger than its source's file system
            await file_systems.grow(device, volume.content, str(staging), lock)

    async def unstage(self, request: dict[str, Any]) -> dict[str, Any]:
        name, staging = required(request, "volume_id"), str(path_in(request, "staging_target_path"))
        device = self._device(name)

        async def unstage(lock: int) -> None:
            check_unpublished(name, device)
            while any(mount.point == staging for mount in devices.mounts_of(device)):
                await asyncio.to_thread(syscalls.unmount, staging)
            await devices.deactivate(device, lock)

        await self._locks.on_device(name, unstage)
        return {}

    async def expand(self, request: dict[str, Any]) -> dict[str, Any]:
        (name, device, mount), wanted = self._published(request), size_range(request)

        async def expand(lock: int) -> int:
            group = await self._storage.read()
            volume = group.find(VOLUME, name)
            if volume.size < wanted.least:
                raise Refusal("OUT_OF_RANGE", f"{name} has {volume.size} bytes: the controller must expand it first")
            if devices.size_of(device) < volume.size:
                await devices.refresh(group, name, lock)
            await file_systems.grow(device, volume.content, mount.point, lock)
            return devices.size_of(device)

        return {"capacity_bytes": await self._locks.on_device(name, expand)}
