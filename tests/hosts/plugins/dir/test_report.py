"""The directory plugin's report and measurements, which never delay a probe or a mount."""

import asyncio
import errno
import os
import threading
import time

import pytest

from tests.hosts.plugins.dir.small import MIB, MOUNT, Folder, file_system, free, refusal_of, sh
from tests.waiting import eventually
from volstore.common.units import MAX_INT64
from volstore.hosts.csi.storage_report import from_wire
from volstore.hosts.plugins.dir import binds, files, plugin, report, shared_folder, usage
from volstore.hosts.plugins.dir.shared_folder import SharedFolder, give_id
from volstore.linux.filesystem import trees


async def reported(folder, *, with_contents=True):
    return from_wire(await folder.calls["GetStorageReport"]({"with_contents": with_contents}))


async def measured(folder):
    async with asyncio.timeout(120):
        while True:
            contents = (await reported(folder)).contents
            if all(item.used_bytes is not None for item in (*contents.disks, *contents.snapshots)):
                return contents
            await asyncio.sleep(0.01)


@pytest.fixture
def stats(monkeypatch):
    monkeypatch.setattr(binds, "must_be_mounted", lambda point: None)
    return lambda folder, id="v": folder.calls["NodeGetVolumeStats"]({"volume_id": id, "volume_path": "/mounted"})


async def test_the_report_has_the_limits_and_what_each_disk_and_snapshot_takes(tmp_path):
    folder = Folder(tmp_path, shared=SharedFolder(tmp_path, id=give_id(tmp_path)))
    (folder.volume / "file").write_bytes(os.urandom(MIB))
    os.link(folder.volume / "file", folder.volume / "link")
    (tmp_path / "sparse.img").touch()
    os.truncate(tmp_path / "sparse.img", 100 * MIB)
    await folder.snapshot()
    contents = await measured(folder)
    sizes = {item.id: round(item.used_bytes / MIB) for item in (*contents.disks, *contents.snapshots)}
    assert sizes == {"v": 1, "sparse.img": 0, "s": 1}
    whole = await reported(folder, with_contents=False)
    assert (whole.name, whole.shared_id, whole.faults, whole.contents) == (str(tmp_path), give_id(tmp_path), (), None)
    assert whole.limits[0].available > 0
    sh("rm", "-r", folder.volume)
    assert [item.id for item in (await reported(folder)).contents.disks] == ["sparse.img"]


async def test_slow_walks_take_two_threads_delay_nothing_and_keep_their_results(tmp_path, monkeypatch, stats):
    folder, walks, go_on, real = Folder(tmp_path, shared=True), [], threading.Event(), trees.walk
    names = [f"large{number}" for number in range(40)]
    for name in names:
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text("x")

    def walk(top, **options):
        for number, entry in enumerate(real(top, **options)):
            if "large" in top and number == 0:
                walks.append((top, threading.get_ident()))
                time.sleep(0.002)
            elif "large" in top:
                assert go_on.wait(120)
            yield entry

    monkeypatch.setattr(trees, "walk", walk)
    monkeypatch.setattr(usage, "QUICK_SECONDS", 0.001)
    monkeypatch.setattr(usage, "REST_FACTOR", 10**6)
    monkeypatch.setattr(plugin, "STATS_SECONDS", 0.01)
    try:
        answers = await asyncio.gather(*(stats(folder, name) for name in names))
        assert answers == [{"volume_condition": {}}] * len(names)
        await eventually(lambda: len(walks) == len(names) + 1)  # Each was found to be large, and one is being walked.
        assert (await folder.calls["Probe"]({}))["ready"]
        await folder.calls["NodeStageVolume"](
            {"volume_id": "v", "staging_target_path": "/s", "volume_capability": MOUNT}
        )
        assert {item.used_bytes for item in (await reported(folder)).contents.disks if item.id in names} == {None}
        assert len(walks) == len(names) + 1
    finally:
        go_on.set()
    await measured(folder)
    assert all(answer["usage"][0]["used"] for answer in await asyncio.gather(*(stats(folder, name) for name in names)))
    assert len(walks) == 2 * len(names)


async def test_storage_without_a_limit_can_be_measured(tmp_path, monkeypatch, stats):
    folder = Folder(tmp_path)
    (folder.volume / "file").write_bytes(bytes(2 * MIB))
    blocks = 2**43 - 1  # as Amazon's EFS reports
    monkeypatch.setattr(
        os, "statvfs", lambda path: os.statvfs_result((MIB, MIB, blocks, blocks, blocks, 0, 0, 0, 0, 255))
    )
    await measured(folder)
    assert [row["total"] for row in (await stats(folder))["usage"]] == [MAX_INT64]
    assert not (await folder.snapshot())[1]


async def test_a_folder_that_has_become_read_only_is_a_fault_until_it_is_mended(tmp_path):
    with file_system(tmp_path, "tmpfs") as point:
        folder = Folder(point)
        sh("mount", "-o", "remount,ro", point)
        assert ["read-only" in fault for fault in (await reported(folder, with_contents=False)).faults] == [True]
        sh("mount", "-o", "remount,rw", point)
        assert (await reported(folder, with_contents=False)).faults == ()


@pytest.mark.parametrize("denied", ["reading", "writing"])
async def test_a_folder_that_denies_root_is_a_fault_with_its_cure(tmp_path, monkeypatch, denied):
    folder = Folder(tmp_path, shared=SharedFolder(tmp_path, id=give_id(tmp_path)))

    def deny(*arguments, **options):
        raise OSError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(report, "check_root_may_write", deny)
    monkeypatch.setattr(*((shared_folder, "read_id") if denied == "reading" else (os, "mkdir")), deny)
    assert ["no_root_squash" in fault for fault in (await reported(folder)).faults] == [True]
    assert "no_root_squash" in (await refusal_of(folder.snapshot())).text


def leave(folder, name, age):
    (folder.root / name / "piece").mkdir(parents=True)
    os.utime(folder.root / name, (0, time.time() - age))


async def swept_to(folder, names):
    async with asyncio.timeout(120):
        while folder.names() != names:
            assert (await reported(folder)).faults == ()
            await asyncio.sleep(0.01)


async def test_what_crashes_have_left_is_erased_in_the_background(tmp_path):
    folder = Folder(tmp_path)
    for name in (".deleted-gone", ".deleted-gone~1234"):
        leave(folder, name, 0)
    async with files.making(tmp_path / "running") as new:
        new.mkdir()
        os.utime(new.parent, (0, 0))
        leave(folder, ".partial-crashed", 3600)
        await swept_to(folder, [".partial-running", "v"])
    assert folder.names() == ["running", "v"]


async def test_the_unfinished_copy_of_another_host_stays_until_it_is_very_old_or_the_storage_is_full(tmp_path):
    with file_system(tmp_path, "tmpfs") as point:
        folder = Folder(point, shared=True)
        leave(folder, ".partial-old", report.ABANDONED_SECONDS + 1)
        leave(folder, ".partial-running", 3600)
        await swept_to(folder, [".partial-running", "v"])
        sh("fallocate", "-l", free(point) - MIB, point / ".partial-running/piece/data")
        await swept_to(folder, ["v"])
