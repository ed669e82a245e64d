"""Reads processes in /proc. Each may end, or close a file, at any moment."""

from __future__ import annotations

import asyncio
import bisect
import os
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import lru_cache
from itertools import islice, takewhile
from operator import attrgetter
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from volstore.linux import syscalls

T = TypeVar("T")

MOST_NAMED = 5
GATHER_SECONDS = 0.1
"""After a search that several callers shared, the next one waits so long for more of them."""
_LINKS_A_TURN = 256
_NAME = attrgetter("name")
_PF_KTHREAD = 0x200000
_SHARED_WRITABLE = re.compile(rb"^(\w+)-(\w+) .w.s ", re.MULTILINE)


class SharedSearch(Generic[T]):
    """A costly search that runs once for all who wait for it. Each caller gets the result of a search that began after
    its call, so none learns less than from a search of its own."""

    def __init__(self, search: Callable[[], Awaitable[T]]) -> None:
        self._search = search
        self._running: asyncio.Task[T] | None = None
        self._next: asyncio.Task[T] | None = None
        self._callers = 0
        self._was_shared = False

    async def __call__(self) -> T:
        if self._next is None or self._next.done():  # it is done if it was cancelled with its loop
            self._next, self._callers = asyncio.create_task(self._run()), 0
        self._callers += 1
        return await asyncio.shield(self._next)

    async def _run(self) -> T:
        if self._running is not None:
            await asyncio.wait((self._running,))
        if self._was_shared:
            await asyncio.sleep(GATHER_SECONDS)
        self._running, self._next, self._was_shared = self._next, None, self._callers > 1
        try:
            return await self._search()
        finally:
            self._running = None


def every() -> list[Path]:
    return [_directory(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208  # names are enough


@lru_cache(maxsize=4096)  # To make a Path and its text costs more than to read a link.
def _directory(pid: str) -> Path:
    return Path("/proc", pid)


def named(are_meant: Callable[[Path], bool], among: Iterable[Path] | None = None) -> list[str]:
    """Processes as "name[pid]", chosen by their directories in /proc."""
    found = []
    for process in every() if among is None else among:
        try:
            if are_meant(process):
                found.append(f"{(process / 'comm').read_text(errors='replace').strip()}[{process.name}]")
        except OSError:  # it has ended meanwhile
            continue
        if len(found) == MOST_NAMED:
            break
    return found


def link(path: str) -> str:
    """Where a link leads; "" if it is gone."""
    try:
        return os.readlink(path)  # noqa: PTH115  # 10,000s of these
    except OSError:
        return ""


def entries(process: Path, folder: str) -> list[str]:
    """The paths in one of its folders; none if it has ended."""
    try:
        return [f"{process}/{folder}/{name}" for name in os.listdir(f"{process}/{folder}")]  # noqa: PTH208  # as above
    except OSError:
        return []


def handles(process: Path) -> list[str]:
    """The links to its directory, its root and its open files."""
    return [f"{process}/cwd", f"{process}/root", *entries(process, "fd")]


def shared_mappings(process: Path) -> list[str]:
    """The links to the files that it writes through memory, which needs no open file. Raises OSError."""
    maps = os.open(f"{process}/maps", os.O_RDONLY)
    try:
        ranges = syscalls.shared_writable_ranges(maps)
    except ProcessLookupError:  # it has no memory: it has ended, or is a thread of the kernel
        ranges = []
    except OSError:  # The kernel is too old to be asked. Its text of all mappings costs far more.
        ranges = _shared_writable_in((process / "maps").read_bytes())
    finally:
        os.close(maps)
    return [f"{process}/map_files/{start:x}-{end:x}" for start, end in ranges]


def _shared_writable_in(maps: bytes) -> list[tuple[int, int]]:
    found = _SHARED_WRITABLE.findall(maps) if b"w-s " in maps or b"wxs " in maps else ()  # most have none
    return [(int(start, 16), int(end, 16)) for start, end in found]


class OpenFile(NamedTuple):
    """A link in /proc to a file or a directory, and the `name` that it leads to. `facts`: None if it is closed."""

    name: str
    link: str
    process: Path
    facts: syscalls.FileFacts | None


class OpenFiles:
    """The open files of all processes, indexed, as each of many volumes looks for its own."""

    def __init__(self, files: list[OpenFile]) -> None:
        self._by_name = sorted(files, key=_NAME)
        self._by_device: dict[str, dict[tuple[Path, int], list[OpenFile]]] = {}
        for file in files:
            if (facts := file.facts) is not None:
                self._by_device.setdefault(facts.device, {}).setdefault((file.process, facts.mount_id), []).append(file)

    def within(self, path: str) -> list[OpenFile]:
        """Those whose name is the path, or lies below it."""
        start = bisect.bisect_left(self._by_name, path, key=_NAME)
        alike = takewhile(lambda file: file.name.startswith(path), islice(self._by_name, start, None))
        return [file for file in alike if file.name == path or file.name.startswith(path + "/")]

    def on(self, device: str) -> Mapping[tuple[Path, int], list[OpenFile]]:
        """Those of one file system, by their process and the ID of their mount."""
        return self._by_device.get(device, {})


@SharedSearch
async def open_files() -> OpenFiles:
    """The handles and shared mappings of all processes, without sockets and pipes."""
    found: list[OpenFile] = []
    for process in every():
        try:
            links = [*handles(process), *shared_mappings(process)]
        except OSError:  # it has ended meanwhile
            continue
        for count, one in enumerate(links):
            if count % _LINKS_A_TURN == 0:
                await asyncio.sleep(0)
            if (name := link(one)).startswith("/"):
                found.append(OpenFile(name, one, process, syscalls.file_facts(one)))
    return OpenFiles(found)


def is_of_the_kernel(process: Path) -> bool:
    try:
        return bool(int((process / "stat").read_bytes().rpartition(b")")[2].split()[6]) & _PF_KTHREAD)
    except OSError:
        return False
