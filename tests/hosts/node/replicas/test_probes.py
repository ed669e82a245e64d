"""What a host reads below DRBD and from the kernel's log. Plain files and scripted reads stand in for the devices."""

import errno
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from volstore.hosts.node.replicas import probes
from volstore.protocol.copy_checks import BadArea

DATA, METADATA, CHUNK = "/dev/mapper/vg-volstore_copy_0a", "/dev/mapper/vg-volstore_meta_0a", 2**16


@pytest.fixture(autouse=True)
def _without_children(monkeypatch):
    monkeypatch.setattr(probes.children, "ask_child", AsyncMock(side_effect=lambda ask, **how: ask()))


@pytest.fixture
def system(monkeypatch):
    calls = {name: Mock() for name in ("open", "close", "lseek", "read", "preadv")}
    monkeypatch.setattr(probes, "os", system := SimpleNamespace(**vars(os) | calls))
    return system


async def test_a_disk_that_fails_does_not_keep_the_other_marks_from_rising(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: None)
    (tmp_path / "disk").write_bytes(bytes(2**20))
    host, disk = probes.Probes(), str(tmp_path / "disk")
    wanted = await host.read_mark(disk, "own") + 5
    assert await host.write_mark(disk, "own", wanted) == wanted
    error, mark = await host.raise_marks([(str(tmp_path / "gone"), "lost", 0), (disk, "own", wanted)])
    assert "No such file" in error
    assert await host.read_mark(disk, "own") == mark > wanted
    assert await host.raise_marks([(disk, "own", mark + 1)]) == [mark], "a disk that went back never catches up"


@pytest.mark.parametrize(("bad", "start"), [(0, 0), (CHUNK + 4096, CHUNK)])
async def test_a_bad_area_is_a_whole_chunk_of_storage_that_works_otherwise(tmp_path, monkeypatch, system, bad, start):
    def read(disk, buffers, offset):
        if offset <= bad < offset + len(buffers[0]):
            raise OSError(errno.EIO, "bad sector")

    for name in (path.rpartition("/")[2] for path in (DATA, METADATA)):
        for file, text in (("dm/name", name), ("queue/discard_granularity", CHUNK)):
            (tmp_path / name / file).parent.mkdir(parents=True)
            (tmp_path / name / file).write_text(f"{text}\n")
    monkeypatch.setattr(probes, "Path", lambda path: tmp_path)
    monkeypatch.setattr(probes.block_devices, "read_from_each", read_from_each := Mock())
    host, system.preadv = probes.Probes(), read
    assert await host.first_bad_area(7, 2**20, 2**21) is None
    assert await host.first_bad_area(7, 0, 2**21) == BadArea(DATA, start, CHUNK)
    system.open.assert_called_with(DATA, os.O_RDONLY | os.O_DIRECT)
    read_from_each.side_effect = OSError(errno.EIO, "all has failed")
    with pytest.raises(OSError, match="all has failed"):
        await host.first_bad_area(7, 0, 2**21)


def test_only_new_messages_about_this_device_count_and_an_overflow_hides_no_later_one(system):
    system.read.side_effect = [b" drbd7: a\n", b" drbd78: b\n", BrokenPipeError, b" drbd7: c\n", BlockingIOError]
    with probes.Probes().messages(7) as news:
        system.lseek.assert_called_once_with(system.open.return_value, 0, os.SEEK_END)
        assert news() == " drbd7: a\n drbd7: c\n"
    system.close.assert_called_once()
