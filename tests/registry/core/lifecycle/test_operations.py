"""Operations on volumes, one rule at a time. The simulation mixes them."""

import pytest
from msgspec.structs import replace

from tests.problems import of_registry, title_of
from tests.registry.core.lifecycle.fleet import Fleet, wanted
from tests.registry.core.lifecycle.helpers import CREATE, DELETE, SNAPSHOT, problems, refusal
from tests.registry.core.machine import fsm_at
from volstore.registry.api.lifecycle.work import assigned
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.lifecycle.actions import expanding
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
    RegisterAndExpand,
    RenewLease,
    ReportCall,
    ReportExpansion,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.queue import operations, outcomes
from volstore.registry.core.lifecycle.rows import Root
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Topology, TopologyRequest, Volume


@pytest.fixture
def fleet():
    return Fleet()


# Creating.


def test_a_repeated_create_joins_and_another_is_refused(fleet):
    id = fleet.begun(CREATE)
    other = CreateVolumes((wanted(requested_capacity_min=20),))
    assert fleet.begun(CREATE) == fleet.begun(replace(other, if_missing=True)) == id
    assert id in refusal(fleet.do(other))
    assert id in refusal(fleet.do(RegisterVolumes((wanted(external_id="x"),))))
    fleet.work()
    assert fleet.done(replace(other, if_missing=True)).text == ""
    assert (fleet.driver.names(), fleet.volume("v").capacity) == (["v"], 10)


def test_a_corrected_create_replaces_one_that_only_meets_errors(fleet):
    first = fleet.begun(CreateVolumes((wanted(parameters={"pool": "typo"}),)))
    fleet.fail(first, "INTERNAL")
    assert fleet.create(parameters={"pool": "fast"}).parameters == {"pool": "fast"}
    assert (fleet.operation(first).state, len(fleet.driver.disks)) == ("cancelled", 1)


def test_equal_names_never_share_a_disk(fleet):
    fleet.done(PutNamespace("other"))
    first = fleet.create()
    assert "already exists" in refusal(fleet.do(CreateVolumes((wanted("w", name="v"),))))
    assert "already exists" in refusal(fleet.do(CreateVolumes((wanted("x", name="n"), wanted("y", name="n")))))
    fleet.done(DeregisterVolume("default", "v"))
    assert fleet.create(namespace="other").external_id != first.external_id
    assert fleet.create().external_id == first.external_id


def test_a_disk_that_was_only_registered_is_never_taken_or_deleted(fleet):
    disk = fleet.driver._new(fleet.driver.disks, "v", 10)
    fleet.done(RegisterVolumes((wanted("old", external_id=disk.id),)))
    id = fleet.begun(CREATE)
    fleet.work()
    assert "another volume's disk" in fleet.operation(id).error
    fleet.fail(fleet.begun(CREATE), "DEADLINE_EXCEEDED", unanswered=True)
    fleet.done(DELETE)
    fleet.work(3000)
    assert (list(fleet.driver.disks), problems(fleet)) == ([disk.id], ["storage-leaked"])
    (leak,) = of_registry(fleet.state, fleet.clock)
    assert "may have left storage of volume v behind" in title_of(leak)


def test_errors_of_the_driver_never_cost_an_older_disk_of_the_same_name(fleet):
    disk = fleet.driver._new(fleet.driver.disks, "v", 10)
    id = fleet.begun(CREATE)
    for _ in range(outcomes.MOST_REFUSALS):
        fleet.fail(id, "UNAVAILABLE")
        fleet.pass_(60)
    fleet.work(3000)
    assert (list(fleet.driver.disks), problems(fleet)) == ([disk.id], ["storage-leaked"])
    fleet.done(CancelVolumeOperation(id))
    assert fleet.create().external_id == disk.id


@pytest.mark.usefixtures("no_bin")
def test_a_create_that_lands_after_the_delete_is_removed():
    fleet = Fleet(ids_are_names=True)
    late = fleet.operation(fleet.begun(CREATE))
    fleet.fail(late.id, "DEADLINE_EXCEEDED", unanswered=True)
    fleet.work(5)
    fleet.done(DELETE)
    fleet.work(500)
    assert fleet.driver.names() == []
    assert "is over" in refusal(fleet.do(fleet.call(late)))
    again = fleet.create()
    fleet.work(600)
    assert again.external_id != "v"
    assert (list(fleet.driver.disks), fleet.state.lifecycle.unfinished()) == ([again.external_id], [])


def test_a_copy_is_begun_again_after_a_crash_but_not_while_the_driver_is_at_it(fleet):
    source = fleet.create()
    id = fleet.begun(CreateVolumes((wanted("c", clone_id=source.external_id),)))
    first = fleet.operation(id)
    for _ in range(12):
        fleet.fail(id, "ABORTED")
        fleet.pass_(15)
    assert fleet.operation(id).csi_name == first.csi_name
    torn = fleet.call(first).result.id
    fleet.fail(id, "UNAVAILABLE")
    assert "clones it" in refusal(fleet.do(DELETE))
    fleet.work()
    assert sorted(fleet.driver.disks) == [source.external_id, fleet.volume("c").external_id]
    assert torn not in fleet.driver.disks


def test_what_cannot_be_removed_is_shown_until_it_is_dismissed(fleet):
    fleet.done(PutClass(VolumeClass(name="fast", plugin_id="p")))
    fleet.fail(fleet.begun(CreateVolumes((Volume("v"),), classes={("default", "v"): "fast"})), "INTERNAL")
    fleet.done(DELETE)
    (clean_up,) = fleet.assigned()
    fleet.fail(clean_up.id, "PERMISSION_DENIED")
    fleet.pass_(2 * 3600)
    assert problems(fleet) == ["storage-leaked"]
    assert [one.id for one in fleet.state.lifecycle.operations] == [clean_up.id]
    fleet.done(CancelVolumeOperation(clean_up.id))
    assert problems(fleet) == []


def test_a_disk_outside_the_required_topology_is_removed():
    fleet = Fleet(local=True)
    there = TopologyRequest((Topology({"host": "n2"}),))
    assert fleet.create(requested_topologies=there).external_id in fleet.drivers["n2"].disks
    id = fleet.begun(CreateVolumes((wanted("w", requested_topologies=TopologyRequest((Topology({"host": "n3"}),))),)))
    fleet.work()
    assert "outside its required topology" in fleet.operation(id).error
    assert fleet.drivers["n1"].disks == {}


# Leases and executors.


def test_a_renewed_lease_lasts_and_a_silent_node_loses_its_attempt(fleet):
    id = fleet.begun(CREATE)
    for _ in range(100):
        fleet.pass_(45)
        fleet.done(RenewLease(id, 1))
    fleet.pass_(150)
    assert "superseded" in refusal(fleet.do(RenewLease(id, 1)))
    fleet.pass_(1)
    fleet.done(SetNodeStatus("n1", "down"))
    fleet.pass_(2)
    assert (fleet.operation(id).attempt, fleet.operation(id).executor) == (3, "n2")


@pytest.mark.usefixtures("no_bin")
def test_a_disk_on_one_host_waits_for_that_host():
    fleet = Fleet(local=True)
    fleet.create()
    fleet.done(SetNodeStatus("n1", "down"))
    fleet.done(DELETE)
    assert fleet.assigned() == []
    fleet.up("n1")
    fleet.work()
    assert (fleet.driver.disks, fleet.state.volume("default", "v")) == ({}, None)


def test_a_plugin_gets_so_many_calls_at_once_and_a_disk_one(fleet):
    fleet.create()
    fleet.done(SNAPSHOT)
    fleet.done(ExpandVolume("default", "v", 20))
    fleet.done(CreateVolumes(tuple(wanted(f"v{number}") for number in range(5))))
    assert [one.kind for one in fleet.assigned()] == ["snapshot", "create", "create", "create"]
    assert fleet.take().status == 200


def test_only_so_many_ended_operations_are_kept(fleet, monkeypatch):
    monkeypatch.setattr(operations, "MOST_ENDED", 2)
    for id in "abcd":
        fleet.create(id)
    assert [one.volume_id for one in fleet.state.lifecycle.operations] == ["c", "d"]


# Deleting.


def test_a_delete_is_refused_while_anything_needs_the_disk(fleet):
    disk = fleet.create().external_id
    fleet.done(RegisterVolumes((wanted("twin", external_id=disk),)))
    assert "volume twin names the same disk" in refusal(fleet.do(DELETE))
    fleet.done(DeregisterVolume("default", "twin"))
    fleet.done(SNAPSHOT)
    assert "(snapshot) isn't finished" in refusal(fleet.do(DELETE))
    fleet.work()
    fleet.done(ReportAttachments("n2", "boot", fleet.state.index, (), (UnexpectedMount("/x", "p", disk),)))
    assert "node n2 has a mount of it" in refusal(fleet.do(DELETE))


@pytest.mark.usefixtures("no_bin")
def test_a_delete_waits_for_the_clean_up_of_a_snapshot(fleet):
    fleet.create()
    taking = fleet.begun(SNAPSHOT)
    fleet.call(fleet.operation(taking))
    fleet.fail(taking, "INTERNAL")
    fleet.done(CancelVolumeOperation(taking))
    id = fleet.begun(DELETE)
    fleet.fail(fleet.operation(taking).partner, "UNAVAILABLE")
    assert not fleet.assigned()
    fleet.work(60)
    assert (fleet.operation(id).state, fleet.driver.disks, fleet.driver.snapshots) == ("done", {}, {})


@pytest.mark.usefixtures("no_bin")
def test_a_cancelled_attempt_has_no_time_to_begin_its_call(fleet):
    fleet.create()
    id = fleet.begun(DELETE)
    node_id = fleet.operation(id).executor
    assert assigned(fleet.state, node_id)[0].lease_ns > 0
    fleet.done(CancelVolumeOperation(id))
    assert assigned(fleet.state, node_id)[0].lease_ns == 0


@pytest.mark.usefixtures("no_bin")
def test_nothing_uses_a_disk_that_is_or_may_still_be_deleted(fleet):
    disk = fleet.create().external_id
    id = fleet.begun(DELETE)
    for command in (
        SNAPSHOT,
        ExpandVolume("default", "v", 20),
        DeregisterVolume("default", "v"),
        RegisterVolumes((wanted("twin", external_id=disk),)),
        CreateVolumes((wanted("c", clone_id=disk),)),
    ):
        assert id in refusal(fleet.do(command))
    assert "being deleted" in refusal(fleet.take())
    fleet.fail(id, "DEADLINE_EXCEEDED", unanswered=True)
    fleet.done(CancelVolumeOperation(id))
    assert "may still delete" in refusal(fleet.take())
    fleet.pass_(660)
    assert fleet.take().status == 200


@pytest.mark.usefixtures("no_bin")
def test_a_disk_that_the_driver_does_not_know_is_deleted(fleet):
    fleet.create()
    id = fleet.begun(DELETE)
    fleet.fail(id, "NOT_FOUND")
    assert (fleet.state.volume("default", "v"), fleet.begun(DELETE)) == (None, id)
    assert "volume not found" in refusal(fleet.do(DeleteVolume("default", "w", despite_snapshots=True)))


@pytest.mark.parametrize("recovered", [False, True])
@pytest.mark.usefixtures("no_bin")
def test_an_old_state_never_repeats_its_delete(fleet, recovered):
    disk = fleet.create().external_id
    id = fleet.begun(DELETE)
    backup = fleet.backup()
    fleet.fail(id, "FAILED_PRECONDITION")
    fleet.pass_(2 * 3600)
    if recovered:
        fleet.fsm.restore([backup])
        fleet.done(NoteRecovery())
        fleet.done(ConfirmNodes())
    else:
        fleet.fsm = fsm_at()
        fleet.measured().restore(backup, foreign=True)
    assert fleet.operation(id).state == "failed"
    assert "hasn't said yet what it has" in refusal(fleet.do(DELETE))
    fleet.work(3000)
    assert disk in fleet.driver.disks


# Expanding.


def test_a_failed_expansion_changes_nothing_and_a_file_system_grows_at_the_next_mount(fleet):
    fleet.create()
    fleet.fail(fleet.begun(RegisterAndExpand((wanted(requested_capacity_min=99),))), "OUT_OF_RANGE")
    assert (fleet.volume("v").capacity, fleet.volume("v").requested_capacity_min) == (10, 10)
    fleet.done(CreateVolumes((wanted(requested_capacity_min=20),)))
    fleet.work()
    volume = fleet.volume("v")
    assert (volume.capacity, volume.requested_capacity_min) == (20, 20)
    fleet.take()
    (row,) = fleet.state.attachments.rows
    fleet.done(ReportExpansion("n1", "p", volume.external_id, 20, "resize2fs failed"))
    assert (expanding.owed_by(fleet.state.lifecycle.disk_of(volume), row), problems(fleet)) == (20, ["operation-fails"])
    fleet.done(ReportExpansion("n1", "p", volume.external_id, 20))
    assert (expanding.owed_by(fleet.state.lifecycle.disk_of(volume), row), problems(fleet)) == (0, [])


def test_a_node_is_not_asked_if_the_controller_says_so(fleet):
    volume = fleet.create()
    report = fleet.call(fleet.operation(fleet.begun(ExpandVolume("default", "v", 20))))
    fleet.done(replace(report, result=replace(report.result, needs_node=False)))
    assert fleet.state.lifecycle.disk_of(volume).expand_to == 0


def test_an_offline_expansion_and_a_claim_exclude_each_other(fleet):
    fleet.up("n1", attributes={"csi.p.expansion": "offline"})
    fleet.create()
    fleet.done(ExpandVolume("default", "v", 20))
    assert "expanded offline" in refusal(fleet.take())
    fleet.work()
    assert fleet.take().status == 200
    assert "cannot be expanded online" in refusal(fleet.do(ExpandVolume("default", "v", 30)))


# Snapshots.


def test_a_snapshot_is_asked_for_until_it_is_ready_and_kept_while_it_is_restored():
    fleet = Fleet(polls=3)
    fleet.create()
    fleet.done(SNAPSHOT)
    fleet.work()
    (row,) = fleet.state.lifecycle.snapshots
    restore = CreateVolumes((wanted("r", snapshot_id=row.id),))
    assert "isn't ready" in refusal(fleet.do(restore))
    fleet.work(60)
    fleet.done(restore)
    assert "because it is in use" in refusal(fleet.do(DeleteSnapshot("default", "p", row.id)))


def test_a_snapshot_outlives_its_volume_with_its_secrets_and_its_namespace(fleet):
    fleet.done(PutNamespace("other"))
    fleet.create(namespace="other")
    fleet.done(TakeSnapshots("other", (WantedSnapshot("v", "s", secrets={"once": "only"}),)))
    fleet.work()
    fleet.done(DeleteVolume("other", "v", despite_snapshots=True))
    fleet.work()
    assert "1 snapshots" in refusal(fleet.do(DeleteNamespace("other")))
    (row,) = fleet.state.lifecycle.snapshots
    fleet.done(DeleteSnapshot("default", "p", row.id))
    fleet.work()
    assert fleet.driver.calls[-1] == ("DeleteSnapshot", {"snapshot_id": row.id, "secrets": {"key": "hush"}})
    fleet.done(DeleteNamespace("other"))


def test_copies_keep_the_subdirectory_and_only_an_agent_that_knows_it_mounts_them(fleet):
    source = fleet.create()
    lifecycle = fleet.state.lifecycle
    lifecycle.put_disk(replace(lifecycle.disk_of(source), root=Root("data", "70")))
    fleet.done(SNAPSHOT)
    fleet.work()
    (row,) = lifecycle.snapshots
    for copy in (fleet.create("c", clone_id=source.external_id), fleet.create("r", snapshot_id=row.id)):
        assert lifecycle.disk_of(copy).root == Root("data")
    assert "upgrade the agent of node n1" in refusal(fleet.take("c"))
    fleet.up("n1", attributes={"volstore.roots": "true"})
    assert fleet.take("c").status == 200


def test_an_answer_without_an_id_is_an_error(fleet):
    id = fleet.begun(CREATE)
    fleet.done(ReportCall(id, 1, "OK"))
    assert (fleet.operation(id).state, fleet.operation(id).code) == ("queued", "INTERNAL")


@pytest.mark.parametrize(("level", "leaks"), [(10, 0), (LEVEL, 1)])
@pytest.mark.usefixtures("no_bin")
def test_a_clean_up_takes_no_disk_of_another_host_for_its_own(level, leaks):
    fleet = Fleet(local=True, ids_are_names=True, level=level)
    id = fleet.begun(CreateVolumes((wanted(),), node_id="n1"))
    fleet.fail(id, "DEADLINE_EXCEEDED", unanswered=True)
    fleet.pass_(60)
    fleet.done(fleet.call(fleet.operation(id)))
    delete = fleet.begun(DELETE)
    fleet.done(fleet.call(fleet.operation(delete)))
    there = fleet.drivers["n2"]
    there._new(there.disks, "v", 10, data="rows")
    fleet.done(RegisterVolumes((wanted(external_id="v", topologies=(Topology(there.topology),)),)))
    fleet.work(3000)
    assert (fleet.drivers["n1"].names(), there.disks["v"].data) == (["v"], "rows")
    assert len(fleet.state.lifecycle.leaked()) == leaks
