"""Helpers that the tests of `volstore drill` share."""

import tempfile
from pathlib import Path

from volstore.drill.targets.cleanup import PREFIX


def left_of(pid: int) -> list[str]:
    """Leftovers of the drill that ran as this process: folders, network namespaces, processes, mounts."""
    name = f"{PREFIX}{pid}-"
    found = [path.name for path in Path(tempfile.gettempdir()).glob(f"{name}*")]
    found += [path.name for path in Path("/run/netns").glob(f"{name}*")]
    for process in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            arguments = process.read_bytes().decode(errors="replace")
        except FileNotFoundError, ProcessLookupError:
            continue
        found += [arguments.replace("\0", " ")] if name in arguments else []
    mounts = Path("/proc/self/mountinfo")
    return found + [line for line in (mounts.read_text().splitlines() if mounts.exists() else []) if name in line]
