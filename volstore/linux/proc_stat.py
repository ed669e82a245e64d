"""Reads /proc/PID/stat, above all to tell a process from a later process with the same ID.

Linux uses process IDs again. Only the start time shows whether an ID still names the process that was meant.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_STATE, _PARENT, _FLAGS, _START_TIME, _PENDING = 0, 1, 6, 19, 28
"""The positions of the fields, counted from the first field after the process's name. proc(5) lists them."""
_PF_EXITING, _PF_KTHREAD = 0x4, 0x200000
_KILLED = 1 << (signal.SIGKILL - 1)


class Life(NamedTuple):
    started: int
    """When the process started, in clock ticks since the boot."""
    ended: bool
    """Whether the process has exited, and its parent hasn't collected it yet."""


def parse_life(stat: bytes) -> Life:
    """Parse the content of a /proc/PID/stat. Raises ValueError if it is cut short."""
    fields = _fields(stat)
    if len(fields) <= _START_TIME:
        raise ValueError("a process's status is incomplete")
    return Life(int(fields[_START_TIME]), fields[_STATE] in (b"Z", b"X"))


def life_of(pid: int) -> Life | None:
    """Read a process's status. Returns None if there is no such process, or if /proc hides it from this user."""
    try:
        return parse_life(Path(f"/proc/{pid}/stat").read_bytes())
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None


def parent_of(process: Path) -> int:
    """Return the ID of a process's parent, or 0 if the process has ended. `process` is its directory in /proc."""
    return _number(process, _PARENT)


def is_kernel_thread(process: Path) -> bool:
    """Return whether a directory in /proc belongs to a thread of the kernel."""
    return bool(_number(process, _FLAGS) & _PF_KTHREAD)


def living_threads(process: Path) -> list[Path]:
    """Return the directories of those threads of a process that may still run its program. A thread that has got
    SIGKILL never does, however long it waits in the kernel. Raises OSError."""
    return [
        Path("/proc", thread)
        for thread, fields in _threads(process)
        if not int(fields[_FLAGS]) & (_PF_EXITING | _PF_KTHREAD) and not int(fields[_PENDING]) & _KILLED
    ]


def waits_for_storage(process: Path) -> bool:
    """Return whether any thread of a program is in an uninterruptible wait. Raises OSError."""
    return any(fields[_STATE] == b"D" and not int(fields[_FLAGS]) & _PF_KTHREAD for _, fields in _threads(process))


def _threads(process: Path) -> Iterator[tuple[str, list[bytes]]]:
    """Yield the ID and the status of each thread. A search reads thousands of these, and pathlib is slow."""
    try:
        threads = os.listdir(f"{process}/task")  # noqa: PTH208
    except (FileNotFoundError, ProcessLookupError):
        return
    for thread in threads:
        try:
            with open(f"{process}/task/{thread}/stat", "rb", buffering=0) as file:  # noqa: PTH123
                stat = file.read(4096)
        except (FileNotFoundError, ProcessLookupError):
            continue
        yield thread, _fields(stat)


def _number(process: Path, position: int) -> int:
    try:
        return int(_fields((process / "stat").read_bytes())[position])
    except OSError:  # The process has ended meanwhile.
        return 0


def _fields(stat: bytes) -> list[bytes]:
    # The name may contain anything, also brackets, so the fields are counted from the last bracket.
    return stat.rpartition(b")")[2].split()
