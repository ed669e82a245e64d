"""Tells a process from a later one with the same ID. Linux uses IDs again, so only the time of its start, which is in
/proc/PID/stat, says that a process is still the one that was meant."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

_STATE, _START_TIME = 0, 19
"""The positions of these fields after the process's name (proc(5))."""


class Life(NamedTuple):
    started: int
    """In clock ticks since the boot."""
    ended: bool
    """The process has exited, and its parent hasn't collected it yet."""


def parse_life(stat: bytes) -> Life:
    """Read the content of a /proc/PID/stat. Raises ValueError if it is cut short."""
    # The name may contain anything, also brackets, so the fields are counted from the last bracket.
    fields = stat.rpartition(b")")[2].split()
    if len(fields) <= _START_TIME:
        raise ValueError("a process's status is incomplete")
    return Life(int(fields[_START_TIME]), fields[_STATE] in (b"Z", b"X"))


def life_of(pid: int) -> Life | None:
    """None if there is no such process, or if /proc hides it from this user."""
    try:
        return parse_life(Path(f"/proc/{pid}/stat").read_bytes())
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
