"""A copy never fills the storage and leaves nothing if it fails. A delete needs no space, and nothing withstands it."""

import asyncio
import errno
import os
import resource
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.hosts.plugins.dir.small import KINDS, MIB, MOUNT, Folder, file_system, fill, free, refusal_of, sh
from tests.waiting import eventually
from volstore.hosts.plugins.dir import copying, room
from volstore.linux.filesystem import trees
from volstore.linux.process.proc_stat import life_of
from volstore.protocol.plugin_properties import ONLY_FIND

FIND = {"parameters": {ONLY_FIND: "true"}}
WITHOUT_REFLINKS = [("ext4",), ("xfs", "-m", "reflink=0")]


def write(file, size):
    file.write_bytes(b"x" * int(size))


@pytest.mark.parametrize("kind", KINDS)
async def test_full_storage_is_freed_by_deletes(tmp_path, kind):
    with file_system(tmp_path, kind) as point:
        folder = Folder(point)
        write(folder.volume / "data", 8 * MIB)
        await folder.snapshot()
        await folder.clone()
        (point / "service").mkdir()
        for delete in (folder.calls["DeleteSnapshot"]({"snapshot_id": "s"}), folder.delete("c"), folder.delete()):
            fill(point / "service")
            assert (
                await refusal_of(folder.clone("more", {"volume": {"volume_id": "service"}}))
            ).code == "RESOURCE_EXHAUSTED"
            await delete
        fill(point / "service")
        await folder.delete("service")
        assert folder.names() == []
        sh("sync", "--file-system", point)
        await eventually(lambda: free(point) > 80 * MIB)  # xfs frees the blocks in the background.


async def test_a_delete_works_if_not_even_the_new_name_fits(tmp_path):
    with file_system(tmp_path, "ext4", "-b", "1024", mebibytes=8) as point:
        folder = Folder(point)
        write(folder.volume / "data", MIB)
        (point / "service").mkdir()
        fill(point / "service")
        with pytest.raises(OSError, match="No space"):  # noqa: PT012
            for number in range(10_000):
                os.link(point / "service/filler-4096", point / f"{number}")
        with pytest.raises(OSError, match="No space"):
            folder.volume.rename(point / ".deleted-v~12345678")
        await folder.delete()
        assert [name for name in folder.names() if not name.isdecimal()] == ["service"]


@pytest.mark.parametrize("kind", KINDS)
async def test_a_delete_removes_whatever_a_service_can_make(tmp_path, kind):
    with file_system(tmp_path, kind) as point:
        (point / "outside").touch()
        folder = Folder(point)
        script = """cd "$0"; mkdir a i; touch a/f i/f log; mkfifo i/pipe; ln -s ../../outside a/link; ln -s .. up
            mkdir -p "$1"; chattr +a log a a/f; chattr +i i/f i"""
        sh("sh", "-ec", script, folder.volume, "d/" * 1200)
        if kind == "btrfs":
            script = """cd "$0"; btrfs subvolume create sub; btrfs subvolume create sub/inner; mkdir sub/x
                touch sub/x/f; btrfs subvolume snapshot -r sub frozen"""
            sh("sh", "-ec", script, folder.volume)
        sh("chattr", "+i", folder.volume)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
        try:
            assert not (await folder.snapshot())[1]
            await folder.calls["DeleteSnapshot"]({"snapshot_id": "s"})
            await folder.delete()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert folder.names() == ["outside"]


@pytest.mark.parametrize("how", WITHOUT_REFLINKS)
async def test_a_copy_that_cant_fit_is_refused_before_it_begins(tmp_path, monkeypatch, how):
    with file_system(tmp_path, *how) as point:
        folder = Folder(point)
        write(folder.volume / "data", free(point) * 0.49)  # A copy would fit only by taking the reserve.
        monkeypatch.setattr(copying, "_run_cp", None)
        for copy in (folder.snapshot, folder.clone):
            refusal = await refusal_of(copy())
            assert (refusal.code, refusal.text.startswith("the copy needs")) == ("RESOURCE_EXHAUSTED", True)
        assert folder.names() == ["v"]


async def test_a_copy_that_would_take_the_last_inodes_is_refused(tmp_path):
    with file_system(tmp_path, "ext4", "-N", "256") as point:
        folder = Folder(point)
        for number in range(os.statvfs(point).f_favail // 2):
            (folder.volume / str(number)).touch()
        assert "inodes" in (await refusal_of(folder.snapshot())).text
        assert folder.names() == ["v"]


@pytest.mark.parametrize("kind", ["xfs", "btrfs"])
async def test_a_copy_that_shares_its_blocks_needs_no_room_for_them(tmp_path, kind):
    with file_system(tmp_path, kind) as point:
        folder = Folder(point)
        write(folder.volume / "data", free(point) * 0.6)
        assert not (await folder.snapshot())[1]


async def test_btrfs_with_mixed_block_groups_makes_copies_and_counts_new_data(tmp_path):
    with file_system(tmp_path, "btrfs", "--mixed") as point:
        folder, before = Folder(point), room.spare(point).bytes
        write(folder.volume / "data", 32 * MIB)
        assert room.spare(point).bytes <= before - 32 * MIB
        await folder.snapshot()
        await folder.clone()


async def test_copies_that_fit_only_alone_dont_run_together(tmp_path):
    with file_system(tmp_path, "ext4") as point:
        space = room.Room(point)
        needed = room.Amount(free(point) * 6 // 10, 1)
        with space.taking(needed, point), pytest.raises(room.Refusal, match="needs"), space.taking(needed, point):
            pass
        with space.taking(needed, point):
            pass


def slow_cp(monkeypatch, pid_file):
    """Replace cp by a program that writes for ever: a MiB after each of the plugin's looks at the free space."""
    looked, check = pid_file.with_name("looked"), room.Room.check
    script = f"""echo $$ > {pid_file}; mkdir "$1"
        while head -c 1M /dev/zero >> "$1/data"; do until rm {looked} 2>/dev/null; do sleep 0.01; done; done; exit 1"""

    def noted_check(space):
        seconds = check(space)
        looked.touch()
        return seconds

    monkeypatch.setattr(copying, "_CP", ("sh", "-c", script))
    monkeypatch.setattr(room.Room, "check", noted_check)


@pytest.mark.parametrize("kind", KINDS)
async def test_a_copy_that_outgrows_its_estimate_stops_before_the_storage_is_full(tmp_path, monkeypatch, kind):
    with file_system(tmp_path, kind) as point:
        folder = Folder(point)
        slow_cp(monkeypatch, tmp_path / "pid")
        left, filled_up = [], room.filled_up

        def measure_and_refuse():
            sh("sync", "--file-system", point)
            left.append(free(point))
            return filled_up()

        monkeypatch.setattr(room, "filled_up", measure_and_refuse)
        refusal = await refusal_of(folder.snapshot())
        assert (refusal.code, "was stopped" in refusal.text) == ("RESOURCE_EXHAUSTED", True)
        assert min(left) > MIB
        assert folder.names() == ["v"]


@pytest.mark.parametrize("kind", ["snapshot", "clone"])
async def test_a_cancelled_copy_stops_and_its_clean_up_copies_nothing(tmp_path, monkeypatch, kind):
    (tmp_path / "root").mkdir()
    folder, pid = Folder(tmp_path / "root"), tmp_path / "pid"
    slow_cp(monkeypatch, pid)
    copy = asyncio.create_task(getattr(folder, kind)())
    await eventually(lambda: list(folder.root.glob(".partial-*/*/**/data")))
    copy.cancel()
    await asyncio.gather(copy, return_exceptions=True)
    assert life_of(int(pid.read_text())) is None
    assert folder.names() == ["v"]
    monkeypatch.undo()
    with monkeypatch.context() as patch:
        patch.setattr(copying, "copy", None)
        assert (await refusal_of(getattr(folder, kind)(**FIND))).code == "NOT_FOUND"
    made = await getattr(folder, kind)()
    assert await getattr(folder, kind)(**FIND) == made


async def test_the_copy_of_a_killed_plugin_stops_and_is_removed_by_the_clean_up(tmp_path):
    (tmp_path / "root").mkdir()
    folder, pid = Folder(tmp_path / "root"), tmp_path / "pid"
    code = f"""
import asyncio, pathlib
from volstore.hosts.plugins.dir import copying, plugin
copying._CP = ("sh", "-c", 'mkdir "$1"; echo $$ > {pid}.new; mv {pid}.new {pid}; exec sleep 300')
calls = plugin.DirPlugin(pathlib.Path("{folder.root}"), "h1").answers()
asyncio.run(calls["CreateSnapshot"]({{"name": "s", "source_volume_id": "v"}}))"""
    with await asyncio.to_thread(subprocess.Popen, [sys.executable, "-c", code]) as plugin:
        try:
            await eventually(pid.exists)
        finally:
            plugin.send_signal(signal.SIGKILL)
    await eventually(lambda: life_of(int(pid.read_text())) is None)
    assert folder.names() == [".partial-.snapshot-s", "v"]
    assert (await refusal_of(folder.snapshot(**FIND))).code == "NOT_FOUND"
    assert folder.names() == ["v"]


async def test_a_create_on_full_storage_names_the_cause_and_leaves_nothing(tmp_path):
    with file_system(tmp_path, "ext4", mebibytes=8) as point:
        folder = Folder(point)
        fill(folder.volume)
        refusal = await refusal_of(folder.calls["CreateVolume"]({"name": "new", "volume_capabilities": [MOUNT]}))
        assert (refusal.code, "bin empty" in refusal.text) == ("RESOURCE_EXHAUSTED", True)
        assert folder.names() == ["v"]


@pytest.mark.parametrize("call", ["DeleteVolume", "ValidateVolumeCapabilities", "ListVolumes"])
async def test_an_error_of_the_storage_is_not_taken_for_a_missing_volume(tmp_path, monkeypatch, call):
    folder, real = Folder(tmp_path), os.stat

    def failing(path, **options):
        if path in (folder.volume, str(folder.volume)):
            raise OSError(errno.EIO, "Input/output error")
        return real(path, **options)

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", failing)
        patch.setattr(os, "lstat", lambda path, **options: failing(path, follow_symlinks=False, **options))
        # These methods hide every error from Python 3.14 on, as the functions of os.path do.
        for name, check in {"exists": os.path.exists, "is_dir": os.path.isdir, "is_file": os.path.isfile}.items():
            patch.setattr(Path, name, lambda path, check=check: check(path))
        with pytest.raises(OSError, match="Input/output"):
            await folder.calls[call]({"volume_id": "v", "volume_capabilities": [MOUNT]})


def test_a_delete_spares_a_file_system_that_is_mounted_while_it_runs(tmp_path):
    with file_system(tmp_path, "tmpfs") as other:
        (other / "foreign").touch()
        points = [tmp_path / "tree/a", tmp_path / "tree/b"]
        for point in points:
            point.mkdir(parents=True)

        def mount_on_the_other():
            for point in points:
                if point.exists() and not point.is_mount():
                    sh("mount", "--bind", other, point)
            return False

        try:
            with pytest.raises(OSError, match="a file system is mounted"):
                trees.erase(tmp_path / "tree", until=mount_on_the_other)
        finally:
            sh("umount", *filter(Path.is_mount, points))
        assert (other / "foreign").exists()


@pytest.mark.parametrize(("copy", "place"), [(Folder.snapshot, ".snapshot-s"), (Folder.clone, "c")])
async def test_a_repeated_copy_removes_its_half_copy_although_the_source_is_gone(tmp_path, copy, place):
    folder = Folder(tmp_path)
    await folder.delete()
    half = folder.volume.with_name(f".partial-{place}")
    (half / "piece").mkdir(parents=True)
    assert (await refusal_of(copy(folder))).code == "NOT_FOUND"
    assert not half.exists()
