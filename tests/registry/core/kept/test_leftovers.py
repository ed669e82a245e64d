"""What a removed volume leaves behind stands in nobody's way, and says if it is damaged."""

from functools import partial
from itertools import product

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import HOUR, WITH_BIN, Site
from tests.registry.core.lifecycle.fleet import NODES, wanted
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.classes.commands import DeleteClass, PutGuardedClass
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.kept.commands import DeleteKept, EmptyBin, ForgetKept, RestoreVolume, RevertVolume
from volstore.registry.core.kept.making_room import MakeRoom, can_make_room
from volstore.registry.core.kept.rows import DamagedVolume
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteVolume,
    RegisterAndExpand,
)
from volstore.registry.core.lifecycle.guards import KNOWS_ROOTS
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import MountOptions, Volume
from volstore.registry.health.volumes.full_namespaces import further_advice

DB = "default", "db"
BY_LEVEL = pytest.mark.parametrize(("level", "status"), [(10, 409), (LEVEL, 200)])


@BY_LEVEL
def test_the_bin_outlasts_its_class_and_its_namespace(level, status):
    site = Site(level=level)
    site.done(PutNamespace("lab"))
    site.made("rows", namespace="lab")
    site.done(DeleteVolume("lab", "db"))
    assert site.do(DeleteClass("fast")).status == site.do(DeleteNamespace("lab")).status == status
    site.wait(HOUR - 120)
    assert site.data_at_the_driver() == ["rows"]
    site.wait(240)
    assert (site.data_at_the_driver(), site.kept()) == ([], [])


@BY_LEVEL
def test_a_new_namespace_has_its_names(level, status):
    site = Site(level=level)
    site.done(PutNamespace("lab"))
    site.made("the former tenant's", class_name="plain", namespace="lab")
    for command in (DeregisterVolume("lab", "db"), DeleteNamespace("lab"), PutNamespace("lab")):
        site.done(command)
    assert site.first_use(class_name="plain", namespace="lab").status == status
    if status == 200:
        site.write("the new tenant's", namespace="lab")
        site.done(DeregisterVolume("lab", "db"))
        assert site.first_use(namespace="lab").status == 409
        site.ask(DeleteKept("lab", "db"))
        assert site.data_at_the_driver() == ["the former tenant's"]


@pytest.mark.parametrize(
    ("level", "flag", "serves"),
    [
        (10, "x-systemd.device-timeout=30", "default"),
        (LEVEL, "x-systemd.device-timeout=30,X-mount.mkdir=0750", "*"),
        (LEVEL, "x-systemd.device-timeout=30,password=hush", "default"),
        (LEVEL, "x-unknown=hush", "default"),
    ],
)
def test_a_harmless_flag_is_no_secret(level, flag, serves):
    site = Site(level=level)
    site.done(PutGuardedClass(replace(WITH_BIN, mount_options=MountOptions(mount_flags=(flag,)))))
    assert site.state.classes.get("fast").namespaces == (serves,)


@pytest.mark.parametrize(("level", "status"), [(10, 200), (LEVEL, 409)])
def test_protection_comes_too_late_for_a_revert(level, status):
    site = Site(level=level)
    site.made("rows")
    site.snapshot("monday")
    site.done(RevertVolume(*DB, "monday"))
    assert site.do(SetFacts(*DB, {"protected": "true"})).status == status


@pytest.mark.parametrize("verb", [RegisterVolumes, RegisterAndExpand, CreateVolumes])
@pytest.mark.parametrize("begun", [RevertVolume(*DB, "monday"), DeleteVolume(*DB, despite_snapshots=True)])
@pytest.mark.usefixtures("no_bin")
def test_a_volume_file_brings_its_protection_too_late_as_well(site, verb, begun):
    volume = site.create("db")
    site.snapshot("monday")
    site.done(begun)
    given = wanted("db", external_id="" if verb is CreateVolumes else volume.external_id)
    assert site.do(RegisterWithFacts(verb((given,)), {DB: {"protected": "true"}})).status == 409


@pytest.mark.parametrize("level", [10, LEVEL])
def test_a_delete_call_marks_the_disk_as_damaged(level):
    site = Site(level=level)
    site.made("rows")
    site.done(DeleteVolume(*DB))
    assert not any(isinstance(row, DamagedVolume) for row in site.state.kept)
    operation = site.begun(EmptyBin(*DB))
    site.fail(operation, "INTERNAL")
    site.done(CancelVolumeOperation(operation))
    (row,) = site.restored().state.kept
    assert isinstance(row, DamagedVolume) == (level == LEVEL)
    site.done(RestoreVolume(*DB))


def test_a_failed_delete_is_remembered_when_its_volume_leaves(site):
    site.made("rows", class_name="plain")
    site.fail(site.begun(DeleteVolume(*DB)), "FAILED_PRECONDITION")
    site.done(DeregisterVolume(*DB))
    assert [type(row) for row in site.state.kept] == [DamagedVolume]


def test_room_is_made_only_of_the_oldest_disks_that_were_made_elsewhere(site):
    site.made("rows")
    site.done(DeregisterVolume(*DB))
    site.made("rows", "binned")
    site.done(DeleteVolume("default", "binned"))
    needed = site.state.volume_sizes.of("default")
    for id in ("z-oldest", "m", "a-newest"):
        site.done(RegisterVolumes((wanted(id, external_id=f"ci-{id}"),)))
        site.done(DeregisterVolume("default", id))
    full = site.state.volume_sizes.of("default")
    assert [can_make_room(site.state, "default", limit) for limit in (needed, full, full + 1)] == [False, True, False]
    site.done(MakeRoom("default", full - 1))
    assert [id for id, _ in site.kept()] == ["a-newest", "binned", "db", "m"]
    site.done(MakeRoom("default", 0))
    assert ([id for id, _ in site.kept()], len(site.state.lifecycle.disks)) == (["binned", "db"], 2)
    assert site.restored().fsm.digest() == site.fsm.digest()


def came_and_went(site, id, meanwhile=lambda: None):
    site.done(RegisterVolumes((wanted(id, external_id=f"disk-of-{id}"),)))
    meanwhile()
    site.done(DeregisterVolume("default", id))


def use(site, id, namespace="default"):
    assert site.take(id, f"a-{id}", namespace=namespace).status == 200
    site.done(ReleaseClaim(namespace, id, f"a-{id}", 3))
    site.hosts_report()


def test_the_volumes_of_services_hold_their_names_in_a_full_namespace(site):
    def wait_for_a_day():
        site.clock += 24 * HOUR * 10**9

    came_and_went(site, "old", wait_for_a_day)
    came_and_went(site, "used", lambda: use(site, "used"))
    came_and_went(site, "ci")
    site.done(MakeRoom("default", site.state.volume_sizes.of("default") - 1))
    assert [site.first_use(id).status for id in ("old", "used", "ci")] == [409, 409, 200]
    site.done(MakeRoom("default", 0))
    assert site.kept() == [("old", "deregistered")]


def test_a_mounted_volume_holds_its_name_without_filling_its_namespace(site):
    for id in ("freed", "again", "restored"):
        came_and_went(site, id, partial(use, site, id))
    site.done(RestoreVolume("default", "restored"))
    site.done(DeregisterVolume("default", "restored"))
    site.done(MakeRoom("default", 0))
    assert site.state.volume_sizes.of("default") == 0
    assert site.restored().fsm.digest() == site.fsm.digest()
    rebuilt = site.rebuilt()
    rebuilt.back_to(site.backup(), foreign=True)
    for cluster, id in product((site, rebuilt), ("freed", "again", "restored")):
        refused = cluster.first_use(id)
        assert (refused.status, f"disk-of-{id}" in refused.text, "bin forget" in refused.text) == (409, True, True)
    assert site.do(ForgetKept("default", "freed", "another-disk")).status == 404
    site.done(ForgetKept("default", "freed"))
    assert site.first_use("freed").status == 200
    site.done(RegisterVolumes((wanted("again", external_id="disk-of-again"),)))
    assert list(site.state.held_names.rows) == [("default", "restored")]


def test_a_new_namespace_has_the_names_that_its_predecessor_held(site):
    site.done(PutNamespace("lab"))
    site.done(RegisterVolumes((wanted("db", namespace="lab", external_id="disk"),)))
    for command in (DeregisterVolume("lab", "db"), RestoreVolume("lab", "db"), DeregisterVolume("lab", "db")):
        site.done(command)
    site.done(MakeRoom("lab", 0))
    assert site.first_use(namespace="lab").status == 409
    site.done(DeleteNamespace("lab"))
    site.done(PutNamespace("lab"))
    assert site.first_use(namespace="lab").status == 200


def remove_nodes(site):
    for id in NODES:
        site.done(SetNodeStatus(id, "down"))
        site.done(DeleteNode(id))


def add_nodes(site):
    for id in NODES:
        site.up(id, attributes={KNOWS_ROOTS: "1"})
    site.hosts_report()


def test_a_restore_keeps_the_clean_up_of_a_cluster_whose_nodes_were_removed(site):
    other = Site()
    remove_nodes(other)
    create = site.begun(CreateVolumes((Volume("db"),), classes={DB: "fast"}))
    site.call(site.operation(create))
    site.fail(create, "DEADLINE_EXCEEDED", unanswered=True)
    site.done(CancelVolumeOperation(create))
    remove_nodes(site)
    site.restore(other.backup(), foreign=True)
    add_nodes(site)
    assert len(site.driver.disks) == 1
    site.resume()
    site.wait(HOUR)
    assert site.driver.disks == {}


@pytest.mark.parametrize("foreign", [False, True])
def test_a_restore_keeps_the_disks_of_a_cluster_whose_nodes_were_removed(site, foreign):
    source = Site() if foreign else site
    remove_nodes(source)
    backup = source.backup()
    add_nodes(site)
    came_and_went(site, "kept")
    site.done(RegisterVolumes((wanted("registered", external_id="disk"),)))
    remove_nodes(site)
    site.restore(backup, foreign=foreign)
    assert site.restored().fsm.digest() == site.fsm.digest()
    assert site.kept() == [("kept", "deregistered"), ("registered", "dropped")]
    add_nodes(site)
    assert [site.first_use(id).status for id in ("kept", "registered", "new")] == [409, 409, 200]
    site.done(RestoreVolume("default", "kept"))


def test_no_room_is_made_between_a_restore_and_the_resume(site):
    came_and_went(site, "ci")
    site.back_to(site.backup())
    full = site.state.volume_sizes.of("default")
    site.done(MakeRoom("default", 0))
    assert (can_make_room(site.state, "default", full), len(site.kept())) == (False, 1)
    assert "failover resume" in further_advice(site.state, DeregisterVolume(*DB), full)
    site.resume()
    assert can_make_room(site.state, "default", full)
