"""Reads processes in /proc. Each may end, or close a file, at any moment."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

MOST_NAMED = 5
_PF_KTHREAD = 0x200000


def every() -> list[Path]:
    return [process for process in Path("/proc").iterdir() if process.name.isdigit()]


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
        return [f"{process}/{folder}/{name}" for name in os.listdir(process / folder)]  # noqa: PTH208  # as above
    except OSError:
        return []


def handles(process: Path) -> list[str]:
    """The links to its directory, its root and its open files."""
    return [f"{process}/cwd", f"{process}/root", *entries(process, "fd")]


def shared_mappings(process: Path) -> Iterator[str]:
    """The links to the files that it writes through memory, which needs no open file. Raises OSError."""
    maps = (process / "maps").read_bytes()
    for line in maps.split(b"\n") if b" rw-s " in maps else ():
        if b" rw-s " in line:
            start, end = (int(address, 16) for address in line.partition(b" ")[0].split(b"-"))
            yield f"{process}/map_files/{start:x}-{end:x}"


def is_of_the_kernel(process: Path) -> bool:
    try:
        return bool(int((process / "stat").read_bytes().rpartition(b")")[2].split()[6]) & _PF_KTHREAD)
    except OSError:
        return False
