"""A restore writes only into a new disk, and the volume appears only when it is whole."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol.backup_jobs import RESTORE, SAVE
from volstore.registry.api.lifecycle.operations import named_view
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import VolumeState
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass, Schedule
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.facts.values import facts_of
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.lifecycle.actions import expanding
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation, CreateVolumes, DeleteVolume
from volstore.registry.core.lifecycle.queue import operations
from volstore.registry.core.lifecycle.queue.jobs import ReportProgress
from volstore.registry.core.restores import pause
from volstore.registry.core.volume_backups import restoring
from volstore.registry.core.volume_backups.commands import (
    CreateFromBackup,
    CreateFromBackupOnHosts,
    DeleteBackups,
    MoveByCopy,
    RevertToBackup,
)
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

HOUR = 3600 * 10**9
CAREFUL = GuardedClass(
    name="careful", plugin_id="p", protected=True, keep_deleted=HOUR, schedule=Schedule(HOUR, HOUR), default_size=50
)


def ids(fleet):
    return [volume.id for volume in fleet.state.volumes_in("default")]


def until_it_writes(fleet, command):
    id = fleet.done(command).text.split()[-1]
    while fleet.operation(id).state != "assigned":
        fleet.done(fleet.call(fleet.assigned()[0]))
    return fleet.operation(id)


def test_a_volume_comes_back_in_any_class_with_its_pause(fleet):
    fleet.done(PutGuardedClass(CAREFUL))
    fleet.done(SetFacts("default", "v", {"backup_pause": "5s"}))
    first = fleet.save("monday")
    fleet.save("tuesday")
    assert fleet.finish(CreateFromBackup("default", "new", "v")).state == "done"
    assert fleet.finish(CreateFromBackup("default", "old", first, "careful")).state == "done"
    assert (ids(fleet), fleet.read("new"), fleet.read("old")) == (["new", "old", "v"], "tuesday", "monday")
    old = fleet.volume("old")
    assert facts_of(fleet.state, old) == {"backup_pause": "5s", "class": "careful", "subdirectory": "data"}
    assert fleet.state.lifecycle.disk_of(old).volume_id == "old"
    assert fleet.state.schedules.of("default", "old").class_name == "careful"
    assert fleet.state.volume_backups.plan_of("default", "old").due


def test_the_name_is_reserved_but_absent_until_the_files_are_there(fleet):
    name = fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    assert fleet.state.volume("default", "w") is None
    assert fleet.begun(CreateFromBackup("default", "w", name)) == job.id
    assert fleet.begun(CreateVolumes((wanted("w"),), if_missing=True)) == job.id
    assert fleet.do(RegisterVolumes((wanted("w", external_id="x"),))).status == 409
    assert "restores that backup" in fleet.do(DeleteBackups("default", "v")).text
    fleet.done(ReportProgress(job.id, 1, 512, 2048))
    assert "restoring, 25% of 2" in named_view(fleet.state, fleet.operation(job.id)).step


def test_a_create_does_not_replace_a_restore_that_is_about_to_try_again(fleet):
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    fleet.fail(job.id, "INTERNAL")
    assert job.id in fleet.do(CreateVolumes((wanted("w"),))).text
    fleet.live(60)
    assert (fleet.operation(job.id).state, fleet.read("w")) == ("done", "data")


def test_the_volume_appears_only_once_its_node_has_unmounted_it(fleet):
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    assert fleet.take(job.parameters["mount"], node_id=job.executor).status == 200
    fleet.done(fleet.call(job))
    assert fleet.state.volume("default", "w") is None
    fleet.done(ReportAttachments(job.executor, "boot", fleet.state.index))
    assert (ids(fleet), fleet.read("w")) == (["v", "w"], "data")


@pytest.mark.parametrize("end", ["fails", "cancelled", "damaged", "gone"])
def test_a_restore_that_does_not_succeed_leaves_nothing(fleet, end):
    fleet.done(PutGuardedClass(CAREFUL))
    fleet.save("data")
    disks, (folder,) = set(fleet.driver.disks), fleet.place.folders.values()
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v", "careful"))
    if end == "cancelled":
        fleet.done(CancelVolumeOperation(job.id))
    fleet.place.is_away, folder.damage = end == "fails", "a pack is bad" * (end == "damaged")
    if end == "gone":
        folder.backups.clear()
    fleet.live()
    assert fleet.operation(job.id).state == ("cancelled" if end == "cancelled" else "failed")
    assert (ids(fleet), set(fleet.driver.disks)) == (["v"], disks)
    assert not fleet.state.volume_backups.scratch
    assert not fleet.state.kept
    problems = {"damaged": ["backup-damaged"], "gone": ["backup-old", "backup-vanished"]}.get(end, [])
    assert (len(fleet.listed()), fleet.problems()) == (end != "gone", problems)


def test_a_revert_swaps_the_disk_and_keeps_the_repository(fleet):
    name, former = fleet.save("monday"), fleet.volume("v").external_id
    fleet.write("broken")
    job = until_it_writes(fleet, RevertToBackup("default", "v", name))
    assert "being reverted" in fleet.take().text
    assert fleet.do(DeleteVolume("default", "v")).status == 409
    fleet.live()
    assert (fleet.operation(job.id).state, ids(fleet), fleet.read()) == ("done", ["v"], "monday")
    assert [(row.why, row.volume.external_id) for row in fleet.state.kept] == [("reverted", former)]
    fleet.save("tuesday")
    assert (len(fleet.place.folders), fleet.saved_contents()) == (1, ["monday", "tuesday"])


def test_a_revert_is_refused_for_a_used_or_protected_volume(fleet):
    fleet.save("monday")
    fleet.done(SetFacts("default", "v", {"protected": "true"}))
    assert "is protected" in fleet.do(RevertToBackup("default", "v", "v")).text
    fleet.done(SetFacts("default", "v", {"protected": ""}))
    fleet.take()
    assert "volume in use" in fleet.do(RevertToBackup("default", "v", "v")).text


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (CreateFromBackup("default", "w", "nobody"), "there is no backup"),
        (CreateFromBackup("default", "w", "v/"), "there is no backup"),
        (CreateFromBackup("default", "w", "v/2027"), "matches 2 backups"),
        (CreateFromBackupOnHosts("default", "w", "v", hosts="n1,n2"), "wouldn't be replicated"),
        (CreateFromBackup("default", "v", "v"), "already exists"),
        (CreateFromBackup("default", "a/b", "v"), "has the character"),
        (CreateFromBackup("default", "w", "v", "none"), "class not found"),
        (CreateFromBackup("default", "w", "v", node_id="n9"), "no node's ID"),
        (RevertToBackup("default", "w", "v"), "volume not found"),
        (MoveByCopy("default", "v", "n2"), "can reach volume v already"),
    ],
)
def test_a_wrong_name_changes_nothing(fleet, command, text):
    fleet.save("monday")
    fleet.save("tuesday")
    before = [table.sum for table in fleet.state._tables()]
    assert text in fleet.do(command).text
    assert [table.sum for table in fleet.state._tables()] == before


@pytest.fixture
def local():
    made = SavingFleet(local=True)
    made.create()
    made.set_up()
    made.write("data")
    return made


def test_a_local_volume_moves_by_a_backup_that_reads_every_file(local):
    local.save("data")
    assert local.finish(MoveByCopy("default", "v", "n2")).state == "done"
    assert (ids(local), local.read(), local.volume("v").topologies[0].segments) == (["v"], "data", {"host": "n2"})
    assert local.given[-2].force
    nodes = {job.kind: job.executor for job in local.state.lifecycle.about("default", "v")}
    assert (nodes[SAVE], nodes[RESTORE]) == ("n1", "n2")
    assert local.finish(RevertToBackup("default", "v", "v")).executor == "n2"


def test_a_service_that_starts_during_a_move_keeps_its_disk(local):
    disk, id = local.volume("v").external_id, local.done(MoveByCopy("default", "v", "n2")).text.split()[-1]
    assert local.take().status == 200
    local.live(60)
    assert "used during the move" in local.operation(id).error
    assert (ids(local), local.volume("v").external_id, local.drivers["n2"].disks) == (["v"], disk, {})


def test_a_move_to_a_node_of_an_earlier_release_is_refused():
    fleet = SavingFleet(local=True)
    fleet.set_up()
    fleet.finish(CreateVolumes((wanted("v"),), node_id="n1"))
    fleet.up("n2", attributes=())
    assert "runs volstore 0.4.0 or later" in fleet.do(MoveByCopy("default", "v", "n2")).text
    assert not fleet.state.lifecycle.unfinished()


MOVE = MoveByCopy("default", "v", "n2")


@pytest.mark.parametrize("trouble", ["files changed", "away", "protected"])
def test_a_move_in_trouble_leaves_the_volume_on_its_disk(local, trouble):
    local.save("an earlier backup, which is consistent")
    disk, id = local.volume("v").external_id, local.done(MOVE).text.split()[-1]
    local.place.is_away = trouble == "away"
    if trouble == "files changed":
        local.busy.add("v")
    elif trouble == "protected":
        local.done(SetFacts("default", "v", {"protected": "true"}))
    local.live(60)
    assert trouble in local.operation(id).error
    assert (ids(local), local.volume("v").external_id, local.drivers["n2"].disks) == (["v"], disk, {})


def test_a_move_admits_no_writer_after_its_backup_and_accepts_no_part_of_the_files(local):
    disk, job = local.volume("v").external_id, until_it_writes(local, MOVE)
    assert "being reverted" in local.take().text
    assert local.answer(job.id, unrestored="/rows", damage="a pack is bad").state == "failed"
    assert not local.given[-1].may_be_partial
    local.live()
    assert (ids(local), local.volume("v").external_id) == (["v"], disk)


def test_a_volume_in_use_is_not_moved(local):
    local.take()
    assert "volume in use" in local.do(MOVE).text


def test_a_volume_that_a_host_turns_out_to_have_during_its_revert_keeps_its_disk(fleet):
    fleet.save("monday")
    fleet.write("tuesday")
    job = until_it_writes(fleet, RevertToBackup("default", "v", "v"))
    staged = VolumeState("p", fleet.volume("v").external_id, staged=True)
    fleet.done(ReportAttachments("n2", "boot", fleet.state.index, volumes=(staged,)))
    fleet.live()
    assert (fleet.operation(job.id).state, ids(fleet), fleet.read()) == ("failed", ["v"], "tuesday")


@pytest.mark.parametrize(("kind", "id"), [(CreateFromBackup, "w"), (RevertToBackup, "v")])
def test_a_restore_joins_only_a_living_restore_of_the_same_backup(fleet, kind, id):
    first, second = (kind("default", id, fleet.save(content)) for content in "ab")
    job = until_it_writes(fleet, first)
    assert (fleet.begun(first), fleet.do(second).status) == (job.id, 409)
    fleet.done(CancelVolumeOperation(job.id))
    assert fleet.do(first).status == 409


def test_the_files_are_not_whole_until_their_node_has_unstaged_the_disk(fleet):
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    fleet.take(job.parameters["mount"], node_id=job.executor)
    fleet.answer(job.id)
    staged = VolumeState("p", job.external_id, staged=True)
    fleet.done(ReportAttachments(job.executor, "boot", fleet.state.index, volumes=(staged,)))
    assert not fleet.volume(job.parameters["mount"]).in_use
    assert "w" not in ids(fleet)


@pytest.mark.parametrize("doubt", [{"may_be_older": True}, {"csi_name": "of another disk"}, {"create_index": -1}])
def test_a_failed_restore_deletes_only_a_disk_that_is_certainly_its_own(fleet, doubt):
    """The index -1 stands for a time before the registry has lost a part of its log."""
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    disks, (row,) = set(fleet.driver.disks), fleet.state.volume_backups.scratch
    fleet.state.volume_backups.scratch.put(replace(row, **doubt))
    fleet.fail(job.id, "FAILED_PRECONDITION")
    fleet.live()
    assert (ids(fleet), set(fleet.driver.disks)) == (["v", row.volume_id], disks)
    assert not fleet.state.volume_backups.scratch


@pytest.mark.parametrize("replaced", ["volume", "temporary volume"])
def test_a_revert_ends_if_either_disk_is_no_longer_the_one_that_it_began_with(fleet, replaced):
    fleet.save("monday")
    fleet.write("tuesday")
    job = until_it_writes(fleet, RevertToBackup("default", "v", "v"))
    if replaced == "volume":
        operations.store(fleet.state, replace(job, parameters=job.parameters | {"replaces": "another disk"}))
    else:
        (row,) = fleet.state.volume_backups.scratch
        fleet.state.volume_backups.scratch.put(replace(row, csi_name="of another disk"))
    assert (fleet.answer(job.id).state, fleet.read()) == ("failed", "tuesday")


def test_a_class_that_chooses_the_place_of_its_disks_gets_no_restore(fleet):
    fleet.save("data")
    fleet.done(PutGuardedClass(GuardedClass(name="fixed", plugin_id="p", parameters={"subDir": "db"})))
    assert "only into a new disk" in fleet.do(CreateFromBackup("default", "w", "v", "fixed")).text


def test_a_volume_that_has_outgrown_the_new_disk_of_its_move_stays(local):
    disk, job = local.volume("v").external_id, until_it_writes(local, MOVE)
    expanding.take_capacity(local.state, "p", disk, local.volume(job.parameters["mount"]).capacity + 1)
    local.live()
    assert "expanded during the move" in local.operation(job.id).error
    assert (ids(local), local.volume("v").external_id) == (["v"], disk)


def test_a_failed_restore_spares_another_kept_disk_with_the_name_of_its_temporary_volume(fleet):
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    (row,) = fleet.state.volume_backups.scratch
    fleet.fail(job.id, "FAILED_PRECONDITION")
    fleet.live()
    other = fleet.create(row.volume_id).external_id
    fleet.done(DeregisterVolume(*row.key))
    fleet.state.volume_backups.scratch.put(row)
    restoring.follow(fleet.state)
    fleet.live()
    assert other in fleet.driver.disks
    assert not fleet.state.volume_backups.scratch


def test_a_temporary_volume_is_not_deleted_while_deletes_are_paused(fleet):
    fleet.save("data")
    job = until_it_writes(fleet, CreateFromBackup("default", "w", "v"))
    pause.begin(fleet.state, pause.RESTORED)
    fleet.fail(job.id, "FAILED_PRECONDITION")
    fleet.live()
    assert job.external_id in fleet.driver.disks
    fleet.done(ResumeAfterRestore())
    fleet.live(360)
    assert job.external_id not in fleet.driver.disks
