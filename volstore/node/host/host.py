"""The node agent's own changes of the host: its directories, binds to users' paths, and unmounting leftovers.

Nothing here removes anything but an empty directory, an empty file that was made as a mount point, or a device node.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Collection
from functools import partial
from pathlib import Path

from volstore.linux import mountinfo, syscalls
from volstore.linux.children import in_child, in_reused_child
from volstore.linux.mountinfo import MountTable
from volstore.linux.processes import SharedSearch
from volstore.node.host import disks, probes, users
from volstore.node.reconcile.paths import Paths, VolumeKey
from volstore.node.reconcile.record import Disk, Record

UNMOUNT_SECONDS = 30.0
"""The time limit for an unmount, which first writes all buffers."""
MOST_STACKED = 16
"""The most stacked mounts removed from one path. More than that aren't the node agent's."""


class Refused(Exception):
    """The host's state prevents the step; the text says why."""


class NotEmpty(Refused):
    """A directory has content, so it stays."""


def read_boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class Host:
    """This host, below `paths.base` and at users' paths."""

    def __init__(self, paths: Paths) -> None:
        self.paths = paths
        self._mounts = mountinfo.Cache()
        self._after_change = SharedSearch(self._read_table)

    def table(self) -> MountTable:
        return self._mounts.read()

    async def changed(self) -> None:
        """Await it after a mount or an unmount. Each change costs a reading of the whole table, so steps that change it
        at about the same time go on together, with one reading."""
        await self._after_change()

    async def _read_table(self) -> None:
        self.table()

    async def prepare_base(self) -> None:
        """Make the base and let mounts below it propagate, so that drivers in containers can share them.

        Raises Refused if block devices couldn't be opened there, or if its mounts would be listed by another path.
        """
        base = self.paths.base
        for directory in (base, f"{base}/s", f"{base}/p"):
            self.make_directory(directory)
        if (real := os.path.realpath(base)) != base:  # noqa: ASYNC240  # the node agent's own directory
            raise Refused(f"{base} is, or lies behind, a symbolic link: give {real} as base_dir")
        table = self.table()
        found = table.holding(base)
        if found is not None and found.point == base:
            if not found.shared:
                await in_child(lambda: syscalls.make_shared(base))
        # A bind would cover the mounts below, and all that come from containers that share the base already.
        elif not (found is not None and found.shared) and not table.below(base):
            await in_child(lambda: _mount_base(base))
        if found is not None and "nodev" in found.options:
            raise Refused(f"{base} is mounted with nodev: no block device could be opened there; mount it without")

    def make_directory(self, path: str) -> None:
        """Make a directory of ours, with its parents. They are made again each time, since some drivers remove them."""
        Path(path).mkdir(mode=0o700, parents=True, exist_ok=True)

    async def unmount_all(self, path: str, *, detach: bool = False) -> None:
        """Unmount until nothing is mounted there. Raises Refused, naming the users of the mount."""
        await self.unmount_to(path, 0, detach=detach)

    async def unmount_to(self, path: str, left: int, *, detach: bool = False) -> None:
        for _ in range(MOST_STACKED):
            if len(self.table().at(path)) <= left:
                return
            try:
                await in_reused_child(
                    partial(syscalls.unmount, path, detach=detach),
                    timeout_seconds=UNMOUNT_SECONDS,
                    about=f"unmount {path}",
                )
            except OSError as error:
                if error.errno == errno.EBUSY:
                    raise Refused(self.busy(path)) from None
                raise Refused(f"{path} can't be unmounted: {error.strerror}") from None
            await self.changed()
        raise Refused(f"more than {MOST_STACKED} mounts lie on {path}")

    def busy(self, path: str) -> str:
        """A text saying that a mount is in use, and by which processes."""
        who = self.why_busy(path)
        return f"{path} is busy{f': {who}' if who else ''}"

    def why_busy(self, path: str) -> str:
        """The users of a mount, in words; empty if none is visible."""
        if inside := self.table().below(path):
            return f"{', '.join(inside[:3])} is mounted inside"
        return ", ".join(users.using(path))

    async def must_be_idle(self, target: str) -> None:
        """Raises Refused, naming the users of a target."""
        if who := await users.holding(target):
            raise Refused(f"{target} is busy: {', '.join(who)}")

    def named_by(self, path: str) -> str:
        """The processes with a path in their command line, as `mount` has; empty if there are none."""
        return ", ".join(users.naming(path))

    async def other_mount(
        self, key: VolumeKey, item: str, path: str, *, idle: bool, last: bool, subdirectory: str
    ) -> str:
        return await users.other_mount(
            self.table(), self.paths, key, item, path, idle=idle, last=last, subdirectory=subdirectory
        )

    def disks(self, record: Record) -> list[Disk]:
        """The devices that a volume's mounts show now."""
        return list(disks.behind(self.table(), self.paths, record))

    async def why_held(self, record: Record, disk: Disk) -> str:
        return await disks.why_held(self.table(), self.paths, record, disk)

    async def faults(self, targets: Collection[str], *, paths: Collection[str]) -> dict[str, probes.Fault]:
        """What is wrong with these mounts of drivers, and with these users' paths."""
        return await probes.faults(mountinfo.read(), targets, paths)

    def may_detach(self, path: str) -> bool:
        """Whether a forced unmount may leave the mount to its readers. Raises Refused if there are writers."""
        mounts = self.table().at(path)
        writable = not mounts[-1].read_only if mounts else self.shows_block_device(path)
        if writable and (found := users.writing(path)):
            raise Refused(
                f"{', '.join(found)} would go on writing to {path} after it was unmounted: end that first, or turn "
                "this machine off and fence the node"
            )
        return not any(one.is_of_a_disk for one in mounts)

    async def unmount_tree(self, path: str, *, force: bool = False) -> None:
        """Unmount at a path and below it, and remove the empty directories in it: a driver may have mounted on one,
        and private copies of that mount end only with the directory. `force`: also under readers, such as a driver that
        hangs there, where `may_detach` allows it. Raises Refused."""
        for point in (*reversed(self.table().below(path)), path):
            await self.unmount_all(point, detach=force and bool(self.table().at(point)) and self.may_detach(point))
        _remove_empty_directories(Path(path))

    async def make_read_only(self, path: str) -> None:
        mount = self.table().at(path)[-1]
        await in_child(lambda: syscalls.make_read_only(mount))
        if not self.table().at(path)[-1].read_only:
            raise Refused(f"{path} stays writable although the kernel was told to make it read-only")

    def shows_block_device(self, path: str) -> bool:
        """Whether a driver made a device node there, as some do instead of mounting one."""
        try:
            return stat.S_ISBLK(os.lstat(path).st_mode)
        except FileNotFoundError:
            return False

    def origin(self, path: str) -> tuple[str, str]:
        """The origin of the content at one of our paths, also if a driver didn't mount anything."""
        table = self.table()
        if found := table.at(path):
            return found[-1].origin
        if (holder := table.holding(path)) is None:
            raise Refused(f"{path} lies on no mount")
        return holder.device, holder.root.rstrip("/") + path.removeprefix(holder.point.rstrip("/"))

    def remove_mount_point(self, path: str, stop: str) -> None:
        """Remove a mount point, and empty directories above it up to `stop`, which stays. Nothing may be mounted there.
        Raises Refused for anything that isn't empty.
        """
        try:
            mode = os.lstat(path).st_mode
            if stat.S_ISDIR(mode):
                os.rmdir(path)  # noqa: PTH106  # beside lstat and unlink
            elif stat.S_ISBLK(mode) or (stat.S_ISREG(mode) and os.lstat(path).st_size == 0):
                os.unlink(path)  # noqa: PTH108
            else:
                raise Refused(f"{path} is no empty file or directory: it is left as it is")
        except FileNotFoundError:
            pass
        except OSError as error:
            if error.errno == errno.ENOTEMPTY:
                raise NotEmpty(f"{path} isn't mounted and isn't empty: it is left as it is") from None
            raise Refused(f"{path} can't be removed: {error.strerror}") from None
        for parent in Path(path).parents:
            if str(parent) == stop or not str(parent).startswith(stop):
                return
            try:
                parent.rmdir()
            except OSError:  # it has another target in it, or is gone already
                return


def _mount_base(base: str) -> None:
    syscalls.bind(base, base)
    syscalls.make_private(base)
    syscalls.make_shared(base)


def _remove_empty_directories(directory: Path) -> None:
    if directory.is_symlink():
        return  # a driver's link may lead to the volume's data
    for inner in directory.glob("*"):
        if stat.S_ISDIR(inner.lstat().st_mode) and not any(inner.iterdir()):
            inner.rmdir()
