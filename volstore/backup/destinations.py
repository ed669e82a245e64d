"""Where backups lie: in a folder of this machine, or in a bucket of S3-compatible storage (`bucket.py`).

An address of the latter is `s3://BUCKET/FOLDER`, or `s3://BUCKET/FOLDER/NAME.snap` for one backup.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Protocol

from volstore.common.private_files import replace_private

S3 = "s3://"
SUFFIX = ".snap"
_OURS = re.compile(rf"volstore-[0-9TZ-]+{re.escape(SUFFIX)}", re.ASCII)
_NAMED_TIME = re.compile(rf"volstore-(?:\d{{8}}-(\d{{1,11}})|(\d{{8}}T\d{{6}}Z)){re.escape(SUFFIX)}", re.ASCII)
"""The time in a name: as `new_name` writes it, or as the shipped timer and job do."""
CLOCKS = 900.0
"""Seconds by which the clocks of two machines may differ."""
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,62}", re.ASCII)


class DestinationError(Exception):
    """A place can't be reached, or refuses; the text says which one, and why."""


@dataclass(frozen=True, slots=True)
class Kept:
    """A backup in a place. `written` is the place's own time, in seconds since 1970."""

    name: str
    address: str
    written: float
    size: int

    @property
    def date(self) -> float:
        """When it was saved. A copy is written later than its name says."""
        return min(self._dates())

    def is_ahead(self, now: float) -> bool:
        return max(self._dates()) > now + CLOCKS

    def _dates(self) -> list[float]:
        if named := _NAMED_TIME.fullmatch(self.name):
            with suppress(ValueError):  # digits that are no date
                return [self.written, float(named[1]) if named[1] else datetime.fromisoformat(named[2]).timestamp()]
        return [self.written]


class Destination(Protocol):
    """All methods block, and raise PlaceError."""

    def address(self, name: str) -> str:
        """That of a backup here."""

    def write(self, name: str, content: bytes) -> None:
        """Write a backup whole, or not at all."""

    def read(self, name: str, most: int | None = None) -> bytes:
        """A backup, or its first `most` bytes."""

    def kept(self) -> list[Kept]:
        """The backups here, the newest first."""

    def remove(self, name: str) -> None: ...


class Folder:
    def __init__(self, path: Path) -> None:
        self._path = path

    def address(self, name: str) -> str:
        return str(self._path / name)

    def write(self, name: str, content: bytes) -> None:
        try:
            replace_private(self._path / name, content)
        except OSError as error:
            raise DestinationError(f"Error writing {self.address(name)}: {error.strerror}") from None

    def read(self, name: str, most: int | None = None) -> bytes:
        try:
            with (self._path / name).open("rb") as file:
                return file.read(most)
        except OSError as error:
            raise DestinationError(f"Error reading {self.address(name)}: {error.strerror}") from None

    def kept(self) -> list[Kept]:
        found = []
        try:
            for path in self._path.glob(f"[!.]*{SUFFIX}"):
                about = path.stat()
                found.append(Kept(path.name, str(path), about.st_mtime, about.st_size))
            if not found:
                next(self._path.iterdir(), None)  # glob finds nothing in a folder that isn't there
        except OSError as error:
            raise DestinationError(f"Error reading {self._path}: {error.strerror}") from None
        return newest_first(found)

    def remove(self, name: str) -> None:
        try:
            (self._path / name).unlink(missing_ok=True)
        except OSError as error:
            raise DestinationError(f"Error removing {self.address(name)}: {error.strerror}") from None


def newest_first(found: Sequence[Kept]) -> list[Kept]:
    return sorted(found, key=lambda one: (one.date, one.name), reverse=True)


def located(address: str) -> tuple[Destination, str]:
    """The place that an address names, and the backup's name in it, "" if it names a place only. Raises PlaceError."""
    if not address.startswith(S3):
        path = Path(address)
        return (Folder(path), "") if path.is_dir() else (Folder(path.parent), path.name)
    bucket, _, rest = address.removeprefix(S3).partition("/")
    if not _BUCKET.fullmatch(bucket):
        raise DestinationError(f"{address} names no bucket; write one like s3://backups/volstore")
    folder, _, name = rest.rpartition("/")
    if not name.endswith(SUFFIX):
        folder, name = rest.strip("/"), ""
    from volstore.backup.bucket import Bucket  # it needs a library that not everybody has

    return Bucket(bucket, folder), name


def place(address: str) -> Destination:
    """Raises PlaceError if the address is that of one backup."""
    found, name = located(address)
    if name:
        raise DestinationError(f"{address} is no folder")
    return found


def new_name(now: datetime) -> str:
    return f"volstore-{now:%Y%m%d}-{int(now.timestamp())}{SUFFIX}"


def ours(where: Destination) -> list[Kept]:
    """The backups there with a name that volstore gave, the newest first. Other files may be another program's, so they
    are neither removed nor counted. Raises PlaceError."""
    return [one for one in where.kept() if _OURS.fullmatch(one.name)]
