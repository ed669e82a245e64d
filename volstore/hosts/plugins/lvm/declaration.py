"""Checks that a volume group is what the operator has declared it to be: one host's own, or shared.

A host that takes a shared group for its own changes the group without the group's lock, and activates a thin pool that
another host may have active too. Either destroys data. So the first host tags the group with its declaration, and every
other host has to agree with that tag.
"""

import re
from hashlib import sha256
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.hosts.plugins.lvm.group import OWN_TAG, POOL, Group, tag, value_in

SHARED_TAG = f"{OWN_TAG}.shared"
REPLICATED_TAG = f"{OWN_TAG}.replicated"
LEAST_FREE = 64 * 2**20
"""The free bytes that a group needs for a thin pool."""
OLDEST_LVM = (2, 3, 7)
"""Older versions repair metadata while they read it, so even a mount might write to a shared group."""
_FIRST_WITH_DEVICES = (2, 3, 12)
PLAIN = frozenset(("linear", "striped"))
"""The types of logical volumes whose activation writes no metadata."""
_OF_ONE_HOST = re.compile(r"/dev/(loop|ram|zram)\d")
_MACHINE_ID = Path("/etc/machine-id")


def own_tag(*, shared: bool) -> str:
    """The tag that marks a group as shared, or as this host's own. Raises Refusal."""
    if shared:
        return SHARED_TAG
    machine_id = _MACHINE_ID.read_bytes().strip() if _MACHINE_ID.exists() else b""
    if not machine_id:
        raise Refusal("FAILED_PRECONDITION", f"{_MACHINE_ID} is missing or empty: run systemd-machine-id-setup")
    return tag("host", sha256(b"volstore lvm " + machine_id).hexdigest()[:16])


async def check_host(*, shared: bool) -> bool:
    """Refuse a host that lacks something which the plugin needs. Return whether its LVM has the option --devices.
    Raises Refusal."""
    for name in (
        "lvm",
        "dmsetup",
        "mount",
        "mkfs.ext4",
        "e2fsck",
        "resize2fs",
        "blkdiscard" if shared else "thin_check",
    ):
        programs.find(name)
    said = await programs.run("lvm", "version")
    version = re.search(r"LVM version:\s*(\d+)\.(\d+)\.(\d+)", said)
    if version is None or tuple(map(int, version.groups())) < OLDEST_LVM:
        raise Refusal(
            "FAILED_PRECONDITION", f"LVM 2.03.07 or later is needed, and this is {' '.join(said.split()[:3])}"
        )
    if "Driver version" not in said:
        raise Refusal("FAILED_PRECONDITION", "this kernel has no device mapper, or this process may not use it")
    return tuple(map(int, version.groups())) >= _FIRST_WITH_DEVICES


def check(group: Group, *, shared: bool, replicated: bool = False) -> None:
    """Refuse a group that can't be what it is declared to be. Raises Refusal."""
    if group.lock_type not in ("", "none"):
        why = f"is managed by lvmlockd with {group.lock_type}: make a group without `vgcreate --shared`"
    elif REPLICATED_TAG in group.tags and not replicated:
        why = "is set up with --replicated, so --lvm can't use it too: give each its own group"
    elif replicated and REPLICATED_TAG not in group.tags and (POOL in group.volumes or SHARED_TAG in group.tags):
        why = "is set up with --lvm, so --replicated can't use it too: give another group, or a size for a file"
    else:
        why = _why_not_shared(group) if shared else _why_not_local(group)
    if why:
        raise Refusal("FAILED_PRECONDITION", f"volume group {group.name} {why}")


def _why_not_shared(group: Group) -> str:
    if value_in(group.tags, "host"):
        return "is set up as the group of one host, so it can't be shared: leave out --shared, or use another group"
    if SHARED_TAG in group.tags:
        return ""
    if group.system_id:
        return f"belongs to the host {group.system_id} by its system ID, so it can't be shared"
    if disk := next(filter(_OF_ONE_HOST.match, group.disks), None):
        return f"lies on {disk}, which no other host can see: leave out --shared"
    for name, volume in sorted(group.volumes.items()):
        if not volume.types <= PLAIN:
            return (
                f"has {name} of the type {min(volume.types - PLAIN)}, which only one host may see: leave out --shared"
            )
        if volume.is_open:
            return f"has {name}, which this host uses: a shared group must be volstore's alone, so leave out --shared"
    return ""


def _why_not_local(group: Group) -> str:
    if SHARED_TAG in group.tags:
        return "is shared between hosts: add --shared"
    ours = own_tag(shared=False)
    for other in sorted(group.tags - {ours}):
        if other.startswith(tag("host", "")):
            return (
                "is set up as the group of another host. If several hosts see it, use a new group with --shared on all "
                f"of them. If its disks have moved here for good, run `vgchange --deltag {other} {group.name}`"
            )
    pool = group.volumes.get(POOL)
    if pool is None:
        if ours in group.tags or group.free < LEAST_FREE:
            return f"has no thin pool {POOL}" + ("" if ours in group.tags else ", and less than 64 MiB free for one")
        return ""
    if OWN_TAG not in pool.tags:
        return f"has a logical volume {POOL} that isn't a thin pool with the tag {OWN_TAG}"
    if pool.types != {"thin-pool"}:
        return f"has a thin pool that was never finished: remove it with `lvremove {group.path(POOL)}`"
    if not pool.zeroes:
        return f"has a thin pool that would show old data in new volumes: run `lvchange --zero y {group.path(POOL)}`"
    return ""
