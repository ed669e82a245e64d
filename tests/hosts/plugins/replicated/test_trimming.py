"""When a volume is trimmed, and when that would do harm."""

import os
from types import SimpleNamespace

import pytest

from tests.hosts.plugins.replicated.model import MIB, VOLUME
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, programs
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.replicated import trimming
from volstore.hosts.plugins.replicated.changes import chunk_size
from volstore.protocol.replica_notes import Link, read

GIB, LINK = 2**30, Link("own", "peer", "c2", checksums=True)
WHOLE = ["sync", *(f"fstrim --offset={number * GIB} --length={GIB}" for number in range(3))]


@pytest.fixture
def volume(host, tmp_path, monkeypatch):
    """A mounted volume of 3 GiB with 100 MiB of files. `look` takes the copy's MiB, and returns what was run."""
    trimmer = trimming.Trimmer(Locks(tmp_path), host.machine.run / "replicas")
    it = SimpleNamespace(trimmer=trimmer, disks="UpToDate/UpToDate", ran=[], after=lambda: None)

    async def run(program, *arguments, lock=None):
        if program != "drbdsetup":
            it.ran.append(" ".join([program, *(word for word in arguments if "=" in word)]))
            it.after()
        return it.disks

    async def look(taken, percent=10):
        it.ran = []
        await trimmer.follow({VOLUME: taken * MIB}, percent)
        return it.ran

    it.look, it.figures = look, SimpleNamespace(f_blocks=3000, f_bfree=2972, f_frsize=MIB, f_flag=0)
    host.note(link=LINK)
    monkeypatch.setattr(programs, "run", run)
    monkeypatch.setattr(devices, "mounts_of", lambda device: [SimpleNamespace(point="/staged")])
    monkeypatch.setattr(devices, "size_of", lambda device: 3 * GIB)
    monkeypatch.setattr(os, "statvfs", lambda path: it.figures)
    monkeypatch.setattr(trimming, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(trimming, "_EXT4", tmp_path)
    return it


async def test_deleted_files_are_trimmed_and_room_that_no_trim_frees_is_left_alone(volume):
    found = [await volume.look(taken) for taken in (110, 500, 100, 500, 200, 200, 210, 300)]
    assert found == [[], WHOLE, [], WHOLE, WHOLE, [], [], WHOLE]


async def test_a_volume_without_waste_is_trimmed_once_for_the_other_copy(volume, monkeypatch):
    monkeypatch.setattr(trimming, "FIRST_SECONDS", 0)
    assert [await volume.look(100), await volume.look(100)] == [WHOLE, []]


@pytest.mark.parametrize("note", [{"link": Link("own", "peer", "c2")}, {"frozen": True}, {"content": "block"}])
async def test_no_trim_reaches_an_old_host_a_frozen_volume_or_a_block_volume(host, volume, note):
    host.note(**{"link": LINK} | note)
    assert await volume.look(500, percent=99) == []


async def test_a_trim_stops_when_the_other_copy_leaves_unless_the_pool_is_tight(volume):
    volume.after = lambda: setattr(volume, "disks", "UpToDate/Outdated")
    assert [await volume.look(500, percent) for percent in (10, 10, 85)] == [WHOLE[:2], [], WHOLE]


async def test_a_trim_that_the_other_copy_has_missed_is_repeated_although_ext4_remembers_it(host, volume, tmp_path):
    def ext4_notes_the_least_gap():
        if volume.ran[-1] != "sync":
            gaps.append(int(least_gap.read_text()))
            least_gap.write_text("16")

    minor = read(host.machine.run / "replicas", VOLUME).minor
    (least_gap := tmp_path / f"drbd{minor}/last_trim_minblks").parent.mkdir()
    least_gap.write_text("16")
    gaps, volume.after, volume.disks = [], ext4_notes_the_least_gap, "UpToDate/Outdated"
    assert [await volume.look(500, 85), await volume.look(100, 85)] == [WHOLE, []]
    volume.disks = "UpToDate/UpToDate"
    assert [await volume.look(100), await volume.look(100)] == [WHOLE, []]
    assert [gap > 16 for gap in gaps] == [False] * 3 + [True] * 3


async def test_an_unmount_trims_for_a_limited_time_and_goes_on_if_that_fails(volume, monkeypatch, caplog):
    def fail():
        raise Refusal("INTERNAL", "Input/output error")

    monkeypatch.setattr(trimming, "UNMOUNT_SECONDS", 0)
    assert await volume.look(100) == []
    volume.figures.f_bfree += 50
    await volume.trimmer.before_unmount(VOLUME, 0)
    assert volume.ran == WHOLE[:2]
    volume.after = fail
    await volume.trimmer.before_unmount(VOLUME, 0)
    assert "keep their room for now: Input/output error" in caplog.text


async def test_the_plugin_declares_thin_copies_only_after_those_of_an_earlier_release_take_discards(host):
    host.without_discards = {name for name in await host.provide(may_create=True) if "_copy_" in name}
    assert host.without_discards
    host.start()
    assert (await host.calls["GetPluginInfo"]({}))["manifest"]["volstore.thin_copies"] == "true"
    assert not host.without_discards


def test_a_large_pool_gets_the_smallest_chunks_that_its_metadata_can_describe():
    assert [chunk_size(size * 2**40) // 2**10 for size in (0, 8, 10, 100)] == [64, 64, 128, 1024]
