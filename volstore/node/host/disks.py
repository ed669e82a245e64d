"""Asks the kernel whether a disk is still in use. A file system outlives its mounts for as long as anything refers to
it, and writes to its disk when it ends. No search finds all such references, but an exclusive open fails for each."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from volstore.linux import syscalls
from volstore.linux.children import in_child
from volstore.linux.mountinfo import Mount, MountTable
from volstore.node.host import users
from volstore.node.reconcile.paths import Paths
from volstore.node.reconcile.record import Disk, Record

_NOBODY_HOLDS = (errno.ENXIO, errno.ENODEV, errno.ENOMEDIUM, errno.EIO)
"""The device is gone or broken. The kernel refuses a second holder before it asks the device."""


def behind(table: MountTable, paths: Paths, record: Record) -> Iterator[Disk]:
    """The devices that a volume's mounts show now."""
    targets = [paths.target(record.key, item) for item in record.targets]
    if record.block:
        for device in filter(None, map(_device_at, targets)):
            yield Disk(device=device, life=life(device))
        return
    for mount in (*table.within(paths.staging(record.key)), *(one for path in targets for one in table.at(path))):
        if mount.is_of_a_disk and (device := _device_of(mount)):
            yield Disk(
                device=device, life=life(device), file_system=mount.device, sources=_sources(table, paths, mount)
            )


def _device_of(mount: Mount) -> str:
    """btrfs has a number of its own in the table."""
    return _device_at(mount.source) if mount.device.startswith("0:") else mount.device


def _device_at(path: str) -> str:
    found = syscalls.file_facts(path)
    if found is None or not stat.S_ISBLK(found.mode):
        return ""
    return f"{os.major(found.stands_for)}:{os.minor(found.stands_for)}"


def _sources(table: MountTable, paths: Paths, shown: Mount) -> tuple[str, ...]:
    points = [mount.point for mount in table if mount.device == shown.device]  # in the order of mounting
    first = next(at for at, point in enumerate(points) if point.startswith(paths.base + "/"))
    return tuple(points[:first])


def life(device: str) -> str:
    """Tells a device from the others that have its number before or after it; "" if there is none now."""
    directory = f"/sys/dev/block/{device}"
    for name in ("diskseq", "../diskseq"):  # a disk, a partition
        try:
            return Path(directory, name).read_text().strip()
        except OSError:
            continue
    # Before Linux 5.15. These are made anew with each loop device's file, NBD connection, and other device.
    found = (syscalls.file_facts(f"{directory}/{name}") for name in ("loop", "pid", "."))
    return next((f"inode {one.inode}" for one in found if one is not None), "")


async def why_held(table: MountTable, paths: Paths, record: Record, disk: Disk) -> str:
    """Why the disk of a volume without mounts isn't free; "" if it is."""
    if life(disk.device) != disk.life or _is_kept(table, paths, record, disk):
        return ""
    name = _name(disk.device)
    try:
        await in_child(partial(_open_alone, disk.device, name, paths.base), about=f"disk {disk.device}")
    except OSError as error:
        if error.errno in _NOBODY_HOLDS or life(disk.device) != disk.life:
            return ""
        if error.errno != errno.EBUSY:
            return f"{name} can't be opened to see whether it is still in use: {error.strerror}"
        who = await users.of_disk(disk.device, disk.file_system)
        return f"the kernel still has {name} in use, {who or 'for a holder that is not visible (see lsblk and lsns)'}"
    return ""


def _is_kept(table: MountTable, paths: Paths, record: Record, disk: Disk) -> bool:
    """Whether the file system is mounted here regardless of this volume: the driver only binds it, and keeps it after
    it has had all its calls, or a second node agent on this kernel has a target of it."""
    told = not record.stage.owed and not any(target.progress.owed for target in record.targets.values())
    points = [mount.point for mount in table if mount.device == disk.file_system]
    foreign = [point for point in points if f"/p/{record.key.hash}/" in point and paths.base + "/p/" not in point]
    return bool(foreign) or (told and any(point in disk.sources for point in points))


def _name(device: str) -> str:
    return "/dev/" + Path(f"/sys/dev/block/{device}").resolve().name


def _open_alone(device: str, name: str, base: str) -> None:
    """Call it in a child. A driver in a container may have devices for which this host's /dev has no node."""
    flags = os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK
    if _device_at(name) == device:
        os.close(os.open(name, flags))
        return
    node = Path(base, f"device-{device}")
    node.unlink(missing_ok=True)
    os.mknod(node, stat.S_IFBLK | 0o600, os.makedev(*map(int, device.split(":"))))
    try:
        os.close(os.open(node, flags))
    finally:
        node.unlink()
