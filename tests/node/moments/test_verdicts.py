"""Whether a reading is of one moment, for each result of its surveys. test_passes.py has real files and writers."""

import contextlib
from types import SimpleNamespace

import pytest

from volstore.node.moments import passes
from volstore.node.moments.passes import PAUSED, UNCHANGED, read_live
from volstore.node.moments.surveys import After, Before
from volstore.node.moments.writers import Writers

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
