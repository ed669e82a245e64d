"""The part of CSI's node service that is the same for every plugin whose volumes are block devices."""

import os
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from volstore.hosts.csi import threads
from volstore.hosts.csi.requests import Unsupported, path_in, required, rpcs
from volstore.hosts.csi.serving import Answer, Refusal
from volstore.hosts.csi.targets import remove_target
from volstore.hosts.plugins.lvm import devices
from volstore.hosts.plugins.lvm.file_systems import capability_of
from volstore.hosts.plugins.lvm.group import BLOCK
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo


class DeviceNode(ABC):
    def __init__(self, locks: Locks) -> None:
        self._locks = locks

    @abstractmethod
    def _device(self, name: str) -> Path:
        """The device of a volume. Raises Refusal."""

    def _device_for_new_user(self, name: str) -> Path:
        """The same, if the volume may be published now. It is asked under the device's lock. Raises Refusal."""
        return self._device(name)

    @abstractmethod
    async def get_info(self, request: dict[str, Any]) -> dict[str, Any]: ...

    @abstractmethod
    async def stage(self, request: dict[str, Any]) -> dict[str, Any]: ...

    @abstractmethod
    async def unstage(self, request: dict[str, Any]) -> dict[str, Any]: ...

    @abstractmethod
    async def expand(self, request: dict[str, Any]) -> dict[str, Any]: ...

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

    async def publish(self, request: dict[str, Any]) -> dict[str, Any]:
        name, target = required(request, "volume_id"), path_in(request, "target_path")
        capability = capability_of(request.get("volume_capability"))
        staging, device = path_in(request, "staging_target_path"), self._device(name)
        read_only, is_block = capability.read_only or request.get("readonly", False), capability.content == BLOCK
        if read_only and is_block:
            raise Unsupported("a block volume can't be published read-only: the bind of a device doesn't enforce that")

        async def publish(lock: int) -> None:
            mounts = {mount.point: mount for mount in devices.mounts_of(self._device_for_new_user(name))}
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

        await self._locks.on_device(name, publish)
        return {}

    async def unpublish(self, request: dict[str, Any]) -> dict[str, Any]:
        required(request, "volume_id")
        target = path_in(request, "target_path")
        await threads.shared(remove_target, target)
        return {}

    def _published(self, request: dict[str, Any]) -> tuple[str, Path, mountinfo.Mount]:
        """The name, the device and the mount of a request's volume. Raises Refusal."""
        name, point = required(request, "volume_id"), Path(required(request, "volume_path"))
        device = self._device(name)
        for mount in devices.mounts_of(device):
            if point.is_absolute() and mount.point == str(path_in(request, "volume_path")):
                return name, device, mount
        raise Refusal("NOT_FOUND", f"{name} isn't published at {point}")

    async def get_stats(self, request: dict[str, Any]) -> dict[str, Any]:
        _, device, mount = self._published(request)
        if mount.fs_type == "devtmpfs":
            usage = [{"unit": "BYTES", "total": devices.size_of(device)}]
        else:
            usage = _usage(await threads.shared(os.statvfs, mount.point))
        return {"usage": usage, "volume_condition": {}}


def _usage(found: os.statvfs_result) -> list[dict[str, Any]]:
    total, free, available = (blocks * found.f_frsize for blocks in (found.f_blocks, found.f_bfree, found.f_bavail))
    return [
        {"unit": "BYTES", "total": total, "used": total - free, "available": available},
        {"unit": "INODES", "total": found.f_files, "used": found.f_files - found.f_ffree, "available": found.f_favail},
    ]


def check_unpublished(name: str, device: Path) -> None:
    """Refuse while a block volume is published. The bind of a device's node doesn't keep the device open, and would
    later show another volume."""
    if nodes := [mount.point for mount in devices.mounts_of(device) if mount.fs_type == "devtmpfs"]:
        raise Refusal("FAILED_PRECONDITION", f"{name} is still published at {nodes[0]}")
