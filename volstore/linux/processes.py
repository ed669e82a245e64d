"""Finds processes and their open files, to learn who still uses a volume, or who has sent a request.

A process may end, or close a file, at any moment, so nothing here treats a vanished entry as an error.
"""

from __future__ import annotations

import asyncio
import bisect
import os
import re
import socket
import struct
import subprocess
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import lru_cache
from itertools import islice, takewhile
from operator import attrgetter
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from volstore.linux import proc_stat, syscalls

T = TypeVar("T")

MOST_NAMED = 5
GATHER_SECONDS = 0.1
"""After a search that several callers shared, the next search waits so many seconds for more callers to join it."""
_LINKS_AT_ONCE = 256
_NAME = attrgetter("name")
_CREDENTIALS = struct.Struct("3i")
_SHARED_WRITABLE = re.compile(rb"^(\w+)-(\w+) .w.s ", re.MULTILINE)
_LOCK_SECONDS = 1.0

_waiting_readers: dict[Path, subprocess.Popen[bytes]] = {}
"""For each process whose memory was found locked, the child that still waits for the lock."""


class SharedSearch(Generic[T]):
    """Wraps a costly search, so that it runs once for all callers who are waiting for it.

    Each caller gets the result of a search that began after its call. So no result is older than that of a search of
    the caller's own.
    """

    def __init__(self, search: Callable[[], Awaitable[T]], least_gather: Callable[[], float] = lambda: 0) -> None:
        """`least_gather` may return a longer wait than GATHER_SECONDS, for a search whose cost varies."""
        self._least_gather = least_gather
        self._search = search
        self._running: asyncio.Task[T] | None = None
        self._next: asyncio.Task[T] | None = None
        self._callers = 0
        self._was_shared = False

    async def __call__(self) -> T:
        # A waiting task is done only if it was cancelled together with its event loop.
        if self._next is None or self._next.done():
            self._next, self._callers = asyncio.create_task(self._run()), 0
        self._callers += 1
        return await asyncio.shield(self._next)

    async def _run(self) -> T:
        if self._running is not None:
            await asyncio.wait((self._running,))
        if self._was_shared:
            await asyncio.sleep(max(GATHER_SECONDS, self._least_gather()))
        self._running, self._next, self._was_shared = self._next, None, self._callers > 1
        try:
            return await self._search()
        finally:
            self._running = None


def every() -> list[Path]:
    return [_directory(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208


@lru_cache(maxsize=4096)  # Making a Path and its text costs more than reading a link does.
def _directory(pid: str) -> Path:
    return Path("/proc", pid)


def named(are_meant: Callable[[Path], bool], among: Iterable[Path] | None = None) -> list[str]:
    """Return "name[pid]" for up to MOST_NAMED processes. `are_meant` chooses them by their directories in /proc."""
    found = []
    for process in every() if among is None else among:
        try:
            if are_meant(process):
                found.append(f"{(process / 'comm').read_text(errors='replace').strip()}[{process.name}]")
        except OSError:  # The process has ended meanwhile.
            continue
        if len(found) == MOST_NAMED:
            break
    return found


def link(path: str) -> str:
    """Return the target of a link, or "" if the link is gone."""
    try:
        return os.readlink(path)  # noqa: PTH115  # A search reads tens of thousands of links, and pathlib is slow.
    except OSError:
        return ""


def entries(process: Path, folder: str) -> list[str]:
    """Return the paths in a folder of a process, such as "fd". The list is empty if the process has ended."""
    try:
        # pathlib would be too slow here, as in `link`.
        return [f"{process}/{folder}/{name}" for name in os.listdir(f"{process}/{folder}")]  # noqa: PTH208
    except OSError:
        return []


def handles(process: Path) -> list[str]:
    """Return the links in /proc to a process's working directory, its root directory and its open files."""
    return [f"{process}/cwd", f"{process}/root", *entries(process, "fd")]


def is_memory_locked(process: Path) -> bool:
    """Return whether reading a process's mappings or its command line would hang. Raises OSError.

    A page fault on a frozen volume can keep the lock of the process's memory until the thaw. The node agent must never
    wait for that lock, because the thaw needs the node agent. So a child tries first, if the process waits for storage.
    """
    for freed in [each for each, reader in _waiting_readers.items() if reader.poll() is not None]:
        del _waiting_readers[freed]
    if process not in _waiting_readers and proc_stat.waits_for_storage(process):
        command, nowhere = ["cat", f"{process}/cmdline", f"{process}/maps"], subprocess.DEVNULL
        reader = subprocess.Popen(command, env={"PATH": os.defpath}, stdin=nowhere, stdout=nowhere, stderr=nowhere)
        try:
            reader.wait(_LOCK_SECONDS)
        except subprocess.TimeoutExpired:
            _waiting_readers[process] = reader
    return process in _waiting_readers


def shared_mappings(process: Path) -> list[str]:
    """Return the links in /proc to the files that a process has mapped for writing. It can write to such a file after
    closing it. The list is empty while its memory is locked. Raises OSError if its mappings can't be opened."""
    if is_memory_locked(process):
        return []
    maps = os.open(f"{process}/maps", os.O_RDONLY)
    try:
        ranges = syscalls.shared_writable_ranges(maps)
    except ProcessLookupError:  # The process has no memory: it has ended, or is a kernel thread.
        ranges = []
    except OSError:
        # The kernel is too old for that query. Reading the text of all mappings works too, but costs far more.
        ranges = _shared_writable_in((process / "maps").read_bytes())
    finally:
        os.close(maps)
    return [f"{process}/map_files/{start:x}-{end:x}" for start, end in ranges]


def _shared_writable_in(maps: bytes) -> list[tuple[int, int]]:
    # Most processes have no such mapping, and a search for plain bytes shows that faster than the pattern.
    found = _SHARED_WRITABLE.findall(maps) if b"w-s " in maps or b"wxs " in maps else ()
    return [(int(start, 16), int(end, 16)) for start, end in found]


class OpenFile(NamedTuple):
    """A file or a directory that a process has open. `link` is its link in /proc, and `name` is that link's target.
    `facts` is None if the file was closed meanwhile."""

    name: str
    link: str
    process: Path
    facts: syscalls.FileFacts | None


class OpenFiles:
    """The open files of all processes. They are indexed by name and by device, because many volumes search them."""

    def __init__(self, files: list[OpenFile]) -> None:
        self._by_name = sorted(files, key=_NAME)
        self._by_device: dict[str, dict[tuple[Path, int], list[OpenFile]]] = {}
        for file in files:
            if (facts := file.facts) is not None:
                self._by_device.setdefault(facts.device, {}).setdefault((file.process, facts.mount_id), []).append(file)

    def within(self, path: str) -> list[OpenFile]:
        """Return the open files whose name is `path`, or lies below it."""
        start = bisect.bisect_left(self._by_name, path, key=_NAME)
        alike = takewhile(lambda file: file.name.startswith(path), islice(self._by_name, start, None))
        return [file for file in alike if file.name == path or file.name.startswith(path + "/")]

    def on(self, device: str) -> Mapping[tuple[Path, int], list[OpenFile]]:
        """Return the open files of one file system, grouped by their process and the ID of their mount."""
        return self._by_device.get(device, {})


@SharedSearch
async def open_files() -> OpenFiles:
    """Find the files that any process has open, or has mapped for writing. Sockets and pipes are left out."""
    found: list[OpenFile] = []
    for process in every():
        try:
            links = [*handles(process), *shared_mappings(process)]
        except OSError:  # The process has ended meanwhile.
            continue
        for count, handle in enumerate(links):
            if count % _LINKS_AT_ONCE == 0:
                await asyncio.sleep(0)
            if (name := link(handle)).startswith("/"):
                found.append(OpenFile(name, handle, process, syscalls.file_facts(handle)))
    return OpenFiles(found)


def peer_of(connection: socket.socket) -> int:
    """Return the ID of the process at the other end of a Unix socket, or 0 if this process can't see it."""
    return int(_CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))[0])
