"""Which volumes are saved when, which backups are pruned, and what health says."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import allocation
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol import backup_jobs
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.classes.commands import PutGuardedClass, PutPausingClass
from volstore.registry.core.classes.rows import GuardedClass, PausingClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import RestoreVolume
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation, CreateVolumes, DeleteVolume
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.volume_backups import catalogue, schedules, settings
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CheckBackups,
    DeleteBackups,
    RunBackups,
    TuneBackups,
    YieldBackup,
)
from volstore.registry.core.volumes.rows import Capability, Volume
from volstore.registry.health.backups import problems

SECOND = 10**9
MINUTE, DAY = 60 * SECOND, 86400 * SECOND


@pytest.fixture
def often(fleet):
    """Its volumes are saved every minute, and their backups kept for five."""
    fleet.done(TuneBackups("default", MINUTE, 5 * MINUTE))
    return fleet


def of_class(fleet, id, name):
    fleet.finish(CreateVolumes((Volume(id),), classes={("default", id): name}))


def test_present_and_future_volumes_are_due_at_night(monkeypatch):
    monkeypatch.setattr(schedules, "PLANNED_AT_ONCE", 2)
    fleet = SavingFleet()
    for id in "abcde":
        fleet.create(id)
    fleet.set_up()
    fleet.create("future")
    fleet.create("raw", requested_capabilities=(Capability("single-node-writer", "block-device"),))
    plans = fleet.state.volume_backups.plans
    assert [plan.volume_id for plan in plans if plan.due] == [*"abcde", "future"]
    assert abs((fleet.clock + plans.next_due() - fleet.state.log_time) % DAY - 2 * 3600 * SECOND) < MINUTE
    assert "block device" in fleet.do(BackUpVolume("default", "raw")).text


def test_old_backups_are_pruned_and_a_volume_can_have_its_own_schedule(often):
    often.create("off")
    often.done(SetFacts("default", "off", {"backup_schedule": "off"}))
    often.write("data")
    often.live(1200)
    ages = [often.listed()[-1].listed_at - saved.listed_at for saved in often.listed()]
    assert 4 * MINUTE <= max(ages) <= 5 * MINUTE
    (folder,) = often.place.folders.values()
    assert list(folder.backups) == [saved.id for saved in often.listed()]
    assert (often.listed("off"), often.problems()) == ([], [])


def test_while_backups_fail_none_is_pruned_and_health_says_so(often):
    often.write("data")
    often.live(200)
    before, often.place.is_away = often.listed(), True
    while not often.problems():
        often.live(5)
    assert often.problems() == ["backup-fails"]
    often.live(1200)
    assert (often.listed(), often.problems()) == (before, ["backup-old"])
    often.done(TuneBackups("default", 2 * MINUTE))
    assert often.problems() == ["backup-old"]
    often.place.is_away = False
    often.save("data")
    assert (often.listed()[:2], len(often.listed()), often.problems()) == (before[-2:], 3, [])


@pytest.mark.parametrize("has_schedule", [True, False])
def test_a_failed_backup_that_a_user_asked_for_is_reported_and_not_repeated(fleet, has_schedule):
    fleet.done(TuneBackups("default", off=not has_schedule))
    fleet.done(CancelVolumeOperation(id := fleet.begun(BackUpVolume("default", "v"))))
    fleet.fail(id, "ABORTED")
    assert (fleet.operation(id).state, fleet.problems()) == ("cancelled", [])
    due, fleet.place.is_away = fleet.state.volume_backups.plans.next_due(), True
    assert fleet.finish(BackUpVolume("default", "v")).state == "failed"
    assert (fleet.problems(), fleet.state.volume_backups.plans.next_due()) == (["backup-fails"], due)
    fleet.place.is_away = False
    fleet.save("data")
    assert fleet.problems() == []


def test_without_a_schedule_a_failed_backup_is_reported_for_a_day(fleet, monkeypatch):
    fleet.done(TuneBackups("default", off=True))
    fleet.place.is_away = True
    fleet.finish(BackUpVolume("default", "v"))
    monkeypatch.setattr(settings, "DAY", 2 * MINUTE)
    for expected in (["backup-fails"], []):
        fleet.live(61)
        assert fleet.problems() == expected


def test_a_volume_whose_recent_backups_were_deleted_is_reported(often):
    often.done(TuneBackups("default", off=True))
    often.save("old")
    often.live(180)
    often.done(TuneBackups("default", MINUTE, 60 * MINUTE))
    for name, expected in ((often.save("new"), []), (often.save("newest"), ["backup-old"])):
        often.finish(DeleteBackups("default", *name.split("/")))
        assert often.problems() == expected
    often.live(120)
    assert often.problems() == []


def test_a_backup_grows_old_while_the_servers_are_off(fleet):
    fleet.save("data")
    assert [found[0] for found in problems.of_all(fleet.state, fleet.clock + DAY)] == []
    assert [found[0] for found in problems.of_all(fleet.state, fleet.clock + 3 * DAY)] == ["backup-old"]


def test_a_volume_on_a_dead_host_is_not_read_elsewhere(often):
    often.take(node_id="n2")
    assert often.finish(BackUpVolume("default", "v")).executor == "n2"
    often.done(SetNodeStatus("n2", "down"))
    often.live(300)
    assert (len(often.listed()), often.problems()) == (1, ["backup-old"])


def test_the_waiting_backups_of_a_dead_host_do_not_hold_up_other_hosts(monkeypatch):
    monkeypatch.setattr(schedules, "MOST_WAITING", 2)
    fleet = SavingFleet(local=True)
    fleet.set_up(every=60 * MINUTE)
    for id in "ab":
        fleet.finish(CreateVolumes((wanted(id),), node_id="n1"))
    for id in "ab":
        while fleet.state.volume_backups.plan_of("default", id).due > fleet.state.log_time:
            fleet.pass_(60)
    fleet.done(RunBackups())
    assert {job.volume_id for job in fleet.state.lifecycle.unfinished()} == {"a", "b"}
    fleet.done(SetNodeStatus("n1", "down"))
    fleet.done(fleet.call(fleet.operation(fleet.begun(CreateVolumes((wanted("z"),), node_id="n2")))))
    fleet.done(SetFacts("default", "z", {"backup_schedule": "every 1m, kept for 1h"}))
    for _ in range(3):
        fleet.pass_(60)
        fleet.done(RunBackups())
    fleet.work()
    assert (len(fleet.listed("z")), fleet.problems()) == (1, ["backup-fails"] * 2)


def test_empty_backups_prune_nothing_and_displace_nothing(often):
    often.save("precious")
    often.write("")
    often.live(900)
    assert often.problems() == ["backup-empty"]
    assert len(often.listed()) > 10
    often.save("fresh")
    assert (often.saved_contents()[0], often.problems()) == ("precious", [])
    assert len(often.listed()) < 10


@pytest.mark.parametrize("cure", ["30s", "never", "class"])
def test_inconsistent_backups_are_reported_until_there_is_a_cure(often, cure):
    often.done(PutGuardedClass(GuardedClass(name="db", plugin_id="p")))
    of_class(often, "db", "db")
    often.save("sound", "db")
    often.busy.add("db")
    often.write("torn", "db")
    often.live(900)
    assert (often.saved_contents("db")[0], often.problems()) == ("sound", ["backups-inconsistent"])
    if cure == "class":
        often.done(PutPausingClass(PausingClass(name="db", plugin_id="p", backup_pause="30s")))
    else:
        often.done(SetFacts("default", "db", {"backup_pause": cure}))
    often.save("next", "db")
    assert (often.listed("db")[-1].consistent, often.problems()) == (cure != "never", [])


@pytest.mark.parametrize(
    ("of_its_class", "own", "seconds"),
    [("", "", 10), ("5s", "", 5), ("never", "", 0), ("", "never", 0), ("never", "20s", 20)],
)
def test_a_backup_may_pause_for_ten_seconds_unless_somebody_has_decided_otherwise(fleet, of_its_class, own, seconds):
    fleet.done(PutPausingClass(PausingClass(name="db", plugin_id="p", backup_pause=of_its_class)))
    of_class(fleet, "db", "db")
    fleet.done(SetFacts("default", "db", {"backup_pause": own}))
    fleet.save("rows", "db")
    assert fleet.given[-1].pause_seconds == seconds


@pytest.mark.parametrize(
    ("pause", "states", "advised"), [("", "good torn", 0), ("never", "good torn", 1), ("", "torn torn", 1)]
)
def test_a_cure_names_an_inconsistent_backup_only_if_it_is_accepted_or_the_last_resort(fleet, pause, states, advised):
    fleet.done(SetFacts("default", "v", {"backup_pause": pause}))
    for content in states.split():
        fleet.busy.update(["v"] if content == "torn" else [])
        fleet.save(content)
        fleet.pass_(60)
    assert catalogue.last_with_files(fleet.state, fleet.volume("v")) == fleet.listed("v")[advised].name


@pytest.mark.parametrize("empty_backups", [0, 1])
def test_a_single_inconsistent_backup_is_reported_if_no_other_has_files(fleet, empty_backups):
    for _ in range(empty_backups):
        fleet.save("")
    fleet.busy.add("v")
    fleet.save("torn")
    assert fleet.problems() == ["backups-inconsistent"]


def test_health_advises_only_a_pause_that_has_not_been_tried(fleet, monkeypatch):
    def advice():
        return "".join(found[1] for found in problems.of_all(fleet.state, 0))

    reported = backup_jobs.reported

    def inconsistent(report):
        return reported(replace(report, made=report.made and replace(report.made, consistent=False)))

    monkeypatch.setattr(backup_jobs, "reported", inconsistent)
    fleet.save("torn")
    assert "too short, lengthen it with" in advice()
    for pause, next_step in (("20s", "too short, lengthen it with"), ("60s", "can't be longer")):
        fleet.done(SetFacts("default", "v", {"backup_pause": pause}))
        assert f"Try the new pause of {pause}" in advice()
        fleet.save(f"torn in {pause}")
        assert next_step in advice()


@pytest.mark.parametrize("values", [{"backup_pause": "61s"}, {"backup_pause": "0s"}, {"backup_schedule": "daily"}])
def test_bad_settings_are_refused(fleet, values):
    assert fleet.do(SetFacts("default", "v", values)).status == 400


@pytest.mark.usefixtures("no_bin")
def test_a_new_volume_of_the_same_name_neither_prunes_nor_hides_the_old_backups(often):
    for content in "abcd":
        often.save(content)
    often.finish(DeleteVolume("default", "v"))
    often.create()
    often.write("new")
    often.live(1200)
    assert often.saved_contents()[:5] == [*"abcd", "new"]
    assert (len(often.place.folders), often.problems()) == (2, [])


def test_a_repository_follows_its_volume_through_the_bin_to_another_name(fleet):
    fleet.done(PutGuardedClass(GuardedClass(name="binned", plugin_id="p", keep_deleted=DAY)))
    of_class(fleet, "..ü:*", "binned")
    fleet.save("first", "..ü:*")
    fleet.done(DeleteVolume("default", "..ü:*"))
    fleet.done(RestoreVolume("default", "..ü:*", new_id="plain"))
    fleet.save("second", "plain")
    (folder,) = fleet.place.folders
    assert folder.startswith("volume-")
    assert fleet.saved_contents("plain") == ["first", "second"]


def test_a_backup_leaves_the_list_before_it_is_deleted(fleet):
    name = fleet.save("data")
    id = fleet.begun(DeleteBackups("default", *name.split("/")))
    assert fleet.listed() == []
    fleet.fail(id, "FAILED_PRECONDITION")
    assert (fleet.listed(), fleet.problems()) == ([], ["backup-fails", "backup-old"])
    fleet.save("next")
    assert fleet.problems() == []
    (folder,) = fleet.place.folders.values()
    assert len(folder.backups) == 1


@pytest.mark.usefixtures("no_bin")
def test_a_failed_delete_of_a_deleted_volumes_backups_is_reported_and_repeated(fleet, monkeypatch):
    monkeypatch.setattr(catalogue, "WEEK", 10 * MINUTE)
    fleet.save("data")
    fleet.finish(DeleteVolume("default", "v"))
    fleet.fail(fleet.begun(DeleteBackups("default", "v")), "FAILED_PRECONDITION")
    assert fleet.problems() == ["backup-fails"]
    fleet.live(600)
    (folder,) = fleet.place.folders.values()
    assert (folder.backups, list(fleet.state.volume_backups.repositories), fleet.problems()) == ({}, [], [])


def test_backups_that_a_full_target_could_not_delete_are_listed_again(often):
    name, often.place.has_no_room_to_delete = often.save("data"), True
    first, second = (often.begun(DeleteBackups("default", *name.split("/"))) for _ in range(2))
    often.done(often.call(often.operation(first)))
    assert (often.operation(first).state, often.listed()) == ("failed", [])
    often.live()
    assert "it is full" in often.operation(second).error
    assert (often.saved_contents(), often.problems()) == (["data"], [])
    often.live(600)
    assert (often.listed()[0].name, len(often.listed()), often.problems()) == (name, often.place.made, ["backup-fails"])


def test_an_append_only_target_keeps_its_backups_listed(often):
    often.place.append_only = True
    often.write("data")
    often.live(600)
    (folder,) = often.place.folders.values()
    assert (len(often.listed()), often.problems()) == (len(folder.backups), [])
    assert "append-only" in often.finish(DeleteBackups("default", "v")).error
    del folder.backups[often.listed()[0].id]
    often.save("data")
    assert len(often.saved_contents()) == len(folder.backups)


def test_a_backup_whose_report_was_lost_is_listed_later(fleet):
    fleet.write("data")
    id = fleet.begun(BackUpVolume("default", "v"))
    fleet.call(fleet.operation(id))
    assert fleet.listed() == []
    fleet.live(200)
    assert fleet.saved_contents() == ["data", "data"]


@pytest.mark.parametrize("remedy", ["repair", "delete"])
def test_damage_stops_pruning_and_new_backups_go_to_a_new_repository(often, remedy):
    often.save("old")
    (folder,) = often.place.folders.values()
    folder.damage = "a pack is bad"
    assert "a pack is bad" in often.finish(CheckBackups("default", "v")).error
    often.write("new")
    often.live(900)
    assert (often.saved_contents()[:2], often.problems()) == (["old", "new"], ["backup-damaged"])
    assert len(folder.backups) == 1
    if remedy == "repair":
        folder.damage = ""
    often.finish(CheckBackups("default", "v") if remedy == "repair" else DeleteBackups("default", "v", "", True))
    assert ("old" in often.saved_contents(), often.problems()) == (remedy == "repair", [])


def test_a_repository_that_is_gone_is_never_made_again(fleet):
    fleet.save("data")
    fleet.place.folders.clear()
    assert fleet.finish(BackUpVolume("default", "v")).state == "failed"
    assert (fleet.place.folders, fleet.problems()) == ({}, ["backup-damaged", "backup-fails"])


def test_once_a_week_every_file_is_read_and_an_eighth_is_checked(fleet, monkeypatch):
    monkeypatch.setattr(catalogue, "WEEK", 10 * MINUTE)
    for _ in range(5):
        fleet.save("data")
        fleet.live(301)
    assert [given.force for given in fleet.given if isinstance(given, backup_jobs.Save)] == [True, False] * 2 + [True]
    assert [given.subset for given in fleet.given if isinstance(given, backup_jobs.Check)] == ["1/8", "2/8"]


def test_a_node_runs_one_restic_at_a_time(fleet):
    for id in "ab":
        fleet.create(id)
    for id in "vab":
        fleet.done(BackUpVolume("default", id))
    assert [job.executor for job in fleet.assigned()] == ["n1", "n2"]


def test_a_backup_gives_way_only_if_no_service_has_the_volume(often):
    often.pass_(60)
    often.done(RunBackups())
    (job,) = often.assigned()
    often.take()
    often.done(YieldBackup("default", "v"))
    assert often.assigned()
    often.done(PutAllocationsAnywhere((replace(allocation("a1", node_id="n1"), desired_status="stop"),)))
    often.done(YieldBackup("default", "v"))
    assert (often.operation(job.id).state, often.operation(job.id).failures) == ("queued", 0)
    often.done(YieldBackup("default", "v", for_good=True))
    assert often.operation(job.id).state == "cancelled"
