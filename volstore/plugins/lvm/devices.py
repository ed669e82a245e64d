"""The devices of logical volumes on this host. Nothing here writes LVM's metadata, so nothing here needs the turn."""

from __future__ import annotations

import os
from pathlib import Path

from volstore.linux import mountinfo
from volstore.plugins.lvm import programs

MAPPER = Path("/dev/mapper")


def device_of(group_name: str, name: str) -> Path:
    """The path of a logical volume's device. LVM doubles the dashes within each part, and
    the names of our volumes have no dashes."""
    return MAPPER / f"{group_name.replace('-', '--')}-{name}"


def is_active(device: Path) -> bool:
    return device.exists()


def active_names(group_name: str) -> list[str]:
    """The group's logical volumes that have a device on this host."""
    prefix = device_of(group_name, "").name
    return sorted(device.name.removeprefix(prefix) for device in MAPPER.glob(f"{prefix}*"))


def number_of(device: Path) -> str:
    """The device's "major:minor", as in the table of mounts."""
    number = device.stat().st_rdev
    return f"{os.major(number)}:{os.minor(number)}"


def size_of(device: Path) -> int:
    """Its bytes, as the kernel has them. The device isn't opened, so this works while the storage is away."""
    return int(Path("/sys/dev/block", number_of(device), "size").read_text()) * 512


def mounts_of(device: Path) -> list[mountinfo.Mount]:
    """The mounts of the device's file system, and the binds of the device's own node."""
    if not is_active(device):
        return []
    number, node = number_of(device), "/" + str(device.resolve().relative_to("/dev"))
    return [
        mount
        for mount in mountinfo.read()
        if mount.device == number or (mount.fs_type == "devtmpfs" and mount.root == node)
    ]


async def activate(group_name: str, name: str, lock: int) -> Path:
    """Returns the device. Our logical volumes are flagged to be skipped, so that no boot and no `vgchange -ay`
    activates them; only this call overrides the flag."""
    await programs.lvm("lvchange", "--activate=y", "--ignoreactivationskip", f"{group_name}/{name}", lock=lock)
    return device_of(group_name, name)


async def refresh(group_name: str, name: str, lock: int) -> None:
    """Give an active device the size that another host has written into the metadata."""
    await programs.lvm("lvchange", "--refresh", "--poll=n", f"{group_name}/{name}", lock=lock)


async def deactivate(device: Path, lock: int) -> None:
    """Remove the device, unless it is open. `lvchange` would first read the group, so a volume could never leave a host
    that has lost its storage."""
    if is_active(device):
        await programs.run("dmsetup", "remove", "--retry", device.name, lock=lock)
