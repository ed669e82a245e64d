"""Each copy of the directory plugin shows one moment, or is marked. Nothing is left out of a copy in silence."""

import asyncio
import errno
import mmap
import os
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.plugins.dir import bank
from tests.hosts.plugins.dir.small import KINDS, Folder, file_system, refusal_of, sh
from volstore.hosts.plugins.dir import copying, loop_devices

ROUNDS = int(os.environ.get("VOLSTORE_TEST_COPIES", "1"))


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(copying, "PAUSE_SECONDS", 0)


def during_copies(monkeypatch, change, *, times=copying.TRIES):
    """Call `change` at the end of the first runs of cp. Returns a list that gets an entry for each run."""
    runs, real = [], copying._run_cp

    def run(*arguments):
        is_whole = real(*arguments)
        runs.append(is_whole)
        if len(runs) <= times:
            change()
        return is_whole

    monkeypatch.setattr(copying, "_run_cp", run)
    return runs


@contextmanager
def running_bank(file, mode, pause):
    command = [sys.executable, bank.__file__, file, mode, str(pause)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as service:
        assert service.stdout.readline() == b"ready\n"
        yield
        assert service.poll() is None
    assert service.returncode == 0


@pytest.mark.parametrize("mode", bank.MODES)
@pytest.mark.parametrize("kind", KINDS)
async def test_each_copy_of_a_running_database_is_sound_or_marked(tmp_path, record_property, kind, mode):
    with file_system(tmp_path, kind, mebibytes=600) as point:
        folder, seen = Folder(point), []
        for pause in (0.0005, 0.1):
            for old in folder.volume.iterdir():
                old.unlink()
            with running_bank(folder.volume / "db", mode, pause):
                for _ in range(ROUNDS):
                    _, is_marked = await folder.snapshot()
                    copies = [await folder.restore("s"), await folder.clone()]
                    assert copies[0][1] == is_marked
                    seen += [(is_marked, bank.is_sound(copy / "db")) for copy, is_marked in copies]
                    await folder.calls["DeleteSnapshot"]({"snapshot_id": "s"})
                    await asyncio.gather(folder.delete("r"), folder.delete("c"))
        record_property("copies by (marked, sound)", {pair: seen.count(pair) for pair in sorted(set(seen))})
        assert (False, False) not in seen
        copy, is_marked = await folder.clone()
        assert not is_marked
        assert bank.is_sound(copy / "db")


@pytest.mark.parametrize("kind", KINDS)
async def test_a_write_to_a_block_volume_is_noticed(tmp_path, monkeypatch, kind):
    with file_system(tmp_path, kind) as point:
        folder, image = Folder(point), point / "disk.img"
        image.write_bytes(bytes(2**20))
        device = os.open(await loop_devices.attach(image), os.O_WRONLY | os.O_SYNC)
        try:
            os.pwrite(device, b"old", 0)
            assert not (await folder.snapshot("idle", source_volume_id="disk.img"))[1]
            during_copies(monkeypatch, lambda: os.pwrite(device, b"new", 0))
            assert (await folder.snapshot(source_volume_id="disk.img"))[1]
        finally:
            os.close(device)
            await loop_devices.detach(image)


@pytest.mark.parametrize("kind", [*KINDS, "tmpfs"])
async def test_a_write_to_a_mapped_page_that_is_dirty_already_is_noticed(tmp_path, monkeypatch, kind):
    with file_system(tmp_path, kind) as point:
        folder = Folder(point)
        (folder.volume / "file").write_bytes(bytes(4096))
        with (folder.volume / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[0] = 1
            assert not (await folder.snapshot("idle"))[1]

            def write():
                mapped[0] += 1

            write()
            during_copies(monkeypatch, write)
            assert (await folder.snapshot())[1]


async def test_a_write_is_noticed_although_timestamps_have_whole_seconds(tmp_path, monkeypatch):
    with file_system(tmp_path, "ext4", "-I", "128") as point:
        folder = Folder(point)
        (folder.volume / "file").write_text("old")
        assert (folder.volume / "file").stat().st_ctime_ns % 10**9 == 0
        during_copies(monkeypatch, lambda: (folder.volume / "file").write_text("new"), times=1)
        copy, is_marked = await folder.snapshot()
        assert ((copy / "file").read_text(), is_marked) == ("new", False)


def rewrite_and_hide(file):
    found = file.stat()
    file.write_text("new")
    os.utime(file, ns=(found.st_atime_ns, found.st_mtime_ns))


@pytest.mark.parametrize(
    "change",
    [
        rewrite_and_hide,
        lambda file: file.rename(file.with_name("other")),
        lambda file: file.unlink(),
        lambda file: file.chmod(0o600),
    ],
)
async def test_a_copy_is_made_again_after_any_change(tmp_path, monkeypatch, change):
    folder = Folder(tmp_path)
    (folder.volume / "file").write_text("old")
    runs = during_copies(monkeypatch, lambda: change(folder.volume / "file"), times=1)
    copy, is_marked = await folder.clone()

    def content(tree):
        return {path.name: (path.read_text(), path.stat().st_mode) for path in tree.iterdir()}

    assert (content(copy), is_marked, len(runs)) == (content(folder.volume), False, 2)


@pytest.mark.parametrize(("seconds", "tries"), [(3600, copying.TRIES), (0, 1)])
async def test_the_tries_are_bounded_and_the_mark_stays_with_the_copy(tmp_path, monkeypatch, seconds, tries):
    folder = Folder(tmp_path)
    monkeypatch.setattr(copying, "RETRY_SECONDS", seconds)
    runs = during_copies(monkeypatch, lambda: (folder.volume / os.urandom(4).hex()).touch(), times=tries)
    assert (await folder.snapshot())[1]
    assert len(runs) == tries
    again = Folder(tmp_path)
    assert (await again.snapshot())[1]
    assert (await again.calls["ListSnapshots"]({}))["entries"][0]["snapshot"]["inconsistent"]
    assert (await again.restore("s"))[1]
    await again.calls["ControllerExpandVolume"]({"volume_id": "r", "capacity_range": {"required_bytes": 4096}})
    assert (await again.restore("s"))[1]


async def test_files_that_come_and_go_fail_no_copy(tmp_path, monkeypatch):
    folder, stop = Folder(tmp_path), threading.Event()
    for number in range(500):
        (folder.volume / f"steady-{number}").write_text("x")

    def churn():
        while not stop.is_set():
            names = [folder.volume / f"job\n'{number}: Input\\output error" for number in range(20)]
            for name in names:
                name.mkdir()
                (name / "file").touch()
            for name in names:
                (name / "file").unlink()
                name.rmdir()

    runs, service = during_copies(monkeypatch, lambda: None), threading.Thread(target=churn)
    service.start()
    try:
        while all(runs):  # until cp has missed a file
            copy, is_marked = await folder.snapshot(f"s{len(runs)}")
            assert len(list(copy.glob("steady-*"))) == 500
            assert is_marked or runs[-1]
    finally:
        stop.set()
        service.join()


async def test_a_subvolume_is_copied_with_its_files(tmp_path):
    with file_system(tmp_path, "btrfs") as point:
        folder = Folder(point)
        sh("btrfs", "subvolume", "create", folder.volume / "sub")
        (folder.volume / "sub/file").write_text("kept")
        copy, is_marked = await folder.snapshot()
        assert ((copy / "sub/file").read_text(), is_marked) == ("kept", False)


async def test_a_file_system_that_is_mounted_in_a_volume_is_left_out_and_hides_nothing(tmp_path, caplog):
    folder, inner = Folder(tmp_path), tmp_path / "v/point"
    with file_system(folder.volume, "tmpfs"):
        sh("umount", inner)
        (inner / "hidden").write_text("kept")
        sh("mount", "-t", "tmpfs", "tmpfs", inner)
        (inner / "foreign").touch()
        copy, is_marked = await folder.snapshot()
    assert ([path.name for path in (copy / "point").iterdir()], is_marked) == (["hidden"], False)
    assert "other file systems are mounted inside" in caplog.text


async def test_a_path_that_is_too_long_for_cp_fails_the_copy_for_good(tmp_path):
    folder = Folder(tmp_path)
    sh("sh", "-c", 'cd "$0" && mkdir -p "$1"', folder.volume, "/".join(["d" * 200] * 21))
    refusal = await refusal_of(folder.snapshot())
    assert (refusal.code, "4,096 bytes" in refusal.text) == ("FAILED_PRECONDITION", True)
    await folder.delete()
    assert folder.names() == []


@needs_root
async def test_a_directory_that_becomes_a_link_during_the_copy_brings_in_nothing_from_outside(tmp_path, monkeypatch):
    for directory in ("root/v/inner", "outside"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "root/v/inner/file").write_text("own")
    (tmp_path / "outside/file").write_text("foreign")
    folder = Folder(tmp_path / "root")
    # This is what cp does if the swap comes after it has listed the directory, and before it opens the file.
    swap = f"rm -r {folder.volume}/inner; ln -s {tmp_path}/outside {folder.volume}/inner"
    monkeypatch.setattr(copying, "_CP", ("sh", "-c", f'mkdir "$1"; {swap}; cp -a "$0/inner/file" "$1/file"'))
    monkeypatch.setattr(copying, "RETRY_SECONDS", 0)
    copy, is_marked = await folder.snapshot()
    assert (list(copy.iterdir()), is_marked) == ([], True)


@needs_root
@pytest.mark.parametrize("code", [errno.ENOSYS, errno.EINVAL], ids=["before 5.12", "before 5.14"])
async def test_a_kernel_that_cant_forbid_links_makes_no_copy(tmp_path, monkeypatch, code):
    def old_kernel(tree):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(copying.syscalls, "forbid_links", old_kernel)
    runs = during_copies(monkeypatch, lambda: None)
    assert "needs Linux 5.14" in str(await refusal_of(Folder(tmp_path).snapshot()))
    assert runs == []


async def test_a_folder_on_an_unbindable_mount_gets_no_copy_and_is_told_why(tmp_path):
    with file_system(tmp_path, "tmpfs") as point:
        sh("mount", "--make-unbindable", point)
        assert "that can be bound" in str(await refusal_of(Folder(point).snapshot()))


async def test_a_volume_that_is_a_file_system_of_its_own_is_copied_with_its_files(tmp_path):
    with file_system(tmp_path, "tmpfs") as point:
        (point / "file").write_text("kept")
        (tmp_path / "root").mkdir()
        folder = Folder(tmp_path / "root")
        sh("mount", "--bind", point, folder.volume)
        try:
            copy, is_marked = await folder.snapshot()
        finally:
            sh("umount", folder.volume)
    assert ((copy / "file").read_text(), is_marked) == ("kept", False)
