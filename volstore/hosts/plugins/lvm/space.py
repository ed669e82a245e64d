"""The limits of a volume group: how full each is, how to enlarge it, and which changes still fit."""

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.csi.storage_report import GROUP_METADATA, POOL_METADATA, SPACE, Limit
from volstore.hosts.plugins.lvm.damage import repair_command
from volstore.hosts.plugins.lvm.group import METADATA_SIZE, POOL, Group

FULL_PERCENT = 95
"""A thin pool that has reached this percentage takes no more volumes or snapshots."""
_SPARE_METADATA = 8 * 2**10
"""So many bytes of the group's metadata area stay free, so that the pool and the group can still be enlarged."""
_FREEING = "free space with `volstore volume bin empty` or `volstore volume snapshot delete`"
"""A deleted volume keeps its space while it lies in the bin, so deleting volumes isn't enough."""


def size_in_words(size: int) -> str:
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 else f"{size / 2**20:.0f} MiB"


def limits(group: Group, *, shared: bool) -> tuple[Limit, ...]:
    """The limits of a thin pool are left out while the pool isn't active, because LVM can't measure it then."""
    if shared:
        used = sum(volume.size for volume in group.volumes.values())
        cure = f"add a disk with `vgextend --metadatasize {METADATA_SIZE} {group.name} DISK`"
        return Limit(kind=SPACE, used=used, available=group.free, cure=cure), _metadata_limit(group)
    return *_pool_limits(group), _metadata_limit(group)


def _pool_limits(group: Group) -> tuple[Limit, ...]:
    pool = group.volumes[POOL]
    if pool.data_percent is None:
        return ()

    def limit(kind: str, size: int, percent: float, option: str) -> Limit:
        used = round(size * percent / 100)
        return Limit(kind=kind, used=used, available=size - used, cure=_growing(group, option))

    return (
        limit(SPACE, pool.size, pool.data_percent, "--size"),
        limit(POOL_METADATA, pool.metadata_size, pool.metadata_percent, "--poolmetadatasize"),
    )


def _growing(group: Group, option: str) -> str:
    return f"run `lvextend {option} +SIZE {group.path(POOL)}`"


def _metadata_limit(group: Group) -> Limit:
    cure = (
        f"add a disk with `vgextend --metadatasize {METADATA_SIZE} {group.name} DISK`, and run "
        "`pvchange --metadataignore y` on the older disks"
    )
    used = group.metadata_size - group.metadata_free
    return Limit(kind=GROUP_METADATA, used=used, available=group.metadata_free, cure=cure)


def pool_fault(group: Group) -> str:
    """What is wrong with the group's thin pool, with the cure; "" if it works."""
    path, health = group.path(POOL), group.volumes[POOL].health
    if health in ("", "partial"):  # The group itself says what a missing disk needs.
        return ""
    if health == "out_of_data":
        return (
            f"the thin pool {path} is full, so writes to its volumes fail: {_growing(group, '--size')}, or {_FREEING}"
        )
    return (
        f"the thin pool {path} has the state {health}, so writes to its volumes fail: unmount them, and run "
        f"`{repair_command(group.name)}` there. If the pool's metadata is full, also "
        f"{_growing(group, '--poolmetadatasize')}"
    )


def check_room(group: Group, more: int, size: int, *, shared: bool) -> None:
    """Refuse `more` bytes for a volume that would then have `size`. A thin pool may promise more than it has, but not
    to a single volume. Raises Refusal."""
    why = _why_not_in_group(group, more) if shared else _why_not_in_pool(group, size)
    if not why and group.metadata_free < _SPARE_METADATA:
        why = (
            f"LVM's metadata area of volume group {group.name} has no room for more volumes or snapshots: {_FREEING}, "
            f"or {_metadata_limit(group).cure}"
        )
    if why:
        raise Refusal("RESOURCE_EXHAUSTED", why)


def _why_not_in_group(group: Group, more: int) -> str:
    if more <= group.free:
        return ""
    return (
        f"volume group {group.name} has {size_in_words(group.free)} free, and {size_in_words(more)} are needed; "
        "deleted volumes keep their space until `volstore volume bin empty`"
    )


def _why_not_in_pool(group: Group, size: int) -> str:
    pool = group.volumes[POOL]
    if size > pool.size:
        return f"the thin pool has only {size_in_words(pool.size)}: {_growing(group, '--size')}"
    if why := pool_fault(group):
        return why
    for limit in _pool_limits(group):
        if limit.used * 100 >= (limit.used + limit.available) * FULL_PERCENT:
            part = "" if limit.kind == SPACE else "the metadata of "
            return f"{part}the thin pool is nearly full: {_FREEING}, or {limit.cure}"
    return ""
