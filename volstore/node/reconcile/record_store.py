"""The node agent's records on disk: one small file for each volume, written atomically and without secrets.

`HASH.json`, 0600, written beside it, synced, renamed, and the directory synced: a record written before a call survives
a power cut. The file's `version` is that of its layout; a file without one is of version 1.
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from volstore.common.private_files import UNFINISHED, replace_private
from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.record import Record

VERSION = 1
"""Of the records that this build writes. Raise it when an earlier build would misread them."""

_SUFFIX = ".json"


class _Versioned(msgspec.Struct):
    version: int = 1


class RecordStoreError(Exception):
    """The directory can't be used; the text says why."""


class RecordStore:
    """The records below a directory. `damaged`: the names of unreadable files, which are renamed. `is_new`: the
    directory was missing."""

    def __init__(self, directory: Path) -> None:
        """Raises RecordStoreError."""
        self._directory = directory
        self.damaged: list[str] = []
        self._written: dict[VolumeKey, Record] = {}
        """The records on the disk. A present record may differ from it without a step, for example after a reboot."""
        try:
            self.is_new = not directory.exists()
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise RecordStoreError(
                f"{directory} can't be used for the node agent's records: {error.strerror}"
            ) from None

    def load(self) -> dict[VolumeKey, Record]:
        """All records. A file that can't be read is renamed to `*.damaged` and named in `damaged`.

        Raises RecordStoreError, and changes nothing, if a newer build wrote one: it may stand for a mount.
        """
        records: dict[VolumeKey, Record] = {}
        files = sorted(self._directory.iterdir())
        for file in files:
            if file.suffix == _SUFFIX:
                _refuse_newer(file)
        for file in files:
            if file.suffix == UNFINISHED:  # a crash came before the rename: the file beside it counts
                file.unlink()
            if file.suffix != _SUFFIX:
                continue
            try:
                record = msgspec.json.decode(file.read_bytes(), type=Record)
                if record.key.hash != file.stem:
                    raise msgspec.ValidationError("it is the record of another volume")
            except msgspec.DecodeError:
                file.replace(file.with_suffix(".damaged"))
                self.damaged.append(file.name)
                continue
            records[record.key] = record
        self._written = dict(records)
        return records

    def write(self, record: Record) -> None:
        """Write a record. It is on disk when this returns. Raises OSError."""
        if self._written.get(record.key) == record:
            return
        self._written.pop(record.key, None)  # after a failure the disk may have either
        content = msgspec.json.encode({"version": VERSION, **msgspec.structs.asdict(record)})
        replace_private(self._directory / (record.key.hash + _SUFFIX), content)
        self._written[record.key] = record

    def remove(self, key: VolumeKey) -> None:
        """Remove the record: nothing of the volume is left here. Raises OSError."""
        self._written.pop(key, None)
        (self._directory / (key.hash + _SUFFIX)).unlink(missing_ok=True)
        os.fsync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


def _refuse_newer(file: Path) -> None:
    try:
        version = msgspec.json.decode(file.read_bytes(), type=_Versioned).version
    except msgspec.DecodeError:
        return  # `load` sets it aside as damaged
    if version > VERSION:
        raise RecordStoreError(
            f"{file} is a record of version {version}, and this volstore reads up to version {VERSION}: a newer node "
            "agent wrote it; run that one"
        )
