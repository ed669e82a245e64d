"""Says what the restic snapshots in a repository mean.

A run of restic that failed may leave a snapshot that looks like any other. So a good backup is a pair of snapshots: the
*data*, and a tiny *record* that is written after the data is known to be good. The record's one file has all that is
known about the backup. Its tags repeat the `Backup`, so that a single run of restic lists a whole repository.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any, TypeVar
from urllib.parse import quote, unquote

import msgspec

from volstore.node.backups.top_directory import TopDirectory
from volstore.protocol.backup_jobs import Backup

T = TypeVar("T")

DATA_TAG, RECORD_TAG = "data", "good"
NOTE_FILE = "volstore.json"
LEFTOVER_AGE = timedelta(hours=1)
"""Data without a record is left alone for so long. Another cluster that uses the target may be about to write the
record."""


class Record(msgspec.Struct, frozen=True):
    """The content of a record's file. People read it with `restic dump`, so a field is never renamed."""

    backup: Backup
    top_directory: TopDirectory
    definition: dict[str, Any]


class Snapshot(msgspec.Struct, frozen=True):
    """One entry of `restic snapshots --json`."""

    id: str
    time: datetime
    tags: tuple[str, ...] = ()

    def value(self, tag: str, shape: type[T]) -> T | None:
        """Return the value that `tags_of` has turned into tags, or None if the snapshot isn't of that kind."""
        if tag not in self.tags:
            return None
        fields: dict[str, Any] = {}
        for name, has_value, text in (one.partition("=") for one in self.tags):
            outer, _, inner = name.rpartition(".")
            if has_value and isinstance(place := fields.setdefault(outer, {}) if outer else fields, dict):
                place[inner] = unquote(text)
        try:
            return msgspec.convert(fields, shape, strict=False)
        except msgspec.ValidationError:  # Somebody else has used the same tag.
            return None


def tags_of(value: msgspec.Struct) -> list[str]:
    """Turn a value into tags such as `source.volume=db1`. Texts are quoted, because restic splits tags at commas."""
    return list(_tags(msgspec.to_builtins(value), ""))


def _tags(fields: Mapping[str, Any], prefix: str) -> Iterator[str]:
    for name, value in fields.items():
        if isinstance(value, dict):
            yield from _tags(value, f"{name}.")
        elif value != "":
            yield f"{prefix}{name}={quote(value) if isinstance(value, str) else msgspec.json.encode(value).decode()}"


class Listing:
    """The snapshots of a repository. `is_complete` is false if restic couldn't read some of them.

    `good` has the good backups by their IDs, oldest first, and `records` has the ID of each one's record.
    """

    def __init__(self, snapshots: Iterable[Snapshot] = (), *, is_complete: bool = True) -> None:
        self.is_complete = is_complete
        self.snapshots = {snapshot.id: snapshot for snapshot in sorted(snapshots, key=lambda one: one.time)}
        self.good: dict[str, Backup] = {}
        self.records: dict[str, str] = {}
        for snapshot in self.snapshots.values():
            backup = snapshot.value(RECORD_TAG, Backup)
            if backup is not None and backup.id in self.snapshots:
                self.good[backup.id], self.records[backup.id] = backup, snapshot.id

    def leftovers(self, now: datetime) -> list[str]:
        """Return the IDs of volstore's snapshots that belong to no good backup: the data of runs that failed, the first
        passes of paused backups, and records whose data is gone."""
        if not self.is_complete:
            return []  # The other half of a pair may be among the snapshots that restic couldn't read.
        records = [(one, backup) for one in self.snapshots.values() if (backup := one.value(RECORD_TAG, Backup))]
        unused = [one for one, backup in records if backup.id not in self.good]
        unused += [one for one in self.snapshots.values() if DATA_TAG in one.tags and one.id not in self.good]
        return [snapshot.id for snapshot in unused if now - snapshot.time > LEFTOVER_AGE]
