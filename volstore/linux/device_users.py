"""Finds the processes and the parts of the kernel that use a block device, or the file system on it.

The searches go by the device's number, so they also find the users of a mount that no table lists. They do no I/O on
the device. But they may wait for a lock whose holder waits for the device, so run them in a child process. A search
that can't read something raises OSError.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from volstore.linux import mountinfo, proc_stat, processes, syscalls

_MOST_ROUNDS = 50
_LOOP_GET_STATUS64 = 0x4C05
_LOOP_STATUS = struct.Struct("=Q8xQ208x")
_LISTS_OF_PATHS = ("/proc/swaps", "/proc/fs/nfs/exports", "/var/lib/nfs/etab")
_SERVED_PATHS = ("target/core/*/*/udev_path", "nvmet/subsystems/*/namespaces/*/device_path")
"""These files of configfs name what the kernel's iSCSI and NVMe targets serve."""


class Device(NamedTuple):
    """A block device. `number` is its "major:minor", and `points` are the host's mount points that show it."""

    name: str
    number: str
    points: tuple[str, ...] = ()

    @property
    def rdev(self) -> int:
        return os.makedev(*map(int, self.number.split(":")))

    def has_path(self, path: str) -> bool:
        return any(f"{path}/".startswith(f"{point}/") for point in self.points)

    def is_behind(self, link: str) -> bool:
        """Return whether a path or a link in /proc leads to the device, or to a file on it."""
        if (found := syscalls.file_facts(link)) is None:  # An xfs that has shut down refuses even this question.
            return self.has_path(processes.link(link))
        return found.device == self.number or (stat.S_ISBLK(found.mode) and found.stands_for == self.rdev)


Search = Callable[[Device, list[Path]], Iterator[str]]
"""Yields the links in /proc by which these threads of one process use the device."""


def users(device: Device, search: Search) -> dict[int, list[str]]:
    """Return the links of each process that uses the device and hasn't got SIGKILL, by the process's ID."""
    found: dict[int, list[str]] = {}
    seen: set[Path] = set()
    # A user may fork and end before the search reaches it, so the search goes on until no process is new.
    for _ in range(_MOST_ROUNDS):
        if not (new := set(processes.every()) - seen):
            return found
        seen |= new
        for process in new:
            if links := list(search(device, proc_stat.living_threads(process))):
                found[int(process.name)] = links
    raise OSError(errno.EAGAIN, "processes start faster than they can be searched")


def by_handles(device: Device, threads: list[Path]) -> Iterator[str]:
    """Search the programs, the working and root directories, and the open files. Each thread may have its own."""
    searched = 0
    for thread in threads:
        with _unless_ended():
            names = ["cwd", "root", "exe"]
            if not (searched and syscalls.share_files(searched, int(thread.name))):
                names += [f"fd/{name}" for name in os.listdir(f"{thread}/fd")]  # noqa: PTH208
                searched = int(thread.name)
            yield from filter(device.is_behind, (f"{thread}/{name}" for name in names))


def by_mappings(device: Device, threads: list[Path]) -> Iterator[str]:
    """Search the mapped files. This needs the lock of the process's memory, which a waiting page fault may keep."""
    number = f"{os.major(device.rdev):02x}:{os.minor(device.rdev):02x}".encode()
    for thread in threads:
        with _unless_ended():
            lines = (thread / "maps").read_bytes().split(b"\n")[:-1]
            for span, rights, _, file_system, _ in (line.split(b" ", 4) for line in lines):
                if file_system == number or rights.endswith(b"s"):
                    start, end = (int(address, 16) for address in span.split(b"-"))
                    link = f"{thread}/map_files/{start:x}-{end:x}"
                    if file_system == number or device.is_behind(link):
                        yield link
            if lines:  # All threads have the same memory.
                return


def _unless_ended() -> contextlib.suppress:
    return contextlib.suppress(FileNotFoundError, ProcessLookupError)


def is_for_writing(link: str) -> bool:
    """Return whether a link that a search has found is that of a file which was opened for writing."""
    with _unless_ended():
        return Path(link).parent.name in ("fd", "map_files") and bool(os.lstat(link).st_mode & stat.S_IWUSR)
    return False


def kernel_uses(device: Device) -> bool:
    """Return whether the kernel uses the device for somebody whom the searches above can't find. That includes btrfs,
    whose files don't have their device's number."""
    return (
        any(Path("/sys/dev/block", device.number).glob("holders/*"))
        or any(Path("/sys/fs/btrfs").glob(f"*/devices/{device.name}"))
        or any(device.has_path(path) or device.is_behind(path) for path in _served_paths() if path.startswith("/"))
        or any(_backs(device, loop.parent.name) for loop in Path("/sys/block").glob("loop*/loop"))
    )


def _served_paths() -> Iterator[str]:
    for name in _LISTS_OF_PATHS:
        yield from (mountinfo.plain(words[0]) for words in map(bytes.split, _content(Path(name)).splitlines()) if words)
    for pattern in _SERVED_PATHS:
        yield from (os.fsdecode(_content(file)).strip() for file in Path("/sys/kernel/config").glob(pattern))


def _content(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return b""


def _backs(device: Device, loop: str) -> bool:
    """Return whether a loop device lies on the device. The name of its file misleads if that is in another mount
    namespace, so the loop device itself is asked too."""
    try:
        if device.has_path(os.fsdecode(_content(Path("/sys/block", loop, "loop/backing_file"))).strip()):
            return True
        with Path("/dev", loop).open("rb", buffering=0) as opened:
            return device.rdev in _LOOP_STATUS.unpack(fcntl.ioctl(opened, _LOOP_GET_STATUS64, bytes(_LOOP_STATUS.size)))
    except OSError as error:
        if error.errno not in (errno.ENXIO, errno.ENODEV, errno.ENOENT):  # It was detached or removed meanwhile.
            raise
        return False
