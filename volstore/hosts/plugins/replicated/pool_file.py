"""The preallocated file that stands in for a disk, on a host that has none to spare."""

import os
import shutil
from pathlib import Path

from volstore.common import paths
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.hosts.plugins.lvm.space import size_in_words
from volstore.linux.devices.loop_files import devices_of
from volstore.linux.filesystem.files import sync_file_system
from volstore.linux.mounts import mountinfo

GROUP = "volstore_file"
"""The name of the volume group in the file."""
SMALLEST = 256 * 2**20
_LEFT_FREE = 256 * 2**20
"""The node agent and a server write to the same file system, so the file mustn't fill it."""


def check_size(file: Path, size: int) -> None:
    """Raises Refusal and OSError."""
    present = file.stat().st_size if paths.exists(file) else 0
    if size < present:
        raise Refusal("OUT_OF_RANGE", f"{file} can't shrink: give at least its size, which is {present // 2**20}MiB")
    free = shutil.disk_usage(next(filter(Path.exists, (file, *file.parents)))).free
    if size > present and size - present > free - _LEFT_FREE:
        raise Refusal(
            "RESOURCE_EXHAUSTED",
            f"{file} needs {size_in_words(size - present)} more, and its file system has {size_in_words(free)} free, "
            f"of which {size_in_words(_LEFT_FREE)} must stay free: give a smaller size",
        )


def risk_of(file: Path) -> str:
    """Why the pool may fill before its size is used; "" if the file system keeps the file's room for the file."""
    mount = mountinfo.read().holding(os.path.realpath(file))
    if mount is None or mount.fs_type not in ("btrfs", "zfs"):
        return ""
    return (
        f"on {mount.fs_type}, {file} reserves no room, so the copies fail when that file system is full: a volume "
        "group on a spare disk is safer"
    )


def allocate(file: Path, size: int) -> None:
    """Make or enlarge the file. Raises OSError."""
    descriptor = os.open(file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    present = os.fstat(descriptor).st_size
    try:
        if size > present:  # The C library may allocate by writing, so it gets no range that is in use.
            os.posix_fallocate(descriptor, present, size - present)
    except OSError as error:
        os.ftruncate(descriptor, present)
        raise OSError(error.errno, error.strerror, str(file)) from None
    finally:
        os.close(descriptor)
    sync_file_system(file)


async def attach(file: Path, lock: int) -> str:
    """Return the file's loop device, which is attached if need be. Direct I/O keeps the data from being cached twice.
    Raises Refusal and OSError."""
    if found := devices_of(file):
        return found[0]
    return (await programs.run("losetup", "--find", "--show", "--direct-io=on", str(file), lock=lock)).strip()
