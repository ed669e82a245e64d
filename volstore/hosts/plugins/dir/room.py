"""Keeps copies from filling the storage.

All volumes share the folder's free space, so a copy that took the last of it would make the writes of every service
fail. A copy therefore leaves a reserve: it is refused if it wouldn't, and is stopped if others fill the storage
meanwhile.
"""

import contextlib
import os
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from volstore.common.text import bytes_text
from volstore.hosts.csi.serving import Refusal
from volstore.linux.filesystem import files as kernel
from volstore.linux.mounts import mountinfo

_RESERVE = 0.05
_LARGEST_RESERVE_BYTES, _LARGEST_RESERVE_INODES = 10 * 2**30, 100_000
"""The reserve is 5% of the storage's space and of its inodes, but no more than this."""
_FASTEST_COPY = 5 * 2**30
"""No copy writes more bytes in a second."""
_METADATA_BYTES = 1024
"""This is roughly what a file takes whose data is shared with its source."""
ADVICE = "delete snapshots, empty the bin with `volstore volume bin empty`, or enlarge the storage"


class Amount(NamedTuple):
    bytes: int
    inodes: int


def spare(folder: Path) -> Amount:
    """What copies may still take: the free space and inodes less the reserve. The numbers may be negative."""
    found = os.statvfs(folder)
    size = (found.f_blocks - found.f_bfree + found.f_bavail) * found.f_frsize
    free = found.f_bavail * found.f_frsize - _uncounted_bytes(folder)
    space = free - min(int(size * _RESERVE), _LARGEST_RESERVE_BYTES)
    inodes = found.f_favail - min(int(found.f_files * _RESERVE), _LARGEST_RESERVE_INODES)
    # btrfs and SMB have no limit for inodes, and some FUSE file systems state no size. Both report 0.
    return Amount(space if size else 2**63, inodes if found.f_files else 2**63)


def _uncounted_bytes(folder: Path) -> int:
    """btrfs reports the room of newly written data as free for up to 30 s, but its counters in /sys have those data."""
    mount = mountinfo.read().holding(os.path.realpath(folder))
    if mount is None or mount.fs_type != "btrfs":
        return 0
    devices = Path("/sys/fs/btrfs").glob(f"*/devices/{Path(mount.source).resolve().name}")
    # With mixed block groups, the kernel counts data and metadata together, in a folder of another name.
    pools = [device.parents[1] / "allocation" / kind for device in devices for kind in ("data", "mixed")]
    counters = [pool / name for pool in pools if pool.is_dir() for name in ("bytes_may_use", "bytes_reserved")]
    return sum(int(counter.read_text()) for counter in counters)


class Room:
    """The room for copies in a folder. The methods are called from the threads of the copies, and raise Refusal."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        self._left_by_running: list[Amount] = []
        """What each running copy expects to leave spare. A further copy must fit into that."""

    @contextlib.contextmanager
    def taking(self, needed: Amount, workshop: Path) -> Iterator[None]:
        """Set aside what a copy needs, for the time of the block. `workshop` is a directory for temporary files."""
        free = spare(self._folder)
        if needed.bytes > min(left.bytes for left in [free, *self._left_by_running]):
            needed = Amount(needed.inodes * _METADATA_BYTES, needed.inodes) if _shares_blocks(workshop) else needed
        with self._lock:
            free = Amount(*map(min, zip(free, *self._left_by_running, strict=True)))
            if needed.bytes > free.bytes:
                raise _no_room(f"needs {bytes_text(needed.bytes)}", bytes_text(max(0, free.bytes)))
            if needed.inodes > free.inodes:
                raise _no_room(f"needs {needed.inodes} inodes", str(max(0, free.inodes)))
            left = Amount(free.bytes - needed.bytes, free.inodes - needed.inodes)
            self._left_by_running.append(left)
        try:
            yield
        finally:
            with self._lock:
                self._left_by_running.remove(left)

    def check(self) -> float:
        """Refuse to go on with a copy that has reached the reserve. Returns the seconds until the next check."""
        free = spare(self._folder)
        if min(free) < 0:
            raise filled_up()
        return min(0.25, max(0.002, free.bytes / _FASTEST_COPY))


def filled_up() -> Refusal:
    return Refusal("RESOURCE_EXHAUSTED", f"the copy was stopped and removed, as the storage is nearly full: {ADVICE}")


def _no_room(needs: str, free: str) -> Refusal:
    text = f"the copy {needs}, and the storage has {free} beyond the reserve that stays free for the services"
    return Refusal("RESOURCE_EXHAUSTED", f"{text}: {ADVICE}")


def _shares_blocks(directory: Path) -> bool:
    """Whether the file system makes copies that share their blocks with the source, as xfs and btrfs do."""
    try:
        with tempfile.TemporaryFile(dir=directory) as source, tempfile.TemporaryFile(dir=directory) as target:
            os.write(source.fileno(), bytes(4096))
            kernel.reflink(source.fileno(), target.fileno())
    except OSError:  # The file system can't do it, or is full.
        return False
    return True
