"""Files that the log drops are kept beside it, and errors in keeping them don't stop the log."""

import errno

import pytest

from cluster.storage.disk_decorators import WrappedDisk
from cluster.storage.kept import KeepingDisk
from tests.cluster.storage.memory_disk import MemoryDisk


def disk_with(*names: str) -> MemoryDisk:
    disk = MemoryDisk()
    for folder in {name.rpartition("/")[0] for name in names} - {""}:
        disk.make_folder(folder)
    for name in names:
        file = disk.open(name, create=True)
        file.append(name.encode())
        file.close()
    return disk


def test_segments_and_snapshots_are_kept_and_other_files_go() -> None:
    disk = disk_with("journal/00000001.segment", "snapshots/5.snap", "snapshots/6.part", "vote")
    keeping = KeepingDisk(disk)
    for name in ("journal/00000001.segment", "snapshots/5.snap", "snapshots/6.part", "vote"):
        keeping.remove(name)
    assert (disk.list("journal"), disk.list("snapshots")) == ([], [])
    assert sorted(disk.list("kept")) == ["00000001.segment", "5.snap"]
    assert disk.open("kept/5.snap").read(0, 99) == b"snapshots/5.snap"


class _Full(WrappedDisk):
    def rename(self, old: str, new: str) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")


def test_a_file_that_cannot_be_kept_is_removed() -> None:
    disk = disk_with("journal/00000001.segment")
    KeepingDisk(_Full(disk)).remove("journal/00000001.segment")
    assert (disk.list("journal"), disk.list("kept")) == ([], [])


def test_a_file_that_is_not_there_is_still_an_error() -> None:
    with pytest.raises(FileNotFoundError):
        KeepingDisk(disk_with("journal/1.segment")).remove("journal/2.segment")
