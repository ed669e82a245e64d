"""Whether a reading is of one moment, for each result of its surveys. test_passes.py has real files and writers."""

import contextlib
import errno
import stat
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from volstore.hosts.node.moments import passes, snapshots
from volstore.hosts.node.moments.passes import PAUSED, UNCHANGED, read_live
from volstore.hosts.node.moments.surveys import After, Before, _after, _before
from volstore.hosts.node.moments.writers import Writers
from volstore.hosts.node.reconcile.paths import VolumeKey

STILL, CHANGED, UNMARKED = After(False, "", True), After(True, "db", True), After(True, "db", False)


class Volume:
    def __init__(self, surveys, *, trusts_timestamps=True, cgroups=("service",)):
        self.surveys, self.trusts_timestamps, self.cgroups = list(surveys), trusts_timestamps, set(cgroups)
        self.deeds = []

    async def before_pass(self, directory, exclude):
        self.deeds.append("(")
        return Before(None, None, self.trusts_timestamps)

    async def after_pass(self, directory, before, exclude):
        self.deeds.append(")")
        return self.surveys.pop(0)

    async def sync(self, directory):
        self.deeds.append("sync")

    async def read(self, wanted):
        self.deeds.append("all" if wanted.force else "changes")
        return (wanted.earlier or 0) + 1

    async def writers(self):
        return Writers(self.cgroups)

    @contextlib.asynccontextmanager
    async def of(self, writers, seconds):
        self.deeds.append("pause")
        yield SimpleNamespace(seconds=1, trouble="")
        self.deeds.append("resume")


@pytest.mark.parametrize(
    ("surveys", "pause", "more", "how", "deeds"),
    [
        ([STILL], 5, {}, UNCHANGED, "( changes )"),
        ([STILL], 5, {"trusts_timestamps": False}, UNCHANGED, "( all )"),
        ([CHANGED], 0, {}, "", "( changes )"),
        ([UNMARKED], 0, {}, "", "( changes )"),
        ([CHANGED, STILL], 5, {}, PAUSED, "( changes ) sync pause ( changes ) resume"),
        ([UNMARKED, STILL], 5, {}, PAUSED, "( changes ) sync pause ( all ) resume"),
        ([CHANGED, UNMARKED], 5, {}, "", "( changes ) sync pause ( changes ) resume"),
        ([UNMARKED, STILL], 5, {"cgroups": ()}, UNCHANGED, "( changes ) sync ( all )"),
        ([CHANGED, CHANGED], 5, {"cgroups": ()}, "", "( changes ) sync ( changes )"),
    ],
)
async def test_only_a_pass_during_which_nothing_changed_is_of_one_moment(monkeypatch, surveys, pause, more, how, deeds):
    volume = Volume(surveys, **more)
    monkeypatch.setattr(passes, "surveys", volume)
    reading = await read_live("/volume", volume.read, pause, volume, volume.writers)
    assert (reading.how, bool(reading.why_not), " ".join(volume.deeds)) == (how, not how, deeds)
    assert (reading.result, reading.may_be_parent) == (len(surveys), surveys[-1].is_marked)


@pytest.mark.parametrize(("error", "is_marked"), [(0, True), (errno.ENOENT, True), (errno.EROFS, False)])
def test_each_changed_file_is_marked_for_the_next_pass(monkeypatch, error, is_marked):
    def walk(states, visit):
        for inode, (name, state) in enumerate(zip("abc", states, strict=True)):
            visit((None, name, SimpleNamespace(st_ino=inode, st_mode=stat.S_IFREG)), state)
        return True

    def mark(name, directory, found):
        deeds.append(name)
        if error and name == "b":
            raise OSError(error, "no")

    monkeypatch.setattr("volstore.linux.filesystem.files.renew_change_time", mark)
    deeds = []
    watch = SimpleNamespace(
        survey=lambda visit: walk((1, 2, 3), visit),
        has_changed=lambda survey, visit: walk((1, 3, 4), visit),
        arm=lambda survey: deeds.append("arm"),
        await_tick=lambda survey: deeds.append("tick"),
        trusts_timestamps=True,
    )
    assert _after(_before(watch), watch) == After(True, "b", is_marked)
    assert deeds == ["arm", "tick", "b", "c"]


@pytest.mark.parametrize(("before", "after"), [("mount", "mount"), ("", ""), ("mount", ""), ("mount", "another")])
async def test_a_snapshot_counts_only_if_it_was_mounted_from_the_start_of_the_pass_to_its_end(
    monkeypatch, before, after
):
    table, call = Mock(at=Mock(side_effect=[before, after])), AsyncMock()
    monkeypatch.setattr(snapshots, "mountinfo", Mock(read=lambda: table))
    monkeypatch.setattr(snapshots, "_call", call)
    reading = snapshots.Snapshots({"p": Mock(id="p", why_not="")}, "/base").read(
        VolumeKey("p", "disk"), AsyncMock(side_effect=str)
    )
    if after == "mount":
        point = await reading
        assert call.call_args.args[1:] == ("MountBackupSnapshot", {"volume_id": "disk", "target_path": point})
    else:
        with pytest.raises(snapshots.NoSnapshot):
            await reading
