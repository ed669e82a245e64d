"""A file system that can lose its power: ext4 on a loop device, shut down with its cache unwritten. Needs root."""

import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
"""Linux's EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH."""
_BYTES = 4 << 30


@contextmanager
def mounted(folder: Path) -> Iterator[Path]:
    """A new file system below `folder`."""
    path = folder / "disk"
    path.mkdir()
    with path.with_suffix(".ext4").open("wb") as image:
        image.truncate(_BYTES)
    subprocess.run(["mkfs.ext4", "-q", image.name], check=True)
    _mount(path)
    try:
        yield path
    finally:
        subprocess.run(["umount", path], check=True)


def cut(path: Path) -> None:
    """Lose all that wasn't synced, and mount again. No process may use the file system. Nor may another mount
    namespace have a copy of it: beside containers or drills, run under `unshare -m`."""
    if not path.is_mount():
        raise RuntimeError(f"{path} isn't mounted: the cut would hit the machine's own disk")
    witness = path / "never-synced"
    written = os.urandom(16)
    witness.write_bytes(written)
    with witness.open("rb") as file:
        fcntl.ioctl(file, _SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
    subprocess.run(["umount", path], check=True)
    _mount(path)
    if witness.exists() and witness.read_bytes() == written:
        raise RuntimeError("bytes that nobody synced have survived the cut, so it proves nothing")
    witness.unlink(missing_ok=True)


def _mount(path: Path) -> None:
    subprocess.run(["mount", "-o", "loop", path.with_suffix(".ext4"), path], check=True)
