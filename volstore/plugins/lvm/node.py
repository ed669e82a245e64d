"""The calls of CSI's node service. None of them changes the group, so a failover never waits for the group's lock.

A volume is active on a host from its stage to its unstage. Unpublish and unstage read nothing from the storage, so a
volume can leave a host that has lost its way to the storage.
"""

from __future__ import annotations

import asyncio
import os
from functools import partial
from pathlib import Path
from typing import Any

from volstore.csi.requests import Unsupported, path_in, required, rpcs, size_range
from volstore.csi.serving import Answer, Refusal
from volstore.csi.targets import remove_target
from volstore.linux import mountinfo, syscalls
from volstore.plugins.lvm import devices, file_systems
from volstore.plugins.lvm.controller import topology_of
from volstore.plugins.lvm.declaration import PLAIN
from volstore.plugins.lvm.file_systems import Capability, capability_of
from volstore.plugins.lvm.group import BLOCK, VOLUME, kind_of
from volstore.plugins.lvm.storage import Storage


class Node:
    def __init__(self, storage: Storage, node_id: str) -> None:
        self._storage = storage
        self._node_id = node_id

    def answers(self) -> dict[str, Answer]:
        return {
            "NodeGetCapabilities": self.get_capabilities,
            "NodeGetInfo": self.get_info,
            "NodeStageVolume": self.stage,
            "NodeUnstageVolume": self.unstage,
            "NodePublishVolume": self.publish,
            "NodeUnpublishVolume": self.unpublish,
            "NodeExpandVolume": self.expand,
            "NodeGetVolumeStats": self.get_stats,
        }

    async def get_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        return rpcs("STAGE_UNSTAGE_VOLUME", "EXPAND_VOLUME", "GET_VOLUME_STATS", "VOLUME_CONDITION")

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
        await self._storage.on_device(name, partial(self._stage, name, device, staging, capability))
        return {}

    async def _stage(self, name: str, device: Path, staging: Path, capability: Capability, lock: int) -> None:
        group = await self._storage.read()
        volume = group.find(VOLUME, name)
        capability.check(volume)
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
            try:
                await file_systems.mount(device, volume.content, staging, capability, lock)
            except Refusal:
                await devices.deactivate(device, lock)
                raise
        if volume.source and not capability.read_only:  # a copy may be larger than its source's file system
            await file_systems.grow(device, volume.content, str(staging), lock)

    async def unstage(self, request: dict[str, Any]) -> dict[str, Any]:
        name, staging = required(request, "volume_id"), str(path_in(request, "staging_target_path"))
        device = self._device(name)

        async def unstage(lock: int) -> None:
            # The bind of a device's node doesn't keep the device open, and would later show another volume.
            if nodes := [mount.point for mount in devices.mounts_of(device) if mount.fs_type == "devtmpfs"]:
                raise Refusal("FAILED_PRECONDITION", f"{name} is still published at {nodes[0]}")
            while any(mount.point == staging for mount in devices.mounts_of(device)):
                await asyncio.to_thread(syscalls.unmount, staging)
            await devices.deactivate(device, lock)

        await self._storage.on_device(name, unstage)
        return {}

    async def publish(self, request: dict[str, Any]) -> dict[str, Any]:
        name, target = required(request, "volume_id"), path_in(request, "target_path")
        capability = capability_of(request.get("volume_capability"))
        staging, device = path_in(request, "staging_target_path"), self._device(name)
        read_only, is_block = capability.read_only or request.get("readonly", False), capability.content == BLOCK
        if read_only and is_block:
            raise Unsupported("a block volume can't be published read-only: the bind of a device doesn't enforce that")

        async def publish(lock: int) -> None:
            mounts = {mount.point: mount for mount in devices.mounts_of(device)}
            if not (devices.is_active(device) if is_block else str(staging) in mounts):
                raise Refusal("FAILED_PRECONDITION", f"{name} must be staged first")
            if str(target) in mounts:
                if mounts[str(target)].read_only != read_only:
                    raise Refusal("ALREADY_EXISTS", f"{name} is published at {target} with another readonly")
            elif mountinfo.read().at(str(target)):
                raise Refusal("ALREADY_EXISTS", f"something else is mounted at {target}")
            elif is_block:
                target.touch(mode=0o600)
                syscalls.bind(str(device.resolve()), str(target))
            else:
                target.mkdir(mode=0o755, exist_ok=True)
                syscalls.bind(str(staging), str(target))
                if read_only:
                    syscalls.make_read_only(mountinfo.read().at(str(target))[-1])

        await self._storage.on_device(name, publish)
        return {}

    async def unpublish(self, request: dict[str, Any]) -> dict[str, Any]:
        required(request, "volume_id")
        target = path_in(request, "target_path")
        await asyncio.to_thread(remove_target, target)
        return {}

    def _published(self, request: dict[str, Any]) -> tuple[str, Path, mountinfo.Mount]:
        """The name, the device and the mount of a request's volume. Raises Refusal."""
        name, point = required(request, "volume_id"), Path(required(request, "volume_path"))
        device = self._device(name)
        for mount in devices.mounts_of(device):
            if point.is_absolute() and mount.point == str(path_in(request, "volume_path")):
                return name, device, mount
        raise Refusal("NOT_FOUND", f"{name} isn't published at {point}")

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

        return {"capacity_bytes": await self._storage.on_device(name, expand)}

    async def get_stats(self, request: dict[str, Any]) -> dict[str, Any]:
        _, device, mount = self._published(request)
        if mount.fs_type == "devtmpfs":
            usage = [{"unit": "BYTES", "total": devices.size_of(device)}]
        else:
            usage = _usage(await asyncio.to_thread(os.statvfs, mount.point))
        return {"usage": usage, "volume_condition": {}}


def _usage(found: os.statvfs_result) -> list[dict[str, Any]]:
    total, free, available = (blocks * found.f_frsize for blocks in (found.f_blocks, found.f_bfree, found.f_bavail))
    return [
        {"unit": "BYTES", "total": total, "used": total - free, "available": available},
        {"unit": "INODES", "total": found.f_files, "used": found.f_files - found.f_ffree, "available": found.f_favail},
    ]
