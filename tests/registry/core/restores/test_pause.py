"""After a restore or a recovery, nothing is destroyed until a person resumes."""

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import HOUR, Site
from tests.registry.core.machine import SECOND
from volstore.protocol.backup_jobs import PRUNE
from volstore.registry.api.lifecycle.operations import named_view
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import Schedule, VolumeClass
from volstore.registry.core.failover.commands import PauseFailover
from volstore.registry.core.kept.commands import EmptyBin, RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation, CreateVolumes, DeleteSnapshot, DeleteVolume
from volstore.registry.core.lifecycle.rows import DELETE, DELETE_SNAPSHOT, VolumeOperation
from volstore.registry.core.restores import at_stake, pause
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.schedules.commands import RunSchedules, SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.restores import paused
from volstore.registry.health.services.failover import of_failover

DB = "default", "db"
SHORT, LONG = Schedule(60 * SECOND, 60 * SECOND), Schedule(60 * SECOND, 12 * HOUR * SECOND)


@pytest.fixture
def site():
    return Site()


def run_schedules(site, minutes):
    for _ in range(minutes):
        site.pass_(60)
        while site.state.schedules.due(site.state.log_time, 1):
            site.ask(RunSchedules())


def names(site):
    return {row.name for row in site.state.lifecycle.snapshots}


def kinds_of_problems(site):
    return [problem.kind for problem in of_failover(site.state)]


def collected(site):
    """Return a backup whose schedule keeps few snapshots. Since then, 18 have collected, and the schedule is off."""
    site.made("rows")
    site.done(SetSchedule(*DB, SHORT))
    backup = site.backup()
    site.done(SetSchedule(*DB, LONG))
    run_schedules(site, 18)
    site.done(SetSchedule(*DB, OFF))
    return backup


def test_an_old_schedule_takes_snapshots_and_prunes_only_what_the_resume_has_named(site):
    backup = collected(site)
    before = names(site)
    site.back_to(backup)
    run_schedules(site, 3)
    site.done(PauseFailover(True))
    run_schedules(site, 1)
    assert before < (kept := names(site))
    assert (len(kept), kinds_of_problems(site)) == (22, ["deletes-paused"])
    named = {entry.name for entry in at_stake.listed(site.state)}
    site.resume()
    run_schedules(site, 1)
    assert (kept - names(site), len(names(site)), kinds_of_problems(site)) == (named, 3, [])


def test_the_bin_waits_and_a_person_may_still_empty_it(site):
    backup = site.backup()
    for id in ("db", "tmp"):
        site.made(id, id)
        site.done(DeleteVolume("default", id))
    site.back_to(backup)
    assert at_stake.listed(site.state) == []
    site.wait(2 * HOUR)
    assert site.state.kept.next_due() > site.state.log_time, "the leader would move log time without end"
    site.ask(EmptyBin("default", "tmp"))
    assert site.data_at_the_driver() == ["db"]
    assert [(entry.kind, entry.volume_id) for entry in at_stake.listed(site.state)] == [("disk", "db")]
    site.resume()
    site.wait(1)
    assert site.data_at_the_driver() == []


def test_a_clean_up_waits(site):
    id = site.begun(CreateVolumes((Volume("db"),), classes={DB: "fast"}))
    site.call(site.operation(id))
    site.back_to(site.backup())
    site.fail(id, "DEADLINE_EXCEEDED", unanswered=True)
    site.done(CancelVolumeOperation(id))
    site.wait(HOUR)
    (clean_up,) = site.state.lifecycle.unfinished()
    assert "failover resume" in named_view(site.state, clean_up).step
    assert (len(site.driver.disks), len(at_stake.listed(site.state))) == (1, 1)
    site.resume()
    assert not site.driver.disks


def test_no_held_clean_up_takes_the_directory_of_a_later_volume(site):
    site.done(PutClass(VolumeClass(name="fixed", plugin_id="p", default_size=10, parameters={"subDir": "shared"})))
    site.fail(site.begun(CreateVolumes((Volume("db"),), classes={DB: "fixed"})), "DEADLINE_EXCEEDED", unanswered=True)
    site.wait(60)
    site.back_to(site.backup())
    site.ask(DeleteVolume(*DB))
    site.made("rows", "later", "fixed")
    site.resume()
    site.wait(HOUR)
    assert (site.read("later"), len(site.state.lifecycle.leaked())) == ("rows", 1)


def test_a_torn_snapshot_is_taken_again_while_its_clean_up_waits(site):
    site.made("rows")
    site.back_to(site.backup())
    site.done(SetSchedule(*DB, LONG))
    site.done(RunSchedules())
    site.fail(site.assigned()[0].id, "UNAVAILABLE")
    site.wait(60)
    assert [row.ready for row in site.state.lifecycle.snapshots] == [True]


@pytest.mark.parametrize("what", ["volume", "snapshot"])
def test_a_delete_from_before_the_restore_is_cancelled(site, what):
    site.made("rows", class_name="plain")
    site.snapshot("monday")
    backup = site.backup()
    delete = DeleteVolume(*DB, despite_snapshots=True)
    id = site.begun(delete if what == "volume" else DeleteSnapshot("default", "p", *site.driver.snapshots))
    site.fail(id, "NOT_SENT")
    site.back_to(backup)
    site.resume()
    site.wait(HOUR)
    assert (site.operation(id), site.read(), names(site)) == (None, "rows", {"monday"})


def test_a_recovery_pauses_too(site):
    collected(site)
    site.done(SetSchedule(*DB, SHORT))
    site.done(NoteRecovery())
    site.done(ConfirmNodes())
    site.hosts_report()
    run_schedules(site, 2)
    assert len(names(site)) == 20
    assert paused.problem(site.state).startswith("the cluster was recovered")


def test_health_is_quiet_while_the_pause_holds_nothing_up(site):
    site.made("rows")
    site.back_to(site.backup())
    assert kinds_of_problems(site) == []


@pytest.mark.parametrize(("level", "is_brought_back", "left"), [(LEVEL, False, 0), (LEVEL, True, 4), (10, False, 4)])
def test_the_scheduled_snapshots_of_a_reverted_disk_expire(level, is_brought_back, left):
    site = Site(level=level)
    site.made("rows")
    site.snapshot("by hand")
    site.done(SetSchedule(*DB, Schedule(60 * SECOND, 300 * SECOND)))
    run_schedules(site, 4)
    former = names(site) - {"by hand"}
    site.ask(RevertVolume(*DB, "by hand"))
    if is_brought_back:
        site.done(RestoreVolume(*DB, new_id="db-old"))
    run_schedules(site, 2)
    assert former <= names(site)
    run_schedules(site, 8)
    assert (len(former & names(site)), "by hand" in names(site)) == (left, True)


@pytest.mark.parametrize("kind", [DELETE, DELETE_SNAPSHOT, PRUNE])
def test_each_kind_of_delete_waits_unless_it_began_after_the_restore(site, kind):
    pause.begin(site.state, pause.RESTORED)
    delete = VolumeOperation(kind=kind, call="", plugin_id="p", namespace="default", volume_id="db")
    held = [pause.holds(site.state, replace(delete, create_index=site.state.index + later)) for later in (-1, 0, 1)]
    assert held == [True, True, False]
