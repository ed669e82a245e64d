"""The allocations whose end a user of this node has asked for.

The registry's work doesn't say who released a claim, but only such an end gives the mount point of a `volstore mount`
back. Each is an empty file, as an unmount goes on after a restart of the node agent.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import structlog

log = structlog.get_logger()
_PREFIX = "unmount-"


class Unmounts:
    """A set of IDs that `Allocations.id` made. A disk that is full or broken doesn't hold up an unmount."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ids = {file.name.removeprefix(_PREFIX) for file in directory.glob(f"{_PREFIX}*")}

    def __contains__(self, id: str) -> bool:
        return id in self._ids

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._ids))

    def add(self, id: str) -> None:
        self._ids.add(id)
        try:
            (self._directory / f"{_PREFIX}{id}").touch(mode=0o600)
        except OSError as error:
            log.warning("unmount_not_noted", allocation=id, reason=error.strerror)

    def discard(self, id: str) -> None:
        if id not in self._ids:
            return
        self._ids.remove(id)
        try:
            (self._directory / f"{_PREFIX}{id}").unlink(missing_ok=True)
        except OSError as error:
            log.warning("unmount_note_not_removed", allocation=id, reason=error.strerror)
