"""Every command that writes a volume group's metadata.

A `Changes` exists only while its host may change the group (storage.py). It may be killed after any command. So a new
volume is built under a name that no call answers with, and gets its real name by one rename when it is whole.
"""

from __future__ import annotations

from volstore.csi.serving import Refusal
from volstore.plugins.lvm import devices, file_systems, programs
from volstore.plugins.lvm import group as groups
from volstore.plugins.lvm.declaration import own_tag
from volstore.plugins.lvm.group import (
    OWN_TAG,
    POOL,
    SNAPSHOT,
    UNFINISHED,
    VOLUME,
    Group,
    LogicalVolume,
    digest,
    kind_of,
    new_name,
    tag,
)

POOL_SHARE = "90%FREE"
"""The rest of the group stays free, so that the pool's metadata can be grown or repaired."""
FULL_PERCENT = 95
"""A thin pool that has reached this percentage takes no more volumes or snapshots."""


def size_in_words(size: int) -> str:
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 else f"{size / 2**20:.0f} MiB"


class Changes:
    """`group` was read after `lock` was taken. All methods raise Refusal and OSError."""

    def __init__(self, group: Group, lock: int, *, shared: bool) -> None:
        self.group = group
        self._lock = lock
        self._shared = shared

    async def _lvm(self, command: str, *arguments: str) -> None:
        await programs.lvm(command, *arguments, lock=self._lock)

    async def _deactivate(self, name: str) -> None:
        await devices.deactivate(devices.device_of(self.group.name, name), self._lock)

    async def remove_unfinished(self) -> None:
        """Remove what an interrupted change has left, on this host or another. Nothing can be at work on it any more,
        because its programs would still have the lock."""
        for name in devices.active_names(self.group.name):
            if kind_of(name) == UNFINISHED:
                await self._deactivate(name)
        if leftovers := self.group.own(UNFINISHED):
            await self._lvm("lvremove", "--yes", *map(self.group.path, leftovers))
            self.group = await groups.read(self.group.name)

    async def declare(self) -> None:
        """Give a group of one host its thin pool, and then any group its tag.

        Other hosts may see the group's disks all the same. They would activate the pool at each boot, and two kernels
        that have one thin pool destroy its metadata. So the pool is flagged to be skipped, like our volumes.
        """
        if not self._shared and POOL not in self.group.volumes:
            options = ("--type=thin-pool", f"--extents={POOL_SHARE}", "--zero=y", f"--addtag={OWN_TAG}")
            await self._lvm("lvcreate", "--yes", *options, f"--name={POOL}", self.group.name)
        if (declared := own_tag(shared=self._shared)) not in self.group.tags:
            if not self._shared:
                await self._lvm("lvchange", "--setactivationskip=y", self.group.path(POOL))
            await self._lvm("vgchange", f"--addtag={declared}", self.group.name)

    async def activate_pool(self) -> None:
        """No boot activates the thin pool, and LVM can only say how full a pool is while it is active."""
        await devices.activate(self.group.name, POOL, self._lock)

    async def create(self, requested: str, size: int, content: str) -> str:
        """Make an empty volume, and return its name."""
        self._check_room(size, size)
        unfinished = await self._allocate(size, _tags(requested, content))
        await file_systems.make(devices.device_of(self.group.name, unfinished), content, self._lock)
        await self._deactivate(unfinished)
        return await self._finish(unfinished, requested)

    async def copy(self, requested: str, size: int, source: LogicalVolume) -> str:
        """Make a thin volume with the data of a volume or snapshot, and return its name."""
        self._check_room(0, size)
        unfinished = new_name(UNFINISHED)
        await self._thin_snapshot(unfinished, requested, source, permission="rw")
        if size > source.size:
            await self._lvm("lvextend", f"--size={size}b", self.group.path(unfinished))
        return await self._finish(unfinished, requested)

    async def snapshot(self, requested: str, source: LogicalVolume) -> str:
        """Take a snapshot, and return its name. It is whole at once, because it takes a single command."""
        self._check_room(0, 0)
        name = new_name(SNAPSHOT, requested)
        await self._thin_snapshot(name, requested, source, permission="r")
        return name

    async def grow(self, volume: LogicalVolume, size: int) -> None:
        """The volume may be in use on another host, so it isn't activated here. Its new extents are erased as a logical
        volume of their own, and then given to it. They are never part of it while they hold old data."""
        self._check_room(size - volume.size, size)
        extents: tuple[str, ...] = ()
        if self._shared:
            unfinished = await self._allocate(size - volume.size, [])
            await self._deactivate(unfinished)
            extents = (await groups.read(self.group.name)).find(UNFINISHED, unfinished).extents
            await self._lvm("lvremove", "--yes", self.group.path(unfinished))
        await self._lvm("lvextend", f"--size={size}b", self.group.path(volume.name), *extents)

    async def remove(self, volume: LogicalVolume) -> None:
        if volume.is_open or devices.mounts_of(devices.device_of(self.group.name, volume.name)):
            raise Refusal("FAILED_PRECONDITION", f"{volume.name} is in use on this host")
        await self._lvm("lvremove", "--yes", self.group.path(volume.name))

    async def _allocate(self, size: int, tags: list[str]) -> str:
        """Make an unfinished logical volume that reads as zeros, and return its name. It is active on this host."""
        name = new_name(UNFINISHED)
        options = [*_options(name, tags), "--ignoreactivationskip", "--activate=y"]
        if self._shared:
            # LVM wipes old signatures before udev can see them, and act on what a deleted volume contained.
            plain = ("--type=linear", f"--size={size}b", "--zero=y", "--wipesignatures=y")
            await self._lvm("lvcreate", *options, *plain, self.group.name)
            device = devices.device_of(self.group.name, name)
            await programs.run("blkdiscard", "--zeroout", str(device), lock=self._lock)
        else:
            thin = ("--type=thin", f"--virtualsize={size}b", f"--thinpool={POOL}")
            await self._lvm("lvcreate", *options, *thin, self.group.name)
        return name

    async def _thin_snapshot(self, name: str, requested: str, source: LogicalVolume, *, permission: str) -> None:
        """LVM freezes a mounted source meanwhile, so the copy is of one moment."""
        options = _options(name, [*_tags(requested, source.content), tag("source", source.name)])
        await self._lvm("lvcreate", "--snapshot", *options, f"--permission={permission}", self.group.path(source.name))

    async def _finish(self, unfinished: str, requested: str) -> str:
        name = new_name(VOLUME, requested)
        await self._lvm("lvrename", self.group.name, unfinished, name)
        return name

    def _check_room(self, more: int, size: int) -> None:
        """Refuse `more` bytes for a volume that would then have `size`. A thin pool may promise more than it has, but
        not to a single volume."""
        group = self.group
        if self._shared:
            if more > group.free:
                free, needed = size_in_words(group.free), size_in_words(more)
                raise Refusal(
                    "RESOURCE_EXHAUSTED", f"volume group {group.name} has {free} free, and {needed} are needed"
                )
            return
        pool = group.volumes[POOL]
        remedy = f"grow the pool with `lvextend --size +SIZE {group.path(POOL)}`"
        if size > pool.size:
            raise Refusal("RESOURCE_EXHAUSTED", f"the thin pool has only {size_in_words(pool.size)}: {remedy}")
        if max(pool.data_percent, pool.metadata_percent) >= FULL_PERCENT:
            raise Refusal(
                "RESOURCE_EXHAUSTED", f"the thin pool is nearly full: delete volumes or snapshots, or {remedy}"
            )


def _tags(requested: str, content: str) -> list[str]:
    return [tag("name", digest(requested)), tag("content", content)]


def _options(name: str, tags: list[str]) -> list[str]:
    """The options of `lvcreate` that all our logical volumes have."""
    return ["--yes", f"--name={name}", "--setactivationskip=y", *(f"--addtag={text}" for text in (OWN_TAG, *tags))]
