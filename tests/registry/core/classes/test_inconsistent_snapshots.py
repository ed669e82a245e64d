"""A snapshot that its plugin has marked stays marked, and never costs a schedule its last sound snapshots."""

import random

import pytest
from msgspec.structs import replace

from tests.problems import of_registry, of_volume
from tests.registry.core.classes.helpers import minutes, schedule, taken
from tests.registry.core.classes.storage import Storage
from volstore.protocol.plugin_properties import INCONSISTENT
from volstore.registry.core.lifecycle.commands import ReportCall, TakeSnapshots, WantedSnapshot
from volstore.registry.core.lifecycle.rows import is_inconsistent
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.store import levels
from volstore.registry.health.volumes.ways_back import ways_back


class Busy(Storage):
    """While `is_busy` is set, the plugin marks each snapshot."""

    def __init__(self, level=levels.LEVEL):
        self.is_busy = False
        super().__init__(level)
        self.put_class()
        self.create("db")
        self.began = self.state.log_time

    def done(self, command):
        if isinstance(command, ReportCall) and self.is_busy:
            command = replace(command, result=replace(command.result, context={INCONSISTENT: "true"}))
        return super().done(command)

    def warnings(self):
        found = [one for one in of_registry(self.state, 0) if one.kind == "snapshots-inconsistent"]
        assert set(found) <= set(of_volume(self.state, self.volume("db"), 0))
        return len(found)


def test_marked_snapshots_expire_and_the_last_sound_ones_stay_until_there_are_newer():
    storage = Busy()
    schedule(storage, minutes(10, 30))
    storage.run(45 * 60)
    storage.is_busy = True
    storage.run(20 * 60)
    assert storage.warnings() == 0
    storage.run(100 * 60)
    assert (taken(storage), storage.warnings()) == ([20, 30, 40, 130, 140, 150, 160], 1)
    storage.is_busy = False
    storage.run(10 * 60)
    assert (taken(storage), storage.warnings()) == ([30, 40, 140, 150, 160, 170], 0)


def test_a_schedule_that_is_off_is_no_warning():
    storage = Busy()
    storage.is_busy = True
    schedule(storage, minutes(10, 30))
    storage.run(25 * 60)
    assert storage.warnings() == 1
    schedule(storage, OFF)
    assert storage.warnings() == 0


@pytest.mark.parametrize("seed", range(5))
def test_in_any_order_the_three_newest_sound_snapshots_stay_and_the_number_is_bounded(seed):
    storage, chance, sound = Busy(), random.Random(seed), set()
    schedule(storage, minutes(1, 3))
    for _ in range(60):
        storage.is_busy = chance.random() < 0.85
        storage.run(60)
        present = {row.create_index for row in storage.snapshots() if not is_inconsistent(row)}
        sound |= present
        assert set(sorted(sound)[-3:]) <= present
        assert len(storage.snapshots()) <= 7


@pytest.mark.parametrize("level", [levels.INCONSISTENT_SNAPSHOTS - 1, levels.LEVEL])
def test_the_mark_is_stored_once_all_servers_know_it(level):
    storage = Busy(level)
    storage.is_busy = True
    storage.done(TakeSnapshots("default", (WantedSnapshot("db", "s"),)))
    storage.work()
    marks = [level == levels.LEVEL]
    assert [is_inconsistent(row) for row in storage.snapshots()] == marks
    assert [is_inconsistent(row) for row in storage.restored().state.lifecycle.snapshots] == marks


def test_the_three_newest_snapshots_stay_even_if_all_are_marked():
    storage = Busy()
    storage.is_busy = True
    schedule(storage, minutes(1, 1))
    storage.run(5 * 60)
    assert len(storage.snapshots()) == 3


@pytest.mark.parametrize(("is_first_marked", "advised"), [(False, 0), (True, 1)])
def test_the_way_back_is_a_marked_snapshot_only_if_there_is_no_other(is_first_marked, advised):
    storage = Busy()
    for name, storage.is_busy in (("first", is_first_marked), ("second", True)):
        storage.done(TakeSnapshots("default", (WantedSnapshot("db", name),)))
        storage.work()
    (way,) = ways_back(storage.state, "default", "db")
    assert way.command.endswith(storage.snapshots()[advised].id)
    assert ("is inconsistent" in way.place) == is_first_marked
