"""Each backup that real restic reads from a live mount is of one moment, or is marked."""

import asyncio
import json
import mmap
import os
import shutil
import subprocess
import sys
import time

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.node.moments import long_write
from tests.hosts.plugins.dir import bank
from tests.hosts.plugins.dir.small import file_system, sh
from volstore.hosts.node.moments import surveys
from volstore.hosts.node.moments.passes import PAUSED, UNCHANGED, read_live
from volstore.hosts.node.moments.writers import Writers

ROUNDS = int(os.environ.get("VOLSTORE_TEST_COPIES", "1"))
pytestmark = needs_root


class Repository:
    """Each pass builds on the one before it, as those of the backup's job do."""

    def __init__(self, folder):
        if shutil.which("restic") is None:
            pytest.skip("there is no restic")
        self._folder, self._last, self.passes = folder, "", []
        self._restic("init")

    def _restic(self, *words, cwd=None):
        command = ["restic", "--no-cache", "--insecure-no-password", "--repo", self._folder / "repository", *words]
        done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=120)
        journal_went = done.returncode == 3 and "db-journal" in done.stderr  # SQLite deletes it at each commit.
        assert done.returncode == 0 or journal_went, done.stderr
        return done.stdout

    async def one_pass(self, wanted):
        options = ["--force"] if wanted.force or not self._last else ["--parent", self._last]
        said = self._restic("backup", "--json", "--quiet", "--compression=off", *options, ".", cwd=wanted.directory)
        self.passes.append(summary := json.loads(said))
        self._last = summary["snapshot_id"]
        return self._last

    def restored(self, reading):
        shutil.rmtree(target := self._folder / "restored", ignore_errors=True)
        self._restic("restore", reading.result, "--target", target)
        return target


@pytest.fixture
def volume(tmp_path):
    with file_system(tmp_path, "ext4", mebibytes=100) as point:
        point.touch()  # A new file system's timestamps have whole seconds, for which each survey would wait.
        yield point


def reader(volume, one_pass, pauses, *cgroups):
    async def find_writers():
        return Writers(set(cgroups))

    return lambda pause_seconds=0: read_live(str(volume), one_pass, pause_seconds, pauses, find_writers)


@pytest.mark.parametrize("mode", bank.MODES)
async def test_a_busy_database_is_marked_without_a_pause_and_sound_with_one(volume, service, pauses, tmp_path, mode):
    repository = Repository(tmp_path)
    read = reader(volume, repository.one_pass, pauses, service.cgroup)
    database = service.start(sys.executable, bank.__file__, volume / "db", mode, "0.0005")
    try:
        assert database.stdout.readline() == b"ready\n"
        live = await read()
        assert (live.how, "changed while the volume was read" in live.why_not) == ("", True)
        for _ in range(ROUNDS):
            paused = await read(600)
            assert (paused.how, paused.why_not, paused.paused_seconds > 0) == (PAUSED, "", True)
            assert bank.is_sound(repository.restored(paused) / "db")
        assert database.poll() is None
    finally:
        database.kill()
        database.wait()


async def test_the_next_pass_reads_a_mapped_file_whose_last_write_set_no_timestamp(volume, pauses, tmp_path):
    repository, file = Repository(tmp_path), volume / "mapped"
    (volume / "quiet").write_text("quiet")
    file.write_bytes(bytes(4096))
    with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as mapped:

        async def pass_between_writes(wanted):
            mapped[0] = 1
            result = await repository.one_pass(wanted)
            mapped[0] = 2
            return result

        first = await reader(volume, pass_between_writes, pauses)()
        assert (first.how, first.may_be_parent) == ("", True)
        second = await reader(volume, repository.one_pass, pauses)()
    assert second.how == UNCHANGED
    assert (repository.restored(second) / "mapped").read_bytes()[0] == 2
    assert (repository.passes[-1]["files_changed"], repository.passes[-1]["files_unmodified"]) == (1, 1)


@pytest.mark.parametrize("flags", [0, os.O_DIRECT])
async def test_a_pass_waits_for_a_write_that_has_set_its_timestamp_and_is_still_under_way(volume, pauses, flags):
    (file := volume / "image").write_bytes(b"x" * long_write.SIZE)
    sh("sync", file)
    command = [sys.executable, long_write.__file__, file, str(flags)]
    writer = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        if not await writer.stdout.readline():
            pytest.skip("the kernel has no userfaultfd")
        asyncio.get_running_loop().call_later(0.5, writer.stdin.close)
        reading = await reader(volume, lambda _: asyncio.sleep(0, file.read_bytes().count(b"x")), pauses)()
    finally:
        writer.stdin.close()
        await writer.wait()
    assert (reading.how, reading.result, writer.returncode) == (UNCHANGED, 0, 0)


def writing(file, passes):
    """A pass that reads nothing, and during which the file is written."""

    async def one_pass(wanted):
        passes.append(wanted)
        file.write_text(str(time.time_ns()))
        return len(passes)

    return one_pass


async def test_a_writer_that_is_not_paused_marks_the_backup(volume, service, pauses):
    service.start("cat")
    reading = await reader(volume, writing(volume / "log", passes := []), pauses, service.cgroup)(600)
    assert (reading.result, reading.how, [each.earlier for each in passes]) == (2, "", [None, 1])
    assert reading.why_not.startswith("the file 'log' changed while the volume was read; its writer wasn't paused")


async def test_a_volume_that_nobody_writes_is_not_paused(volume, service, pauses):
    service.start("cat")
    reading = await reader(volume, lambda _: asyncio.sleep(0, service.is_paused()), pauses, service.cgroup)(600)
    assert (reading.result, reading.how, reading.paused_seconds) == (False, UNCHANGED, 0)


async def test_marking_a_file_keeps_its_other_attributes(volume):
    before = await surveys.before_pass(str(volume))
    (file := volume / os.fsdecode(b"odd\xff")).write_text("new")
    file.chmod(0o4755)
    old = file.stat()
    assert await surveys.after_pass(str(volume), before) == (True, file.name, True)
    new = file.stat()
    assert (new.st_mode, new.st_mtime_ns, new.st_atime_ns) == (old.st_mode, old.st_mtime_ns, old.st_atime_ns)
    assert new.st_ctime_ns > old.st_ctime_ns


async def test_every_file_is_read_again_if_the_changed_ones_can_not_be_marked(volume, pauses, tmp_path):
    (view := tmp_path / "read-only").mkdir()
    sh("mount", "--bind", "-o", "ro", volume, view)
    try:
        reading = await reader(view, writing(volume / "log", passes := []), pauses)(600)
    finally:
        sh("umount", view)
    assert ([each.force for each in passes], reading.may_be_parent) == ([False, True], False)


async def test_every_file_is_read_where_mapped_writes_set_no_timestamp(pauses, tmp_path):
    with file_system(tmp_path, "tmpfs") as point:
        assert (await reader(point, lambda wanted: asyncio.sleep(0, wanted.force), pauses)()).result


async def test_a_survey_that_hangs_fails(volume, monkeypatch):
    monkeypatch.setattr(surveys, "STALLED_SECONDS", 0.1)
    monkeypatch.setattr(surveys.Watch, "arm", lambda *_: time.sleep(600))
    with pytest.raises(OSError, match="can't be examined: no answer"):
        await surveys.before_pass(str(volume))
