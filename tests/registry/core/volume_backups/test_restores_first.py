"""A restore waits for no backup, and brings what it can."""

import pytest

from tests.registry.core.lifecycle.fleet import NODES, wanted
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol.backup_jobs import Report, Save, reported
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume, ReportCall
from volstore.registry.core.lifecycle.rows import CallResult
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CheckBackups,
    CreateFromBackup,
    MoveByCopy,
    RevertToBackup,
)


def with_its_disk(fleet, command):
    id = fleet.begun(command)
    fleet.done(fleet.call(next(one for one in fleet.assigned() if not one.is_job)))
    return fleet.operation(id)


@pytest.mark.parametrize("other", [BackUpVolume("default", "w"), CheckBackups("default", "v")])
@pytest.mark.parametrize("level", [11, LEVEL])
def test_other_jobs_give_way_and_are_repeated(other, level):
    fleet = SavingFleet(level=level)
    for id in NODES[1:]:
        fleet.up(id, attributes=())
    for id in "vwx":
        fleet.create(id)
    fleet.set_up()
    fleet.save("monday")
    running, waiting = fleet.begun(other), fleet.begun(BackUpVolume("default", "x"))
    restore = with_its_disk(fleet, CreateFromBackup("default", "new", "v"))
    assert [job.id for job in fleet.assigned()] == [restore.id if level == LEVEL else running]
    fleet.live(60)
    assert {fleet.operation(id).state for id in (running, waiting, restore.id)} == {"done"}


@pytest.mark.usefixtures("no_bin")
def test_a_revert_that_lacks_a_file_changes_nothing_and_leaves_the_rest(fleet):
    fleet.save("monday")
    fleet.write("tuesday")
    job = with_its_disk(fleet, RevertToBackup("default", "v", "v"))
    fleet.call(job)
    report, rest = Report(unrestored="'/a' is damaged", damage="a bad pack"), job.parameters["mount"]
    fleet.done(ReportCall(job.id, job.attempt, "OK", result=CallResult(context=reported(report))))
    fleet.live(600)
    ended = fleet.operation(job.id)
    assert (ended.state, "'/a'" in ended.error, f" {rest} /mnt/restored`" in ended.error) == ("failed", True, True)
    assert (fleet.read(), fleet.read(rest), fleet.problems()) == ("tuesday", "monday", ["backup-damaged"])
    assert fleet.finish(DeleteVolume("default", rest)).state == "done"


def test_a_sparse_file_does_not_inflate_the_volume(fleet):
    fleet.done(PutGuardedClass(GuardedClass(name="small", plugin_id="p", default_size=50)))
    fleet.finish(
        CreateVolumes((wanted("s", secrets={}, requested_capabilities=()),), classes={("default", "s"): "small"})
    )
    fleet.save("hole" * 1000, "s")
    fleet.finish(CreateFromBackup("default", "new", "s"))
    assert fleet.volume("new").capacity == fleet.volume("s").capacity < 4000


def test_a_move_copies_the_excluded_paths_too():
    fleet = SavingFleet(local=True)
    home = fleet.create().topologies[0].segments["host"]
    fleet.set_up()
    fleet.done(SetFacts("default", "v", {"backup_exclude": "/cache/, *.tmp"}))
    fleet.save("monday")
    assert fleet.finish(MoveByCopy("default", "v", min(set(NODES) - {home}))).state == "done"
    assert [given.exclude for given in fleet.given if isinstance(given, Save)] == [("/cache", "*.tmp"), ()]
