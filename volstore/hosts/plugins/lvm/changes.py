"""Every command that writes a volume group's metadata.

A `Changes` exists only while its host may change the group (storage.py). It may be killed after any command. So a new
volume is built under a name that no call answers with, and gets its real name by one rename when it is whole.
"""

from collections.abc import Awaitable, Callable

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, devices, file_systems, programs, space
from volstore.hosts.plugins.lvm.declaration import own_tag
from volstore.hosts.plugins.lvm.group import (
    BACKUP,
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


class Changes:
    """`group` was read after `lock` was taken, and `read` reads it again. All methods raise Refusal and OSError."""

    def __init__(self, group: Group, read: Callable[[], Awaitable[Group]], lock: int, *, shared: bool) -> None:
        group.check_whole()
        damage.check_not_in_repair(group)
        self.group = group
        self.has_written = False
        self._read = read
        self.lock = lock
        self._shared = shared

    async def _lvm(self, command: str, *arguments: str) -> None:
        self.has_written = True
        await programs.lvm(command, *arguments, lock=self.lock, disks=self.group.only_disks)

    async def read_again(self) -> None:
        self.group = await self._read()
        self.group.check_whole()

    async def _remove(self, *names: str) -> None:
        """A disk may have gone since the group was read. With the selection, LVM then removes and writes nothing."""
        await self._lvm("lvremove", "--yes", "--select=vg_missing_pv_count=0", *map(self.group.path, names))
        await self.read_again()
        if left := self.group.volumes.keys() & names:
            raise Refusal("UNAVAILABLE", f"{min(left)} wasn't removed, because a disk of the group was away")

    async def _deactivate(self, name: str) -> None:
        await devices.deactivate(devices.device_of(self.group.name, name), self.lock)

    async def remove_unfinished(self) -> None:
        """Remove what an interrupted change has left, on this host or another. Nothing can be at work on it any more,
        because its programs would still have the lock."""
        for name in devices.active_names(self.group.name):
            if kind_of(name) == UNFINISHED:
                await self._deactivate(name)
        if leftovers := self.group.own(UNFINISHED):
            await self._remove(*leftovers)

    async def declare(self, *pool_options: str) -> None:
        """Give a group of one host its thin pool, and then any group its tag.

        Other hosts may see the group's disks all the same. They would activate the pool at each boot, and two kernels
        that have one thin pool destroy its metadata. So the pool is flagged to be skipped, like our volumes.
        """
        if not self._shared and POOL not in self.group.volumes:
            options = ("--type=thin-pool", f"--extents={POOL_SHARE}", "--zero=y", f"--addtag={OWN_TAG}")
            await self._lvm("lvcreate", "--yes", *options, *pool_options, f"--name={POOL}", self.group.name)
        if (declared := own_tag(shared=self._shared)) not in self.group.tags:
            if not self._shared:
                await self._lvm("lvchange", "--setactivationskip=y", self.group.path(POOL))
            await self._lvm("vgchange", f"--addtag={declared}", self.group.name)

    async def create(self, requested: str, size: int, content: str) -> str:
        """Make an empty volume, and return its name."""
        await self._check_room(size, size)
        unfinished = await self._allocate(size, _tags(requested, content))
        await file_systems.make(devices.device_of(self.group.name, unfinished), content, self.lock)
        await self._deactivate(unfinished)
        return await self._finish(unfinished, requested)

    async def copy(self, requested: str, size: int, source: LogicalVolume) -> str:
        """Make a thin volume with the data of a volume or snapshot, and return its name."""
        await self._check_room(0, size)
        unfinished = new_name(UNFINISHED)
        await self._thin_snapshot(unfinished, requested, source, permission="rw")
        if size > source.size:
            await self._lvm("lvextend", f"--size={size}b", self.group.path(unfinished))
        return await self._finish(unfinished, requested)

    async def snapshot(self, requested: str, source: LogicalVolume) -> str:
        """Take a snapshot, and return its name. It is whole at once, because it takes a single command."""
        await self._check_room(0, 0)
        name = new_name(SNAPSHOT, requested)
        await self._thin_snapshot(name, requested, source, permission="r")
        return name

    async def backup_snapshot(self, source: LogicalVolume) -> str:
        """Take a snapshot for a backup, activate it, and return its name. It is writable, so that its file system can
        replay its journal."""
        await self._check_room(0, 0)
        name = new_name(BACKUP)
        await self._thin_snapshot(name, name, source, permission="rw")
        await self.read_again()
        await devices.activate(self.group, name, self.lock)
        return name

    async def remove_backup_snapshot(self, name: str) -> None:
        await self._deactivate(name)
        await self._remove(name)

    async def grow(self, volume: LogicalVolume, size: int) -> None:
        """The volume may be in use on another host, so it isn't activated here. Its new extents are erased as a logical
        volume of their own, and then given to it. They are never part of it while they hold old data."""
        await self._check_room(size - volume.size, size)
        extents: tuple[str, ...] = ()
        if self._shared:
            unfinished = await self._allocate(size - volume.size, [])
            await self._deactivate(unfinished)
            extents = (await self._read()).find(UNFINISHED, unfinished).extents
            await self._remove(unfinished)
        await self._lvm("lvextend", f"--size={size}b", self.group.path(volume.name), *extents)

    async def remove(self, volume: LogicalVolume) -> None:
        if volume.is_open or devices.mounts_of(devices.device_of(self.group.name, volume.name)):
            raise Refusal("FAILED_PRECONDITION", f"{volume.name} is in use on this host")
        await self._remove(volume.name)

    async def _allocate(self, size: int, tags: list[str]) -> str:
        """Make an unfinished logical volume that reads as zeros, and return its name. It is active on this host."""
        name = new_name(UNFINISHED)
        options = [*lvcreate_options(name, tags), "--ignoreactivationskip", "--activate=y"]
        if self._shared:
            # LVM wipes old signatures before udev can see them, and act on what a deleted volume contained.
            plain = ("--type=linear", f"--size={size}b", "--zero=y", "--wipesignatures=y")
            await self._lvm("lvcreate", *options, *plain, self.group.name)
            device = devices.device_of(self.group.name, name)
            await programs.run("blkdiscard", "--zeroout", str(device), lock=self.lock)
        else:
            thin = ("--type=thin", f"--virtualsize={size}b", f"--thinpool={POOL}")
            await self._lvm("lvcreate", *options, *thin, self.group.name)
        return name

    async def _thin_snapshot(self, name: str, requested: str, source: LogicalVolume, *, permission: str) -> None:
        """LVM freezes a mounted source meanwhile, so the copy is of one moment."""
        damage.check_no_loss(self.group, source)
        options = lvcreate_options(name, [*_tags(requested, source.content), tag("source", source.name)])
        await self._lvm("lvcreate", "--snapshot", *options, f"--permission={permission}", self.group.path(source.name))

    async def _finish(self, unfinished: str, requested: str) -> str:
        name = new_name(VOLUME, requested)
        await self._lvm("lvrename", self.group.name, unfinished, name)
        return name

    async def _check_room(self, more: int, size: int) -> None:
        if not self._shared and self.group.volumes[POOL].data_percent is None:
            await devices.activate(self.group, POOL, self.lock)  # LVM can only measure a pool that is active.
            await self.read_again()
        space.check_room(self.group, more, size, shared=self._shared)


def _tags(requested: str, content: str) -> list[str]:
    return [tag("name", digest(requested)), tag("content", content)]


def lvcreate_options(name: str, tags: list[str]) -> list[str]:
    """The options of `lvcreate` that all our logical volumes have."""
    return ["--yes", f"--name={name}", "--setactivationskip=y", *(f"--addtag={text}" for text in (OWN_TAG, *tags))]
