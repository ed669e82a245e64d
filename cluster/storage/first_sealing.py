"""Seals the snapshots of a data directory that had no key yet, or whose files an older build sealed.

A directory is either sealed or not: its journal says which, and changes over last, when it is opened next.
"""

from __future__ import annotations

import contextlib
import errno

from cluster.ports import Disk, File
from cluster.storage.records import JournalError
from cluster.storage.replay import list_segments, read_header
from cluster.storage.sealed_disk import SealedDisk
from cluster.storage.sealing import Keyring
from cluster.storage.segments import FULL
from cluster.storage.snapshots import FOLDER

_PIECE_BYTES = 1 << 20


def seal_snapshots(disk: Disk, keys: Keyring, owner: bytes) -> bool:
    """Seal the snapshots if the journal isn't sealed yet, and return whether it did. Blocks; call it before
    `Journal.open`. Raises the same errors, and JournalError if the key file says sealed-only."""
    if not keys.current or not _is_clear(disk):
        return False
    if keys.sealed_only:
        raise JournalError(
            "nothing in it is sealed as this version does it, and its key file says sealed-only: somebody else wrote "
            "it, or it had no key until now; then remove that line for one start"
        )
    old, new = SealedDisk(disk, keys, owner, takes_old=True), SealedDisk(disk, keys, owner)
    with contextlib.suppress(FileNotFoundError):
        for name in disk.list(FOLDER):
            if name.endswith(".snap"):
                try:
                    _seal(disk, old.open(f"{FOLDER}/{name}"), new, f"{FOLDER}/{name}")
                except OSError as error:
                    if error.errno != errno.EIO:
                        raise
                    # A damaged one stays, and isn't believed: the start says so if it needs it.
        disk.sync_folder(FOLDER)
    return True


def _is_clear(disk: Disk) -> bool:
    """Whether there is a journal, and none of its segments is sealed: one that was added to a sealed one is forged."""
    numbers, _ = list_segments(disk)
    return bool(numbers) and not any(read_header(disk, number)[1].key_id for number in numbers)


def _seal(disk: Disk, source: File, sealed: SealedDisk, name: str) -> None:
    new = name + ".tmp"
    try:
        target = sealed.open(new, create=True)
        try:
            target.truncate(0)
            for offset in range(0, source.size(), _PIECE_BYTES):
                target.append(source.read(offset, _PIECE_BYTES))
            target.sync()
        finally:
            target.close()
    except OSError as error:
        with contextlib.suppress(FileNotFoundError):
            disk.remove(new)
        if error.errno in FULL:
            raise JournalError(f"there is no room to encrypt {name}, which needs {source.size()} bytes more") from None
        raise
    finally:
        source.close()
    disk.rename(new, name)
