"""Remembers on disk which attempts this node has taken, so that its next agent knows whose calls may have been made."""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog

from volstore.common.private_files import replace_private

Attempt = tuple[str, int]
"""An operation's ID, and the attempt's number."""

log = structlog.get_logger()


class _Stored(msgspec.Struct):
    version: int
    attempts: frozenset[Attempt]


_VERSION = 1


class TakenAttempts:
    """A missing file counts like a damaged one."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._taken: frozenset[Attempt] | None
        try:
            stored = msgspec.json.decode(file.read_bytes(), type=_Stored)
            self._taken = stored.attempts if stored.version == _VERSION else None
        except (OSError, msgspec.DecodeError):
            self._taken = None
        self.inherited = self._taken
        """Those of earlier node agents; None if nobody knows."""

    def note(self, listed: frozenset[Attempt]) -> None:
        """Call it with all that the registry lists, before any of their calls. Raises OSError: make none then."""
        if self._taken is not None and listed <= self._taken:
            return
        self._taken = None
        try:
            replace_private(self._file, msgspec.json.encode(_Stored(_VERSION, listed)))
        except OSError as error:  # a full disk must not keep anybody from deleting volumes
            log.warning("attempts_not_noted", file=str(self._file), reason=error.strerror)
            self._file.unlink(missing_ok=True)
        else:
            self._taken = listed
