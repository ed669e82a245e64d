"""Whose backups a disk gets if it has several names or moves to another namespace, and who may decide about them."""

from types import SimpleNamespace

import pytest

from tests.registry.core.acl.access import do_as, put_policy, put_token
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.volume_backups.namespaces import DISK, GIVE_UP, MOVED, V, name, scheduled_after, site
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import DeleteKept, RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import (
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups.commands import BackUpVolume, CreateFromBackup, DeleteBackups, RevertToBackup
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.health.backups import notices
from volstore.registry.health.storage.storages import takers

SHORT = {"backup_schedule": "every 1s, kept for 1s"}


def noticed(fleet):
    return [notice.kind for notice in notices.of_all(fleet.state)]


@pytest.mark.parametrize("second", [("default", "a"), ("default", "z"), ("alpha", "v"), MOVED])
@pytest.mark.parametrize("level", [11, LEVEL])
def test_a_second_name_neither_saves_nor_prunes(second, level):
    fleet = site(level)
    assert scheduled_after(fleet, name(*second), SetFacts(*second, SHORT), AdoptLevel(LEVEL)) == [V]
    fleet.live(250)
    assert ([saved.volume for saved in fleet.listed()], fleet.problems()) == (["v"] * 5, [])
    assert (len(fleet.place.folders), noticed(fleet)) == (1, [])


@pytest.mark.parametrize("protected", "av")
def test_a_backup_under_a_second_name_keeps_the_earlier_backups_and_their_protection(protected):
    fleet = site()
    scheduled_after(fleet, name("default", "a"), SetFacts("default", "a", SHORT))
    fleet.done(SetFacts("default", protected, {"protected": "true"}))
    fleet.live(250)
    fleet.save("last", "a")
    assert fleet.saved_contents() == ["first"] * 5 + ["last"]
    for id in "av":
        assert "is protected" in fleet.do(DeleteBackups("default", id)).text


def test_the_room_of_a_disk_counts_for_its_main_volume():
    fleet = site()
    fleet.done(name("alpha", "v"))
    storage = SimpleNamespace(plugin_id="p", contents=SimpleNamespace(disks={DISK: (4096, 1)}, snapshots={}))
    assert len(takers(fleet.state, storage, lambda namespace: namespace == "default")) == 1
    assert takers(fleet.state, storage, lambda namespace: namespace == "alpha") == []


def test_a_backup_shares_the_mount_of_a_service_that_uses_the_second_name():
    fleet = site()
    scheduled_after(fleet, name("default", "z"), SetFacts(*V, {"backup_pause": "5s"}))
    assert fleet.take("z").status == 200
    fleet.live(250)
    fleet.save("by hand")
    assert [saved.volume for saved in fleet.listed()] == ["v"] + ["z"] * 5
    assert (fleet.given[-1].pause_seconds, fleet.problems()) == (5, [])


def test_the_oldest_name_in_the_namespace_succeeds_the_volume_for_good():
    fleet = site()
    names = name("alpha", "v"), name("default", "z"), name("default", "a")
    assert scheduled_after(fleet, *names, DeregisterVolume(*V)) == [("default", "z")]
    assert scheduled_after(fleet, name(*V)) == [("default", "z")]
    assert fleet.saved_contents("z") == ["first"]


@pytest.mark.parametrize(("level", "saved"), [(11, [("default", "z")]), (LEVEL, [])])
def test_the_upgrade_goes_on_saving_a_disk_whose_older_name_is_switched_off(level, saved):
    steps = SetFacts(*V, {"backup_schedule": "off"}), name("default", "z"), AdoptLevel(LEVEL)
    assert scheduled_after(site(level), *steps) == saved


@pytest.mark.parametrize("steps", [(*GIVE_UP, name(*MOVED)), (name(*MOVED), *GIVE_UP)])
@pytest.mark.parametrize("level", [11, LEVEL])
def test_a_disk_that_has_moved_is_saved_in_its_new_namespace(steps, level):
    fleet = site(level)
    assert scheduled_after(fleet, *steps) == ([MOVED] if level == LEVEL else [])
    assert scheduled_after(fleet, AdoptLevel(LEVEL), name(*V), name("alpha", "v")) == [MOVED]
    assert fleet.listed("v", "prod") == []
    fleet.live(120)
    assert (len(fleet.listed("v", "prod")), fleet.saved_contents(), fleet.problems()) == (2, ["first"], [])
    assert len(fleet.place.folders) == 2


def test_a_restore_of_the_registry_leaves_a_moved_disk_with_its_new_owner():
    fleet = site()
    registry = fleet.backup()
    scheduled_after(fleet, *GIVE_UP, name(*MOVED))
    fleet.restore(registry)
    assert scheduled_after(fleet) == [MOVED]


@pytest.mark.parametrize(
    "since",
    [
        [DeregisterVolume("default", "a")],
        [DeregisterVolume(*V)],
        [DeregisterVolume(*V), DeregisterVolume("default", "a")],
        [DeregisterVolume(*V), name(*V)],
    ],
)
@pytest.mark.parametrize("level", [11, LEVEL])
def test_a_restore_of_the_registry_gives_no_disk_to_its_second_name(since, level):
    fleet = site(level)
    fleet.done(name("default", "a"))
    fleet.done(SetFacts("default", "a", SHORT))
    registry = fleet.backup()
    scheduled_after(fleet, AdoptLevel(LEVEL), SetFacts("default", "a", {"backup_schedule": ""}), *since)
    fleet.restore(registry)
    assert fleet.volume("a") is not None
    assert scheduled_after(fleet) == [V]


def test_a_disk_that_its_owner_keeps_is_not_given_away():
    fleet = site()
    assert scheduled_after(fleet, DeregisterVolume(*V), name(*MOVED)) == []
    assert "volstore volume bin forget" in fleet.do(BackUpVolume(*MOVED)).text
    assert noticed(fleet) == ["no-backup-kept-elsewhere"]
    assert scheduled_after(fleet, RestoreVolume(*V)) == [V]


def test_the_new_owner_gets_neither_the_backups_nor_the_snapshots_of_the_former():
    fleet = site()
    fleet.finish(TakeSnapshots("default", (WantedSnapshot("v", "monday"),)))
    (snapshot,), (backup,) = lives.snapshots_of(fleet.state, fleet.volume("v")), fleet.listed()
    scheduled_after(fleet, *GIVE_UP, name(*MOVED))
    for policy in ("prod", "node-n1"):
        put_policy(fleet, policy, 'plugin { policy = "read" }\nnamespace "prod" { policy = "write" }')
    put_token(fleet, "prod", "prod")

    def status(command):
        return do_as(fleet, Caller("prod"), command).status

    for command in (CreateFromBackup("prod", "w", backup.name), DeleteBackups(*MOVED)):
        assert status(command) == 404
    for command in (RevertToBackup(*MOVED, backup.name), RevertVolume(*MOVED, snapshot.id)):
        assert (status(command), fleet.do(command).status) == (403, 404)
    assert status(CreateVolumes((wanted("w", namespace="prod", snapshot_id=snapshot.id),))) == 403
    assert status(DeleteSnapshot("prod", "p", snapshot.id)) == 403
    assert status(DeleteVolume(*MOVED, despite_snapshots=True)) == 403
    assert status(BackUpVolume(*MOVED)) == 200
    fleet.live()
    fleet.done(DeregisterVolume(*MOVED))
    assert status(DeleteKept(*MOVED, despite_snapshots=True)) == 403
    put_policy(fleet, "node-n1", 'namespace "*" { policy = "write" }')  # The delete has the former owner's secrets.
    fleet.finish(DeleteSnapshot("default", "p", snapshot.id))
    assert status(DeleteKept(*MOVED)) == 200


@pytest.mark.parametrize(("level", "status"), [(11, 200), (LEVEL, 403)])
def test_a_schedule_needs_the_rights_of_a_delete(level, status):
    fleet = site(level)
    put_policy(fleet, "weak", 'namespace "default" { capabilities = ["csi-write-volume"] }')
    put_token(fleet, "weak", "weak")
    assert do_as(fleet, Caller("weak"), DeleteBackups(*V)).status == 403
    for values in (SHORT, {"backup_schedule": ""}):
        assert do_as(fleet, Caller("weak"), SetFacts(*V, values)).status == status


@pytest.mark.parametrize("id", [".", ".."])
@pytest.mark.parametrize(("level", "status"), [(11, 200), (LEVEL, 400)])
def test_a_restore_makes_no_volume_that_no_path_can_name(id, level, status):
    assert site(level).do(CreateFromBackup("default", id, "v")).status == status
