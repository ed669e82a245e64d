"""A call reaches the disk that is meant, and nobody takes or deletes what the driver names if it is somebody else's."""

import pytest

from tests.registry.core.lifecycle.fleet import SECRETS, Fleet, wanted
from tests.registry.core.lifecycle.helpers import DELETE, SNAPSHOT, refusal
from volstore.registry.core.lifecycle import guards
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    ExpandVolume,
    ForgetSnapshot,
    ReportCall,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.rows import CallResult
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Topology, TopologyRequest

ON_N2 = TopologyRequest((Topology({"host": "n2"}),))


def with_snapshot(*, local=False, **quirks):
    fleet = Fleet(local=local, **quirks)
    disk = fleet.create(requested_topologies=ON_N2 if local else None).external_id
    fleet.done(SNAPSHOT)
    fleet.work()
    (snapshot,) = fleet.state.lifecycle.snapshots
    return fleet, disk, snapshot


def answer(fleet, operation_id, **result):
    fleet.done(ReportCall(operation_id, fleet.operation(operation_id).attempt, "OK", result=CallResult(**result)))
    fleet.work()
    return fleet.operation(operation_id).state


def snapshot_of(id, name):
    return TakeSnapshots("default", (WantedSnapshot(id, name),))


def copy(**source):
    return CreateVolumes((wanted("copy", **source),))


@pytest.mark.usefixtures("no_bin")
def test_each_call_about_a_local_disk_goes_to_its_host_with_its_secrets():
    fleet, disk, snapshot = with_snapshot(local=True)
    for command in (
        ExpandVolume("default", "v", 20),
        snapshot_of("v", "t"),
        copy(snapshot_id=snapshot.id),
        CreateVolumes((wanted("clone", clone_id=disk),)),
        DeleteSnapshot("default", "p", snapshot.id),
        DELETE,
    ):
        call = fleet.operation(fleet.begun(command))
        assert (call.executor, call.home, call.place, call.secrets) == ("n2", "n2", ON_N2.required, SECRETS)
        fleet.work()


def test_a_create_that_may_have_made_a_local_disk_stays_on_that_host():
    fleet = Fleet(local=True)
    first = fleet.operation(fleet.begun(copy()))
    fleet.fail(first.id, "UNAVAILABLE", unanswered=True)
    again = fleet.operation(first.id)
    assert (again.doubt, again.home, again.place) == (True, first.executor, (first.executor_at,))


def test_a_create_finds_the_deregistered_disk_of_its_name_on_its_host():
    fleet, disk, _ = with_snapshot(local=True)
    fleet.done(DeregisterVolume("default", "v"))
    assert fleet.create().external_id == disk


@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize("kind", ["other namespace", "copy", "cancelled copy"])
def test_a_create_that_is_answered_with_the_disk_of_another_volume_neither_takes_nor_deletes_it(kind, is_kept):
    fleet, disk, snapshot = with_snapshot()
    fleet.done(PutNamespace("lab"))
    id = fleet.begun(copy(namespace="lab") if kind == "other namespace" else copy(snapshot_id=snapshot.id))
    if is_kept:
        fleet.done(DeregisterVolume("default", "v"))
    if kind == "cancelled copy":
        fleet.done(CancelVolumeOperation(id))
    assert (
        answer(fleet, id, id=disk) == {"other namespace": "done", "copy": "failed", "cancelled copy": "cancelled"}[kind]
    )
    assert disk in fleet.driver.disks
    assert not [row for row in fleet.state.oldest_volumes() if (row.id, row.external_id) == ("copy", disk)]


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_snapshot_that_is_answered_with_an_older_one_neither_counts_nor_deletes_it(is_cancelled):
    fleet, _, snapshot = with_snapshot()
    id = fleet.begun(snapshot_of("v", "t"))
    if is_cancelled:
        fleet.done(CancelVolumeOperation(id))
    assert (answer(fleet, id, id=snapshot.id, ready=True), list(fleet.driver.snapshots)) == ("failed", [snapshot.id])


def test_a_clean_up_spares_a_listed_snapshot():
    fleet, _, snapshot = with_snapshot()
    id = fleet.begun(snapshot_of("v", "t"))
    fleet.done(CancelVolumeOperation(id))
    fleet.fail(id, "UNAVAILABLE", unanswered=True)
    answer(fleet, fleet.operation(id).partner, id=snapshot.id)
    assert snapshot.id in fleet.driver.snapshots


def test_a_snapshot_that_vanished_before_it_was_ready_is_not_replaced_by_a_later_one():
    fleet, _, snapshot = with_snapshot(polls=1)
    id = fleet.begun(SNAPSHOT)
    fleet.pass_(2)
    assert (answer(fleet, id, id="later", ready=True), list(fleet.state.lifecycle.snapshots)) == ("failed", [snapshot])


def test_a_snapshot_does_not_pass_for_that_of_another_volume_or_while_it_is_deleted():
    fleet, _, snapshot = with_snapshot()
    fleet.create("w")
    assert fleet.done(SNAPSHOT).text.split() == []
    fleet.done(snapshot_of("v", "running"))
    for name in ("s", "running"):
        assert "it is of volume v" in refusal(fleet.do(snapshot_of("w", name)))
    fleet.done(DeleteSnapshot("default", "p", snapshot.id))
    for command in (SNAPSHOT, copy(snapshot_id=snapshot.id)):
        assert "is deleted by" in refusal(fleet.do(command))
    assert "pending" in refusal(fleet.do(ForgetSnapshot("default", "p", snapshot.id)))


def test_a_copy_keeps_its_source_and_begins_again_under_a_name_that_no_late_call_has():
    fleet, disk, _ = with_snapshot()
    first = fleet.operation(fleet.begun(copy(clone_id=disk)))
    assert "clones it" in refusal(fleet.do(DELETE))
    fleet.fail(first.id, "UNAVAILABLE", unanswered=True)
    assert fleet.operation(first.id).csi_name != first.csi_name


@pytest.mark.usefixtures("no_bin")
def test_a_new_disk_does_not_get_the_id_that_a_late_delete_names():
    fleet = Fleet(ids_are_names=True)
    fleet.done(RegisterVolumes((wanted(external_id="v"),)))
    fleet.fail(fleet.begun(DELETE), "UNAVAILABLE", unanswered=True)
    fleet.work(5)
    assert fleet.create().external_id != "v"


@pytest.mark.usefixtures("no_bin")
def test_a_recovery_ends_a_delete_and_bars_its_disk_because_its_call_may_be_on_its_way():
    fleet, disk, _ = with_snapshot()
    id = fleet.begun(DELETE)
    fleet.done(NoteRecovery())
    fleet.pass_(600)
    assert (fleet.operation(id).state, guards.barred(fleet.state, "p", disk).id) == ("failed", id)


def test_no_expansion_begins_beside_another_one_that_could_shrink_the_disk_afterwards():
    fleet, _, _ = with_snapshot(shrinks=True)
    id = fleet.begun(ExpandVolume("default", "v", 50))
    assert fleet.begun(ExpandVolume("default", "v", 50)) == id
    assert "is being expanded" in refusal(fleet.do(ExpandVolume("default", "v", 90)))
    fleet.fail(id, "UNAVAILABLE", unanswered=True)
    fleet.work(5)
    assert "had no answer" in refusal(fleet.do(ExpandVolume("default", "v", 90)))


def test_an_older_disk_of_unstated_size_is_not_taken_to_be_as_small_as_the_request():
    fleet = Fleet(states_no_capacity=True, shrinks=True)
    fleet.create()
    assert "nobody knows the capacity" in refusal(fleet.do(ExpandVolume("default", "v", 20)))
