"""Tells the servers when the node agent can't write its records, so that no service waits for this host in vain.

The servers also learn whether the host would reset itself if its disk failed.
"""

from __future__ import annotations

import asyncio
import errno
import os
import tempfile
from collections.abc import Callable
from pathlib import Path

from volstore.linux.mounts import ext4
from volstore.protocol.replica_notes import RESET_RECORD
from volstore.protocol.replicas import RESETS
from volstore.protocol.service_events import UNWRITABLE_ATTRIBUTE

LOOK_SECONDS = 5.0
_NEEDED = 2**18
"""The records and the mount points of a service take less than this."""
_PLENTY = 2**26
_REASONS = {errno.ENOSPC: "full", errno.EDQUOT: "full", errno.EROFS: "read-only", errno.EIO: "failing"}


def why_unwritable(directory: Path) -> str:
    """The figures say neither how much of a nearly full disk root may still use, nor whether ext4 has got over an
    error. So in those cases a trial decides."""
    try:
        found = os.statvfs(directory)
        lacks_inodes = found.f_files and not found.f_favail
        may_have_failed = found.f_flag & os.ST_RDONLY or ext4.has_had_errors(directory)
        if found.f_bavail * found.f_frsize < _PLENTY or lacks_inodes or may_have_failed:
            with tempfile.TemporaryFile(dir=directory) as trial:
                os.posix_fallocate(trial.fileno(), 0, _NEEDED)
    except OSError as error:
        if error.errno in _REASONS:  # Another error says nothing about the disk, and mustn't prevent a failover.
            return f"the disk of {directory} is {_REASONS[error.errno]}"
    return ""


class OwnDiskWatch:
    """The part that looks at the state directory. It calls `changed` when the node must be registered again."""

    def __init__(self, directory: Path, changed: Callable[[], None]) -> None:
        self._directory = directory
        self._changed = changed
        self._found = self._look()

    def _look(self) -> dict[str, str]:
        why, resets = why_unwritable(self._directory), {RESETS: "true" if RESET_RECORD.exists() else "false"}
        return resets | ({UNWRITABLE_ATTRIBUTE: why} if why else {})

    def attributes(self) -> dict[str, str]:
        return self._found

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            before, self._found = self._found, self._look()
            if self._found != before:
                self._changed()
