"""Finds the sector size of this host's pool, which the other host of each volume must have too."""

import os
from pathlib import Path

from volstore.hosts.plugins.lvm import devices
from volstore.hosts.plugins.lvm.group import POOL


def size_in(group_name: str) -> int:
    """Return the size in bytes, or 0 if the pool isn't active. This doesn't wait for the disk."""
    try:
        number = devices.device_of(group_name, f"{POOL}_tdata").stat().st_rdev
        return int(Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/queue/logical_block_size").read_text())
    except OSError:
        return 0
