"""Finds the mount namespaces of this kernel, also those that a file, a descriptor or a single thread keeps alive.

Linux lists them since 6.12. With older kernels, and in containers, /proc is searched for what holds them.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter
from pathlib import Path

from volstore.linux import mountinfo, processes, syscalls
from volstore.linux.children import ask_child
from volstore.linux.mountinfo import Mount

_GONE = (errno.ENOENT, errno.ESRCH)
_Enter = Callable[[], None]


@dataclass(frozen=True, slots=True)
class Namespace:
    """`number` is its inode. `table` is its mountinfo. `enter` moves the caller to where the table's paths lead to
    its mounts: call it in a child."""

    number: int
    processes: list[Path]
    table: bytes
    enter: _Enter
    _parsed: dict[str, list[Mount]] = field(default_factory=dict, compare=False)
    _ids: dict[str, frozenset[int]] = field(default_factory=dict, compare=False)

    @property
    def is_home(self) -> bool:
        return Path(f"/proc/{os.getpid()}") in self.processes

    @property
    def name(self) -> str:
        if self.processes:
            return f"the mount namespace of process {self.processes[0].name}"
        return f"mount namespace {self.number}, which a file, a descriptor or a thread holds (see findmnt -t nsfs)"

    def lines(self, word: str) -> list[bytes]:
        """The table's lines with a device or a type of file system."""
        wanted = f" {word} ".encode()
        return [line for line in self.table.split(b"\n") if wanted in line]

    def mounts(self, word: str = "") -> list[Mount]:
        if word not in self._parsed:
            self._parsed[word] = list(mountinfo.parse(b"\n".join(self.lines(word)) if word else self.table))
        return self._parsed[word]

    def mount_ids(self, device: str) -> frozenset[int]:
        if device not in self._ids:
            self._ids[device] = frozenset(mount.id for mount in self.mounts(device))
        return self._ids[device]

    def unmount(self, point: str) -> None:
        """Call it in a child."""
        self.enter()
        syscalls.unmount(point)


async def every() -> AsyncIterator[Namespace]:
    """Raises OSError, after those before it, if one can't be looked into."""
    found, error = await _search()
    for namespace in found:
        await asyncio.sleep(0)
        yield namespace
    if error is not None:
        raise OSError(*error.args)


@processes.SharedSearch
async def _search() -> tuple[list[Namespace], OSError | None]:
    found = []
    try:
        async for namespace in _each():
            found.append(namespace)
    except OSError as error:
        return found, error
    return found, None


async def _each() -> AsyncIterator[Namespace]:
    inhabited, seen = _inhabited()
    try:
        listed = [os.fstat(descriptor).st_ino for descriptor in syscalls.mount_namespaces()]
    except OSError:  # this kernel doesn't list them, or not for us
        listed = None
    ways: list[tuple[int, _Enter]]
    ways = await _held() if listed is None else [(number, partial(_enter_listed, number)) for number in listed]
    for number, some in inhabited.items():
        await asyncio.sleep(0)
        if (found := _through_a_process(number, some)) is not None:
            seen.add(number)
            ways.extend(_bound_in(found) if listed is None else ())
            yield found
    while ways:
        number, enter = ways.pop()
        if number not in seen and (found := await _visited(number, enter)) is not None:
            seen.add(number)
            ways.extend(_bound_in(found) if listed is None else ())
            yield found


def _inhabited() -> tuple[dict[int, list[Path]], set[int]]:
    """Processes by namespace, and the namespaces of the kernel's own threads. A process sees only the mounts below its
    root. So each list begins with the widest view: this process, or the one with the shortest root."""
    found: dict[int, list[tuple[int, Path]]] = {}
    own, kernels = str(os.getpid()), set()
    for process in processes.every():
        # An ending process loses its program before its namespace, too. Only the kernel's threads have that flag.
        root = processes.link(f"{process}/exe") and processes.link(f"{process}/root")
        namespace = processes.link(f"{process}/ns/mnt")
        if namespace and root:
            found.setdefault(_number(namespace), []).append((0 if process.name == own else len(root), process))
        elif namespace and _number(namespace) not in kernels and processes.is_of_the_kernel(process):
            kernels.add(_number(namespace))
    return {number: [one for _, one in sorted(some, key=itemgetter(0))] for number, some in found.items()}, kernels


def _number(name: str) -> int:
    return int(name.removeprefix("mnt:[").removesuffix("]"))


def _through_a_process(number: int, some: list[Path]) -> Namespace | None:
    for process in some:
        try:
            table = (process / "mountinfo").read_bytes()
        except OSError:  # it has ended meanwhile
            continue
        return Namespace(number, some, table, partial(_enter_as, process))
    return None


async def _visited(number: int, enter: _Enter) -> Namespace | None:
    """Let a child read the table there. None if the namespace has ended."""

    def read() -> bytes:
        own = os.open("/proc/self", os.O_PATH)  # there may be no /proc in there
        enter()
        with os.fdopen(os.open("mountinfo", os.O_RDONLY, dir_fd=own), "rb") as table:
            return table.read()

    try:
        return Namespace(number, [], await ask_child(read), enter)
    except OSError as error:
        if error.errno in _GONE:
            return None
        raise OSError(error.errno, f"mount namespace {number} can't be looked into: {error.strerror}") from None


async def _held() -> list[tuple[int, _Enter]]:
    """The namespaces of threads and of open descriptors."""
    nsfs = syscalls.file_facts("/proc/self/ns/mnt")
    ways: list[tuple[int, _Enter]] = []
    for process in processes.every():
        await asyncio.sleep(0)
        threads = [f"{thread}/ns/mnt" for thread in processes.entries(process, "task")]
        for link in (*threads, *processes.entries(process, "fd")):
            found = syscalls.file_facts(link) if processes.link(link).startswith(("/", "mnt:")) else None
            if found is not None and nsfs is not None and found.device == nsfs.device:
                ways.append((found.inode, partial(_enter_file, link, found.inode)))
    return ways


def _bound_in(outer: Namespace) -> Iterator[tuple[int, _Enter]]:
    for mount in outer.mounts("nsfs"):
        if mount.root.startswith("mnt:["):
            yield _number(mount.root), partial(_enter_file, mount.point, _number(mount.root), outer.enter)


# These run in a child.


def _enter_as(process: Path) -> None:
    root = os.open(process / "root", os.O_RDONLY)
    syscalls.enter(os.open(process / "ns/mnt", os.O_RDONLY))
    os.fchdir(root)
    os.chroot(".")


def _enter_file(path: str, number: int, outer: _Enter | None = None) -> None:
    if outer is not None:
        outer()
    if Path(path).stat().st_ino == number:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        if syscalls.is_mount_namespace(descriptor):
            return syscalls.enter(descriptor)
    raise OSError(errno.ENOENT, "something else is there")


def _enter_listed(number: int) -> None:
    for descriptor in syscalls.mount_namespaces():
        if os.fstat(descriptor).st_ino == number:
            return syscalls.enter(descriptor)
    raise OSError(errno.ENOENT, "it has ended")
