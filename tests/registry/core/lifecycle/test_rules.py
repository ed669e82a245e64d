"""What keeps data safe from drivers' quirks and users' slips, one case at a time. The simulation mixes them."""

import re

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import Fleet, wanted
from tests.registry.core.lifecycle.helpers import BY_NAME, CREATE, DELETE, SNAPSHOT, finish, of_class, problems, refusal
from tests.registry.core.machine import SECOND
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass, Schedule
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.commands import quota_refusal
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import DeleteKept
from volstore.registry.core.lifecycle.actions.clean_ups import MOST_LEAKED_SNAPSHOTS
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    ExpandVolume,
    ForgetSnapshot,
    RegisterAndExpand,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.schedules.commands import RunSchedules, SetSchedule
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Topology


def put_class(fleet, **fields):
    fleet.done(PutGuardedClass(GuardedClass(name="fast", plugin_id="p", **fields)))


def last_request(fleet, method):
    return dict(fleet.driver.calls)[method]


def snapshots(fleet):
    return list(fleet.state.lifecycle.snapshots)


# A name is not an identity.


def test_drivers_get_short_generated_names_with_a_prefix_for_each_kind():
    fleet = Fleet()
    put_class(fleet)
    finish(fleet, of_class("v" * 100))
    finish(fleet, TakeSnapshots("default", (WantedSnapshot("v" * 100, "Build#12/ä" + "x" * 200),)))
    assert re.fullmatch("vol-v{22}-[0-9a-f]{12}", last_request(fleet, "CreateVolume")["name"])
    assert re.fullmatch("snap-build-12-x{13}-[0-9a-f]{12}", last_request(fleet, "CreateSnapshot")["name"])


def test_juicefs_gets_names_that_it_deletes():
    fleet = Fleet()
    fleet.state.put_plugin(replace(fleet.plugin("p"), provider="csi.juicefs.com"))
    put_class(fleet)
    assert re.fullmatch(r"pvc-\w{8}(-\w{4}){3}-\w{12}", fleet.operation(fleet.begun(of_class())).csi_name)


@pytest.mark.parametrize(("name", "is_kept"), [("db[0]", True), ("n" * 129, False), ("a#b", False), ("../a", False)])
def test_a_file_keeps_its_plain_name_if_drivers_can_take_it(name, is_kept):
    fleet = Fleet()
    fleet.create(name=name)
    assert (fleet.driver.names() == [name]) == is_kept


@pytest.mark.parametrize("level", [9, LEVEL])
@pytest.mark.usefixtures("no_bin")
def test_a_volume_that_is_made_again_inherits_no_snapshot(level):
    fleet = Fleet(ids_are_names=True, level=level)
    fleet.create()
    finish(fleet, SNAPSHOT)
    fleet.done(AdoptLevel(LEVEL))
    assert lives.snapshots_of(fleet.state, fleet.volume("v")) == snapshots(fleet)
    finish(fleet, DELETE)
    assert lives.snapshots_of(fleet.state, fleet.create()) == []
    assert "an earlier disk of this volume" in refusal(fleet.do(SNAPSHOT))


def test_no_second_disk_with_a_known_id_is_made_on_another_host():
    fleet = Fleet(local=True, ids_are_names=True)
    far = fleet.drivers["n2"]
    old = far._new(far.disks, "v", 10)
    fleet.done(RegisterVolumes((wanted("old", external_id=old.id, topologies=(Topology(far.topology),)),)))
    fleet.done(DeregisterVolume("default", "old"))
    assert (fleet.create().topologies[0].segments, fleet.driver.disks) == (far.topology, {})


def test_a_kept_disk_is_not_deleted_while_a_create_takes_it_back():
    fleet = Fleet()
    fleet.create()
    fleet.done(DeregisterVolume("default", "v"))
    assert fleet.begun(CREATE) in refusal(fleet.do(DeleteKept("default", "v")))


def test_the_id_of_a_disk_is_not_deleted_as_a_snapshot():
    fleet = Fleet()
    assert "is the ID of a disk" in refusal(fleet.do(DeleteSnapshot("default", "p", fleet.create().external_id)))


def test_a_snapshot_is_forgotten_without_its_plugin():
    fleet = Fleet()
    fleet.create()
    id = finish(fleet, SNAPSHOT).snapshot_id
    for node_id in ("n1", "n2"):
        fleet.done(DeleteNode(node_id))
    assert "volume snapshot forget" in refusal(fleet.do(DeleteSnapshot("default", "p", id)))
    fleet.done(ForgetSnapshot("default", "p", id))
    assert (snapshots(fleet), list(fleet.driver.snapshots)) == ([], [id])


# An undo removes only what it made.


@pytest.mark.parametrize("local", [False, True])
def test_a_cancelled_create_leaves_an_older_disk_to_the_next_create(local):
    fleet = Fleet(local=local)
    driver = fleet.drivers["n2"]
    old = driver._new(driver.disks, "v", 10)
    id = fleet.begun(replace(CREATE, node_id="n2"))
    fleet.done(CancelVolumeOperation(id))
    fleet.work(3000)
    assert (fleet.operation(id).state, problems(fleet)) == ("leaked", ["storage-leaked"])
    assert (fleet.create().external_id, problems(fleet)) == (old.id, [])


def test_placeholders_are_filled_and_their_directory_is_never_cleaned_up():
    fleet = Fleet()
    put_class(fleet, parameters={"subDir": BY_NAME})
    finish(fleet, of_class("a"))
    id = fleet.begun(of_class("b"))
    fleet.done(CancelVolumeOperation(id))
    fleet.work(3000)
    assert [disk.directory for disk in fleet.driver.disks.values()] == ["default/a", "default/b"]
    assert "the parameter subDir chose its place" in fleet.operation(id).error
    assert "can't name one" in refusal(fleet.do(of_class("a:b")))


@pytest.mark.parametrize(
    ("first", "second", "words"),
    [
        ("shared", "shared", "into the directory of volume a"),
        ("shared", "/shared/inner/", "into the directory of volume a"),
        ("shared/inner", "shared", "into the directory of volume a"),
        ("a", "${pvc.annotations.team}", "volstore fills only"),
    ],
)
def test_no_two_volumes_get_one_directory(first, second, words):
    fleet = Fleet()
    fleet.create("a", parameters={"subDir": first})
    assert words in refusal(fleet.do(CreateVolumes((wanted("b", parameters={"subDir": second}),))))
    pair = tuple(wanted(id, parameters={"subDir": "new"}) for id in "cd")
    assert "two volumes into the directory" in refusal(fleet.do(CreateVolumes(pair)))


def test_a_plain_name_on_a_share_is_never_the_parent_of_other_disks():
    fleet, share = Fleet(), {"server": "nas", "share": "/"}
    fleet.create("a", parameters=share | {"subDir": "team/a"})
    fleet.create("team", parameters=share)
    fleet.create("plain", parameters=share)
    assert [name.partition("-")[0] for name in fleet.driver.names()] == ["a", "plain", "vol"]
    below = wanted("b", parameters=share | {"subDir": "plain/b"})
    assert "directory of volume plain" in refusal(fleet.do(CreateVolumes((below,))))


def test_a_copys_clean_up_first_repeats_the_call_as_it_was():
    fleet = Fleet()
    id = fleet.begun(CreateVolumes((wanted("c", clone_id=fleet.create().external_id),)))
    fleet.call(fleet.operation(id))
    fleet.done(CancelVolumeOperation(id))
    fleet.fail(id, "UNAVAILABLE")
    fleet.work()
    copy, look, removal = fleet.driver.calls[1:]
    assert (look, removal[0], fleet.driver.names()) == (copy, "DeleteVolume", ["v"])


# A copy is whole or absent.


def test_a_snapshot_is_taken_again_under_a_new_name_after_an_uncertain_attempt():
    fleet = Fleet()
    fleet.create()
    id = fleet.begun(SNAPSHOT)
    half = fleet.call(fleet.operation(id)).result.id
    fleet.fail(id, "INTERNAL")
    fleet.work()
    assert list(fleet.driver.snapshots) == [row.id for row in snapshots(fleet)] != [half]


@pytest.mark.usefixtures("no_bin")
def test_a_schedule_whose_snapshots_fail_shows_that_prunes_nothing_and_lets_the_delete_pass():
    fleet = Fleet()
    fleet.create()
    fleet.done(SetSchedule("default", "v", Schedule(10 * SECOND, 10 * SECOND)))
    for _ in range(3):
        fleet.done(RunSchedules())
        fleet.work()
        fleet.pass_(10)
    good = snapshots(fleet)
    for _ in range(30):
        fleet.done(RunSchedules())
        for operation in fleet.assigned():
            fleet.fail(operation.id, "INTERNAL")
        fleet.pass_(10)
    assert (snapshots(fleet), len(good), "schedule-fails" in problems(fleet)) == (good, 3, True)
    delete = fleet.begun(DELETE)
    for _ in range(30):
        for operation in fleet.assigned():
            fleet.done(fleet.call(operation)) if operation.id == delete else fleet.fail(operation.id, "INTERNAL")
        fleet.pass_(10)
    assert fleet.operation(delete).state == "done"


def test_a_schedule_that_fails_for_ever_lists_only_its_latest_leaks():
    fleet = Fleet()
    fleet.create()
    fleet.done(SetFacts("default", "v", {"snapshot_parameters": "bucket=b"}))  # no clean-up deletes in such a place
    fleet.done(SetSchedule("default", "v", Schedule(10 * SECOND, 10 * SECOND)))
    for _ in range(30):
        fleet.done(RunSchedules())
        (latest,) = fleet.assigned()
        fleet.fail(latest.id, "INTERNAL")
        fleet.pass_(10)
    assert len(fleet.state.lifecycle.leaked()) == MOST_LEAKED_SNAPSHOTS
    assert "more such snapshots" in fleet.operation(latest.id).error


def test_schedules_leave_calls_to_those_who_wait():
    fleet = Fleet()
    for id in "abcdef":
        fleet.create(id)
        fleet.done(SetSchedule("default", id, Schedule(10 * SECOND, 10 * SECOND)))
    fleet.done(RunSchedules())
    assert len(fleet.assigned()) == 2
    assert fleet.operation(fleet.begun(CREATE)).state == "assigned"


def test_a_class_and_a_volume_give_their_snapshots_parameters():
    fleet = Fleet()
    put_class(fleet, snapshot_parameters={"detached": "true", "tier": "cold"})
    finish(fleet, of_class())
    finish(fleet, TakeSnapshots("default", (WantedSnapshot("v", "s", parameters={"tier": "hot"}),)))
    assert last_request(fleet, "CreateSnapshot")["parameters"] == {"detached": "true", "tier": "hot"}
    assert "KEY=VALUE" in refusal(fleet.do(SetFacts("default", "v", {"snapshot_parameters": "warm"})))
    fleet.done(
        SetFacts("default", "v", {"snapshot_parameters": "tier=warm", "snapshot_schedule": "every 1h, kept for 2h"})
    )
    fleet.done(RunSchedules())
    fleet.work()
    assert last_request(fleet, "CreateSnapshot")["parameters"] == {"detached": "true", "tier": "warm"}


# Unknown is not zero.


def test_a_disk_of_unknown_capacity_grows_only_once_that_is_stated():
    fleet = Fleet(shrinks=True)
    disk = fleet.driver._new(fleet.driver.disks, "old", 100)
    fleet.done(RegisterVolumes((wanted(external_id=disk.id),)))
    assert fleet.done(RegisterAndExpand((wanted(requested_capacity_max=200),))).text == ""
    assert fleet.done(RegisterAndExpand((wanted(requested_capacity_min=20),))).text == ""
    assert "nobody knows the capacity" in refusal(fleet.do(ExpandVolume("default", "v", 30)))
    assert "nobody knows the capacity" in refusal(fleet.do(CreateVolumes((wanted(requested_capacity_min=30),))))
    finish(fleet, RegisterAndExpand((wanted(capacity=100, requested_capacity_min=150),)))
    assert disk.size == 150


def test_no_smaller_size_follows_an_expansion_that_may_have_worked():
    fleet = Fleet(shrinks=True)
    fleet.create()
    id = fleet.begun(ExpandVolume("default", "v", 100))
    fleet.done(CancelVolumeOperation(id))
    fleet.fail(id, "DEADLINE_EXCEEDED", unanswered=True)
    assert "had no answer" in refusal(fleet.do(ExpandVolume("default", "v", 200)))
    fleet.pass_(900)
    assert "may have 100 B" in refusal(fleet.do(ExpandVolume("default", "v", 50)))
    assert finish(fleet, ExpandVolume("default", "v", 200)).state == "done"


def test_copies_are_as_large_as_their_source_and_remember_its_class():
    fleet = Fleet(states_no_capacity=True)
    put_class(fleet, default_size=5)
    finish(fleet, of_class(requested_capacity_min=1000))
    finish(fleet, SNAPSHOT)
    finish(fleet, of_class("clone", clone_id=fleet.volume("v").external_id))
    finish(fleet, DELETE)
    (row,) = snapshots(fleet)
    finish(fleet, of_class("restored", snapshot_id=row.id))
    fleet.create("file", snapshot_id=row.id)
    assert ([disk.size for disk in fleet.driver.disks.values()], row.class_name) == ([1000] * 3, "fast")


def test_a_copy_that_comes_out_too_small_is_grown():
    fleet = Fleet(copies_keep_size=True)
    copy = fleet.create("c", clone_id=fleet.create().external_id, requested_capacity_min=50)
    assert (copy.capacity, fleet.state.lifecycle.disk_of(copy).expand_to) == (50, 50)


def test_a_pending_growth_of_the_file_system_goes_with_the_bytes():
    fleet = Fleet()
    source = fleet.create()
    finish(fleet, ExpandVolume("default", "v", 50))
    sources = {"clone_id": source.external_id, "snapshot_id": finish(fleet, SNAPSHOT).snapshot_id}
    for field, id in sources.items():
        assert fleet.state.lifecycle.disk_of(fleet.create(field, **{field: id})).expand_to == 50


def test_a_class_with_only_a_largest_size_makes_no_disk_of_that_size():
    fleet = Fleet()
    put_class(fleet, max_size=1 << 40)
    finish(fleet, of_class())
    assert last_request(fleet, "CreateVolume")["capacity_range"] == {"required_bytes": 1 << 30, "limit_bytes": 0}


@pytest.mark.usefixtures("no_bin")
def test_calls_wait_for_a_host_that_has_left_the_registry():
    fleet = Fleet(local=True)
    finish(fleet, replace(CREATE, node_id="n2"))
    fleet.done(DeleteNode("n2"))
    delete = finish(fleet, DELETE, 3000)
    assert (delete.state, delete.attempt, "operation-fails" in problems(fleet)) == ("queued", 0, True)
    fleet.up("n2")
    fleet.work()
    assert fleet.drivers["n2"].disks == {}


def test_a_create_offers_the_places_of_the_nodes_and_passes_a_full_host():
    fleet = Fleet(local=True)
    fleet.drivers["n1"].full = True
    assert fleet.create().topologies[0].segments == {"host": "n2"}
    requisite = last_request(fleet, "CreateVolume")["accessibility_requirements"]["requisite"]
    assert requisite == [{"segments": {"host": "n1"}}, {"segments": {"host": "n2"}}]
    fleet.drivers["n2"].full = True
    assert finish(fleet, CreateVolumes((wanted("w"),))).code == "RESOURCE_EXHAUSTED"


def test_a_call_that_is_always_aborted_becomes_a_problem():
    fleet = Fleet()
    id = fleet.begun(CREATE)
    for _ in range(10):
        assert problems(fleet) == []
        fleet.fail(id, "ABORTED")
        fleet.pass_(15)
    assert problems(fleet) == ["operation-fails"]


def test_a_corrected_owner_reaches_the_volumes_that_had_the_mistyped_one():
    fleet = Fleet()
    put_class(fleet, owner="postgrs")
    finish(fleet, of_class())
    put_class(fleet, owner="postgres")
    assert fleet.state.lifecycle.disk_of(fleet.volume("v")).root.owner == "postgres"


# Quotas count work that is still waiting.


def test_waiting_operations_fill_the_quota_until_they_end():
    fleet = Fleet()
    fleet.create()
    id = fleet.begun(TakeSnapshots("default", (WantedSnapshot("v", "big", parameters={"text": "x" * 5000}),)))
    for state in (fleet.state, fleet.restored().state):
        assert [quota_refusal(4000, state, command).status for command in (SNAPSHOT, of_class("w"))] == [413, 413]
    fleet.fail(id, "PERMISSION_DENIED")
    assert [quota_refusal(4000, fleet.state, command) for command in (SNAPSHOT, of_class("w"))] == [None, None]
