"""What a node's report does to the list of backups, and what the next job is given."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import allocation
from tests.registry.core.volume_backups.saving_fleet import ADDRESS
from volstore.protocol.backup_jobs import REPORT
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import READ
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.lifecycle.rows import DONE, FAILED
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CheckBackups,
    CreateFromBackup,
    DeleteBackups,
    ReadBackups,
    RevertToBackup,
    SetUpBackups,
)
from volstore.registry.core.volume_backups.rows import full
from volstore.registry.core.volumes.rows import Capability
from volstore.registry.health.safety import has_recent_backup

KEY = "default", "v"


def the_repository(fleet):
    (row,) = fleet.state.volume_backups.repositories
    return full(row)


@pytest.mark.parametrize("doubt", ["", "timestamps", "revert", "failed delete"])
def test_a_backup_builds_only_on_a_parent_that_is_beyond_doubt(fleet, doubt):
    fleet.save("monday")
    fleet.answer(fleet.begun(BackUpVolume(*KEY)), may_be_parent=doubt != "timestamps")
    last = fleet.listed()[-1].id
    if doubt == "revert":
        fleet.finish(RevertToBackup(*KEY, "v"))
    elif doubt == "failed delete":
        fleet.fail(fleet.begun(DeleteBackups(*KEY, last)), "FAILED_PRECONDITION")
    fleet.answer(fleet.begun(BackUpVolume(*KEY)))
    assert (fleet.given[-1].parent, fleet.given[-1].may_create) == ("" if doubt else last, False)
    assert last in fleet.given[-1].known


def test_a_backup_that_has_met_damage_is_not_listed_and_the_earlier_ones_no_longer_count(fleet):
    fleet.save("monday")
    now = fleet.state.stamp
    assert has_recent_backup(fleet.state, fleet.volume("v"), now)
    assert fleet.answer(fleet.begun(BackUpVolume(*KEY)), damage="a pack is bad").state == "failed"
    assert fleet.saved_contents() == ["monday"]
    assert not has_recent_backup(fleet.state, fleet.volume("v"), now)


def test_a_report_that_can_not_be_read_fails_its_job(fleet):
    fleet.save("monday")
    assert fleet.answer(fleet.begun(CheckBackups(*KEY)), gone=7).state == "failed"


def test_only_a_repaired_backup_is_marked_and_it_stays_so(fleet):
    for content in "ab":
        fleet.save(content)
    repaired = (fleet.listed()[0].id,)
    fleet.answer(fleet.begun(CheckBackups(*KEY)), repaired=repaired)
    fleet.save("c")
    fleet.set_up()
    assert the_repository(fleet).repaired == repaired


def test_a_backup_that_turns_up_again_gets_the_place_of_its_time(fleet):
    for content in "abc":
        fleet.save(content)
    ids = [saved.id for saved in fleet.listed()]
    fleet.answer(fleet.begun(CheckBackups(*KEY)), gone=ids[1:2])
    fleet.finish(CheckBackups(*KEY))
    assert [saved.id for saved in the_repository(fleet).backups] == ids


def test_a_reading_of_the_target_does_not_drop_a_backup_that_was_made_meanwhile(fleet):
    fleet.save("monday")
    reading = fleet.call(fleet.operation(fleet.begun(SetUpBackups("default", address=ADDRESS))))
    fleet.answer(fleet.begun(BackUpVolume(*KEY)))
    fleet.done(reading)
    assert (len(fleet.listed()), fleet.problems()) == (2, [])


@pytest.mark.parametrize("job", ["backup", "delete"])
def test_a_reading_leaves_the_list_to_the_report_of_a_running_job(fleet, job):
    for content in "ab":
        fleet.save(content)
    command = BackUpVolume(*KEY) if job == "backup" else DeleteBackups(*KEY, fleet.listed()[0].id)
    report = fleet.call(fleet.operation(fleet.begun(command)))
    before = the_repository(fleet).backups
    assert fleet.answer(fleet.begun(SetUpBackups("default", address=ADDRESS))).state == "done"
    assert the_repository(fleet).backups == before
    fleet.done(report)
    assert (len(fleet.listed()), fleet.problems()) == (3 if job == "backup" else 1, [])


def test_a_repository_that_only_a_reading_has_seen_is_never_made_anew(fleet):
    """An empty repository in its place would hide that the target has lost the backups."""
    unreported = fleet.operation(fleet.begun(BackUpVolume(*KEY)))
    fleet.call(unreported)
    fleet.fail(unreported.id, "FAILED_PRECONDITION")
    assert fleet.given[-1].may_create
    fleet.answer(fleet.begun(SetUpBackups("default", address=ADDRESS)))
    fleet.answer(fleet.begun(BackUpVolume(*KEY)))
    assert not fleet.given[-1].may_create


def test_a_reading_shows_what_has_vanished_and_keeps_the_weekly_check(fleet):
    for content in "ab":
        fleet.save(content)
    due, (folder,) = the_repository(fleet).due, fleet.place.folders.values()
    folder.backups.popitem()
    fleet.finish(ReadBackups(*KEY))
    assert (fleet.saved_contents(), the_repository(fleet).due) == (["a"], due)


def test_a_reading_does_not_clear_the_damage_that_a_check_has_found(fleet):
    fleet.save("monday")
    catalogue.store(fleet.state, replace(the_repository(fleet), damage="it doesn't open", is_unreadable=True))
    fleet.answer(fleet.begun(CheckBackups(*KEY)), damage="a pack is bad")
    fleet.set_up()
    assert the_repository(fleet).damage == "a pack is bad"


def test_after_a_recovery_no_job_begins_until_the_target_was_read(fleet):
    fleet.save("monday")
    fleet.done(NoteRecovery())
    fleet.resume()
    for command in (BackUpVolume(*KEY), DeleteBackups(*KEY), CheckBackups(*KEY), CreateFromBackup("default", "w", "v")):
        assert "hasn't been read yet" in fleet.do(command).text


@pytest.mark.usefixtures("no_bin")
def test_a_backup_that_a_delete_may_have_harmed_is_not_restored(fleet):
    _, harmed = (fleet.save(content) for content in "ab")
    fleet.finish(DeleteVolume(*KEY))
    fleet.fail(fleet.begun(DeleteBackups(*KEY, fleet.listed()[-1].id)), "FAILED_PRECONDITION")
    assert "is being deleted" in fleet.do(CreateFromBackup(*KEY, harmed)).text
    fleet.create()
    fleet.finish(RevertToBackup(*KEY, "v"))
    assert fleet.read() == "a"


def test_a_short_beginning_of_an_id_deletes_nothing(fleet):
    fleet.save("monday")
    assert [fleet.do(DeleteBackups(*KEY, fleet.listed()[0].id[:length])).status for length in (7, 8)] == [404, 200]


@pytest.mark.parametrize("command", [BackUpVolume(*KEY), CheckBackups(*KEY), CreateFromBackup("default", "w", "v")])
def test_nothing_runs_beside_a_prune_in_its_repository(fleet, command):
    for content in "ab":
        fleet.save(content)
    prune, waiting = fleet.begun(DeleteBackups(*KEY, fleet.listed()[0].id)), fleet.begun(command)
    for create in [one for one in fleet.assigned() if not one.is_job]:
        fleet.done(fleet.call(create))
    assert [job.id for job in fleet.assigned()] == [prune]
    fleet.live()
    assert fleet.operation(waiting).state == "done"


def test_only_the_writers_node_backs_a_shared_volume_up(fleet):
    modes = (Capability("multi-node-single-writer", "file-system"),)
    fleet.finish(CreateVolumes((wanted("w", requested_capabilities=modes),)))
    assert fleet.take("w", node_id="n2").status == 200
    for id in ("n1", "n2"):
        fleet.done(PutAllocationsAnywhere((allocation(id, node_id=id),)))
        fleet.done(ClaimVolume("default", "w", id, READ))
    assert fleet.finish(BackUpVolume("default", "w")).executor == "n2"
    fleet.done(SetNodeStatus("n2", "down"))
    assert "there is none" in fleet.do(BackUpVolume("default", "w")).text


def test_a_repository_that_another_cluster_claims_is_given_up(fleet):
    fleet.save("monday")
    rival = {"cluster": "2" * 8, "since": 1, "plugin_id": "p", "external_id": "e", "born": 1}
    fleet.answer(fleet.begun(BackUpVolume(*KEY)), rival=rival)
    assert catalogue.repositories_of(fleet.state, fleet.volume("v")) == []


def test_the_repository_of_an_earlier_disk_with_the_same_external_id_is_not_the_volumes(fleet):
    own, row = fleet.save("monday"), the_repository(fleet)
    wrongly_dated = replace(row.backups[0], id="0" * 64, time=row.backups[0].time + 60)
    earlier = replace(row, folder="v-earlier", disk=(*row.disk[:2], 1), backups=(wrongly_dated,))
    catalogue.store(fleet.state, earlier)
    assert catalogue.volume_of(fleet.state, earlier) is None
    assert catalogue.named(fleet.state, *KEY).saved.name == own


def test_a_beginning_of_a_time_does_not_name_a_backup_in_full(fleet):
    name, (saved,) = fleet.save("monday"), fleet.listed()
    names = name, f"v/{saved.id[:8]}", name[:-2], f"v/{saved.id[:7]}"
    assert [catalogue.is_in_full(saved, one) for one in names] == [True, True, False, False]


@pytest.mark.parametrize(
    ("unknown", "is_read"),
    [("[" * 900 + "]" * 900, True), ('"\\"' + "[" * 2000 + '"', True), ("[" * 1100 + "]" * 1100, False)],
    ids=["deep", "text", "too deep"],
)
def test_a_logged_report_is_as_unreadable_as_it_was_on_python_3_11(fleet, unknown, is_read):
    fleet.save("monday")
    id = fleet.begun(BackUpVolume(*KEY))
    told = fleet.call(fleet.operation(id))
    report = f'{{"later": {unknown}, {told.result.context[REPORT][1:]}'
    fleet.done(replace(told, result=replace(told.result, context={REPORT: report})))
    assert fleet.operation(id).state == (DONE if is_read else FAILED), fleet.operation(id).error
