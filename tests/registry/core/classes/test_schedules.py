"""Scheduled snapshots and their pruning, in log time."""

import random
from itertools import pairwise

import pytest

from tests.problems import of_registry, of_volume, title_of
from tests.registry.core.classes.helpers import minutes, schedule, taken
from tests.registry.core.classes.storage import Storage, create
from tests.registry.core.machine import fingerprint, volume
from tests.registry.core.restores.helpers import backup_of, restore
from volstore.registry.api.events.summaries import change_words
from volstore.registry.api.volumes.histories import changes_of
from volstore.registry.core.lifecycle.commands import DeleteSnapshot, DeleteVolume, TakeSnapshots, WantedSnapshot
from volstore.registry.core.lifecycle.rows import CREATE_VOLUME, CUT_SNAPSHOT, REMOVE_SNAPSHOT
from volstore.registry.core.schedules.commands import AT_ONCE, RunSchedules, SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.schedules.running import NEWEST_KEPT
from volstore.registry.core.store.levels import LEVEL


def with_volume(level=LEVEL):
    made = Storage(level)
    made.put_class()
    made.create("db")
    made.began = made.state.log_time
    return made


@pytest.fixture
def storage():
    return with_volume()


def problems(storage):
    found = [one for one in of_registry(storage.state, 0) if one.kind == "schedule-fails"]
    assert found == [one for one in of_volume(storage.state, storage.volume("db"), 0) if one.kind == "schedule-fails"]
    return " ".join(one.text for one in found)


def test_snapshots_come_each_period_and_only_old_scheduled_ones_go(storage):
    storage.done(TakeSnapshots("default", (WantedSnapshot("db", "mine"),)))
    schedule(storage, minutes(10, 40))
    storage.run(75 * 60)
    assert taken(storage) == [30, 40, 50, 60, 70]
    assert storage.snapshots()[0].name == "mine"
    told = map(change_words, changes_of(storage.state, "default", "db"))
    assert [words for words in told if words.startswith("snapshot ")] == ["snapshot mine taken"]
    assert problems(storage) == ""


def test_a_pause_brings_one_snapshot_and_the_newest_three_stay(storage):
    schedule(storage, minutes(10, 30))
    storage.run(30 * 60)
    storage.pass_(100 * 60)
    storage.run(15 * 60)
    assert taken(storage) == [30, 130, 140]


def test_to_set_a_schedule_again_takes_no_snapshot(storage):
    for wanted in (minutes(10, 60), minutes(10, 60), minutes(10, 70), minutes(20, 60)):
        schedule(storage, wanted)
        storage.run(60)
    storage.run(20 * 60)
    schedule(storage, minutes(2, 60))
    storage.run(60)
    assert taken(storage) == [0, 20, 24]


@pytest.mark.parametrize("cause", ["the driver says no", "no healthy controllers"])
def test_a_failure_shows_prunes_nothing_and_is_tried_again_soon(storage, cause):
    schedule(storage, minutes(30, 30))
    storage.run(60 * 60)
    storage.faults[CUT_SNAPSHOT] = "INVALID_ARGUMENT"
    storage.controller(healthy="driver" in cause)
    storage.run(122 * 60)
    assert cause in problems(storage)
    assert taken(storage) == [0, 30, 60]
    storage.faults.clear()
    storage.controller(healthy=True)
    storage.run(5 * 60)
    assert (taken(storage), problems(storage)) == ([30, 60, 185], "")


@pytest.mark.parametrize(("level", "left"), [(10, [0, 30, 60, 90, 120]), (LEVEL, [60, 90, 120])])
def test_a_shorter_keep_frees_storage_that_is_too_full_for_a_snapshot(level, left):
    storage = with_volume(level)
    schedule(storage, minutes(30, 600))
    storage.run(120 * 60)
    storage.faults[CUT_SNAPSHOT] = "RESOURCE_EXHAUSTED"
    storage.run(60 * 60)
    assert taken(storage) == [0, 30, 60, 90, 120]
    schedule(storage, minutes(30, 30))
    storage.run(5 * 60)
    assert taken(storage) == left


def test_a_snapshot_that_hangs_is_late_and_no_other_piles_up(storage):
    storage.faults[CUT_SNAPSHOT] = None
    schedule(storage, minutes(2, 10))
    storage.run(2 * 60)
    assert problems(storage) == ""
    storage.run(10 * 60)
    assert "is late" in problems(storage)
    titles = map(title_of, of_registry(storage.state, 0))
    assert "volstore: the snapshot schedule of volume db doesn't work (1 new problem)" in titles
    assert [one.kind for one in storage.state.lifecycle.unfinished()] == ["snapshot", "clean-up"]


def test_a_snapshot_stays_while_a_volume_is_restored_from_it(storage):
    schedule(storage, minutes(1, 1))
    storage.run()
    storage.faults[CREATE_VOLUME] = "ABORTED"
    storage.done(create("copy", snapshot_id=storage.snapshots()[0].id))
    storage.run(6 * 60)
    assert (taken(storage), problems(storage)) == ([0, 4, 5, 6], "")
    storage.faults.clear()
    storage.run(2 * 60)
    assert taken(storage) == [6, 7, 8]


@pytest.mark.parametrize("code", ["FAILED_PRECONDITION", "UNAVAILABLE"])
def test_deletions_that_fail_show_and_stop_no_snapshot(storage, code):
    storage.faults[REMOVE_SNAPSHOT] = code
    schedule(storage, minutes(20, 20))
    storage.run(119 * 60)
    assert taken(storage) == [0, 20, 40, 60, 80, 100]
    assert "can't be deleted" in problems(storage)
    storage.faults.clear()
    storage.run(21 * 60)
    assert (taken(storage), problems(storage)) == ([100, 120, 140], "")


def test_a_class_gives_its_schedule_to_volumes_without_their_own(storage):
    for id in ("own", "off"):
        storage.create(id)
    schedule(storage, minutes(7, 60), "own")
    schedule(storage, OFF, "off")
    storage.put_class(schedule=minutes(10, 60))
    storage.create("new")
    storage.run(15 * 60)
    assert [taken(storage, id) for id in ("db", "own", "off", "new")] == [[0, 10], [0, 7, 14], [], [10]]
    schedule(storage, None, "off")
    storage.run()
    storage.put_class()
    storage.run(10 * 60)
    assert [taken(storage, id) for id in ("db", "own", "off")] == [[0, 10], [0, 7, 14, 21], [15]]


def test_the_snapshots_of_a_deleted_volume_outlast_the_schedule_of_its_successor(storage):
    schedule(storage, minutes(1, 1))
    storage.run()
    storage.done(DeleteVolume("default", "db", despite_snapshots=True))
    storage.run(60)
    assert not storage.state.schedules
    storage.create("db")
    schedule(storage, minutes(1, 1))
    storage.run(5 * 60)
    assert taken(storage) == [0, 4, 5, 6]


def test_a_clock_that_stands_gives_new_snapshots_all_the_same(storage):
    schedule(storage, minutes(1, 10))
    for _ in range(3):
        storage.do(RunSchedules(), time=1)
        storage.work()
        storage.pass_(60)
    assert taken(storage) == [0, 1, 2]


def test_a_schedule_goes_on_after_the_restore_of_a_backup_in_which_it_waited(storage):
    storage.faults[CUT_SNAPSHOT] = None
    schedule(storage, minutes(10, 60))
    storage.run()
    backup = backup_of(storage)
    storage.faults.clear()
    storage.work()
    assert restore(storage, backup).status == 200
    storage.run(10 * 60)
    assert (taken(storage), problems(storage)) == ([0, 10], "")


def test_a_plugin_that_takes_no_snapshots_gets_no_schedule(storage):
    storage.report("n2", node_plugins={"plain": fingerprint()})
    storage.register(volume("v", plugin_id="plain"))
    assert "does not support snapshots" in storage.do(SetSchedule("default", "v", minutes(1, 1))).text
    storage.controller(healthy=False)
    schedule(storage, minutes(1, 1))


def test_one_command_runs_only_so_many(storage):
    for number in range(AT_ONCE + 1):
        storage.create(f"v{number}")
    storage.put_class(schedule=minutes(10, 60))
    storage.done(RunSchedules())
    assert len(storage.state.lifecycle.unfinished()) == AT_ONCE


@pytest.mark.parametrize("seed", range(6))
def test_no_history_of_faults_pauses_and_restarts_prunes_what_must_stay(storage, seed):
    draw, wanted = random.Random(seed), minutes(4, 12)
    schedule(storage, wanted)
    for step in range(120):
        match draw.randrange(9):
            case 0:
                method = draw.choice((CUT_SNAPSHOT, REMOVE_SNAPSHOT))
                storage.faults[method] = draw.choice(("OK", "OK", "OK", "INTERNAL", "INVALID_ARGUMENT", None))
            case 1:
                storage.pass_(draw.choice((30, 600)))
            case 2:
                digest, storage.fsm = storage.state.digest(), storage.restored().fsm
                assert storage.state.digest() == digest
            case 3:
                storage.done(TakeSnapshots("default", (WantedSnapshot("db", f"mine-{step}"),)))
            case 4 if taken(storage):
                victim = draw.choice([one for one in storage.snapshots() if one.scheduled])
                storage.do(DeleteSnapshot("default", "p", victim.id))
            case _:
                storage.pass_(draw.choice((20, 60, 120)))
        good = [one for one in storage.snapshots() if one.scheduled]
        before = storage.state.index
        storage.done(RunSchedules())
        for one in storage.state.lifecycle.unfinished():
            if one.create_index > before and one.call == REMOVE_SNAPSHOT:
                pruned = storage.state.lifecycle.snapshot("p", one.snapshot_id)
                assert pruned in good[:-NEWEST_KEPT]
                assert pruned.taken_at < good[-1].taken_at - wanted.keep
        storage.work()
    assert any(one.scheduled for one in storage.calls)
    storage.faults.clear()
    storage.run(60 * 60)
    assert problems(storage) == ""
    assert [later - earlier for earlier, later in pairwise(taken(storage))] == [4, 4, 4]
