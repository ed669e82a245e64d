"""The devices of logical volumes on this host.

Nothing here writes LVM's metadata, so nothing needs the group's lock.
"""

import logging
import os
from hashlib import sha256
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.hosts.plugins.lvm.group import BLOCK, POOL, Group
from volstore.linux.devices import block_devices
from volstore.linux.mounts import mountinfo

MAPPER = Path("/dev/mapper")
POOL_ENDINGS = ("", "-tpool", "_tdata", "_tmeta")
"""The endings of the names of a thin pool's devices, in the order in which the devices can be removed."""
_HIGH_MINORS = range(2**19, 2**20)

log = logging.getLogger(__name__)


def device_of(group_name: str, name: str) -> Path:
    """The path of a logical volume's device. LVM doubles the dashes within each part."""
    return MAPPER / f"{group_name.replace('-', '--')}-{name.replace('-', '--')}"


def is_active(device: Path) -> bool:
    return device.exists()


def active_names(group_name: str) -> list[str]:
    """The group's logical volumes that have a device on this host."""
    prefix = device_of(group_name, "").name
    return sorted(device.name.removeprefix(prefix) for device in MAPPER.glob(f"{prefix}*"))


def of_pool(group_name: str, *endings: str) -> list[Path]:
    """The active devices of the group's thin pool that have these endings."""
    pool = device_of(group_name, POOL)
    return [device for ending in endings if is_active(device := Path(f"{pool}{ending}"))]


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


def is_misplaced(group: Group, name: str) -> bool:
    """Whether a plain volume's device on this host uses a disk on which the metadata has no part of that volume. That
    is so after `pvmove` on another host."""
    disks = {place.rpartition(":")[0] for place in group.volumes[name].extents}
    number = block_devices.number_at(str(device_of(group.name, name)))
    if not number or not disks <= set(group.disks):  # It isn't active here, or it is being moved.
        return False
    try:
        used = {file.read_text().strip() for file in Path("/sys/dev/block", number).glob("slaves/*/dev")}
    except OSError:  # It was deactivated at this moment.
        return False
    return not used <= set(map(block_devices.number_at, disks))


async def activate(group: Group, name: str, lock: int) -> None:
    """Our logical volumes are flagged to be skipped, so that no boot and no `vgchange -ay` activates them; only this
    call overrides the flag."""
    if group.volumes[name].content == BLOCK:
        await _reserve_number(group, name, lock)
    options = ("--activate=y", "--ignoreactivationskip")
    await programs.lvm("lvchange", *options, group.path(name), lock=lock, disks=group.only_disks)


async def _reserve_number(group: Group, name: str, lock: int) -> None:
    """Make an empty device for a block volume, with a number that the kernel gives to no other device. LVM finds that
    device by its UUID, and fills it.

    Nothing keeps a published block volume active, so `vgchange -an` can remove its device. The kernel gives each new
    device the lowest free number, and the volume's paths would then lead to that device. The node agent blocks such
    paths, but it may be down, and it can't reach a device node that a container has made for itself.
    """
    uuid = f"LVM-{(group.uuid + group.volumes[name].uuid).replace('-', '')}"
    minor = _HIGH_MINORS[int(sha256(uuid.encode()).hexdigest(), 16) % len(_HIGH_MINORS)]
    drivers = Path("/proc/devices").read_text().split()  # noqa: ASYNC240  # This file doesn't hang.
    number = (f"--major={drivers[drivers.index('device-mapper') - 1]}", f"--minor={minor}")
    try:
        await programs.run(
            "dmsetup", "create", device_of(group.name, name).name, "--notable", f"--uuid={uuid}", *number, lock=lock
        )
    except Refusal as refusal:  # An interrupted call has made the device already, or another volume has the number.
        log.warning("Warning: no device number was reserved for %s: %s", name, refusal.text)


async def refresh(group: Group, name: str, lock: int) -> None:
    """Give an active device the size that another host has written into the metadata."""
    await programs.lvm("lvchange", "--refresh", "--poll=n", group.path(name), lock=lock, disks=group.only_disks)


async def deactivate(device: Path, lock: int) -> None:
    """Remove the device, unless it is open. `lvchange` would first read the group, so a volume could never leave a host
    that has lost its storage."""
    if is_active(device):
        await programs.run("dmsetup", "remove", "--retry", device.name, lock=lock)
