"""Setting a target up, sharing it, and what a restore of the registry does to the list of backups."""

from copy import deepcopy

import pytest

from tests.registry.core.acl.access import put_policy, put_token
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import fsm_at
from tests.registry.core.volume_backups.restic import Place
from tests.registry.core.volume_backups.saving_fleet import ADDRESS, SavingFleet
from volstore.protocol.backup_jobs import PASSWORD, RESTIC_ATTRIBUTE
from volstore.registry.api.lifecycle.work import assigned
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.restores import at_stake
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CheckBackups,
    CreateFromBackup,
    DeleteBackups,
    MoveByCopy,
    RemoveBackupTarget,
    RevertToBackup,
    SetUpBackups,
    TuneBackups,
)
from volstore.registry.core.volumes.commands import RegisterVolumes

MINUTE = 60 * 10**9


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"address": "/typo", "secrets": {PASSWORD: "drawn"}}, "lacks the catalogue"),
        ({"secrets": {PASSWORD: "wrong"}}, "wrong password"),
    ],
)
def test_a_wrong_target_or_password_changes_nothing(fleet, changes, text):
    fleet.save("data")
    before = fleet.state.volume_backups.targets.rows["default"]
    assert text in fleet.set_up(**changes).error
    assert (fleet.state.volume_backups.targets.rows["default"], list(fleet.places)) == (before, [ADDRESS])
    assert (fleet.saved_contents(), fleet.problems()) == (["data"], [])


@pytest.mark.parametrize(
    "changes",
    [
        {"address": "rclone:x"},
        {"address": "relative"},
        {"address": "/a/../b"},
        {"address": "rest:https://me:hush@host/"},
        {"address": "s3:https://host/bucket"},
        {"address": ADDRESS, "secrets": {"RESTIC_PASSWORD_COMMAND": "hush"}},
        {"address": ADDRESS, "secrets": {PASSWORD: "hush\n"}},
        {"address": ADDRESS, "every": MINUTE},
    ],
)
def test_an_invalid_target_is_refused_without_its_secrets(fleet, changes):
    outcome = fleet.do(SetUpBackups("default", **changes))
    assert outcome.status == 400
    assert "hush" not in outcome.text


def test_a_target_that_has_vanished_is_not_made_again_unasked(fleet):
    fleet.save("data")
    fleet.places.clear()
    assert (fleet.set_up().state, fleet.places) == ("failed", {})
    assert (fleet.set_up(is_new=True).state, fleet.listed()) == ("done", [])
    fleet.save("again")
    assert fleet.saved_contents() == ["again"]


def test_new_secrets_replace_the_old_ones_and_keep_the_password(fleet):
    fleet.set_up(secrets={"AWS_ACCESS_KEY_ID": "old", "AWS_SESSION_TOKEN": "expired"})
    fleet.set_up(secrets={"AWS_ACCESS_KEY_ID": "new"})
    fleet.set_up(secrets={PASSWORD: "drawn"})
    assert fleet.state.volume_backups.targets.rows["default"].secrets == {PASSWORD: "drawn", "AWS_ACCESS_KEY_ID": "new"}


def test_a_repeated_setup_does_not_bring_back_damage_that_was_given_up(fleet):
    fleet.save("data")
    (folder,) = fleet.place.folders.values()
    folder.backups, folder.damage = {}, "it is gone"
    fleet.finish(CheckBackups("default", "v"))
    fleet.finish(DeleteBackups("default", "v", only_damaged=True))
    assert (fleet.set_up().state, fleet.problems()) == ("done", ["backup-old"])
    new = SavingFleet(fleet.places)
    assert (new.set_up(secrets={PASSWORD: "drawn"}).state, new.problems()) == ("done", ["backup-damaged"])


def test_a_copied_target_goes_on_with_its_repositories(fleet):
    fleet.save("monday")
    fleet.places["/copy"] = fleet.place
    assert (fleet.set_up(address="/copy").state, fleet.problems()) == ("done", [])
    fleet.save("tuesday")
    assert (len(fleet.place.folders), fleet.saved_contents()) == (1, ["monday", "tuesday"])


@pytest.mark.parametrize("kind", ["empty", "emptied", "old copy"])
def test_health_names_the_volumes_that_have_no_recent_backup_in_a_new_target(fleet, kind):
    fleet.done(TuneBackups("default", MINUTE, 60 * MINUTE))
    fleet.save("monday")
    fleet.places["/old copy"] = deepcopy(fleet.place)
    fleet.live(300)
    fleet.create("never-saved")
    if kind == "emptied":
        fleet.places.clear()
    assert fleet.set_up(address=ADDRESS if kind == "emptied" else f"/{kind}", is_new=True).state == "done"
    assert fleet.problems() == ["backup-old"]
    fleet.done(TuneBackups("default", 30 * MINUTE))
    assert fleet.problems() == ["backup-old"]
    fleet.save("tuesday")
    assert fleet.problems() == []


def test_a_new_cluster_needs_only_the_target_and_the_password(fleet):
    fleet.create("w")
    fleet.save("of v")
    fleet.save("of w", "w")
    new = SavingFleet(fleet.places, begun_later=1000)
    new.done(PutClass(VolumeClass(name="only", plugin_id="p")))
    assert new.set_up(secrets={PASSWORD: "drawn"}, every=MINUTE, keep=MINUTE).state == "done"
    for id in "vw":
        assert new.finish(CreateFromBackup("default", id, id)).state == "done"
        assert new.read(id) == f"of {id}"
    new.done(SetFacts("default", "v", {"backup_schedule": ""}))  # It has got the lost cluster's longer schedule back.
    new.write("newer")
    new.live(600)
    assert new.saved_contents() == ["of v", "newer", "newer", "newer"]
    assert fleet.saved_contents() == ["of v"]


def test_namespaces_share_a_target_and_see_only_their_own(fleet):
    fleet.save("data")
    fleet.done(PutNamespace("lab"))
    assert fleet.set_up("lab").state == "done"
    assert fleet.do(CreateFromBackup("lab", "w", "v")).status == 404
    fleet.done(RegisterVolumes((wanted("v", namespace="lab", external_id=fleet.volume("v").external_id),)))
    for command in (BackUpVolume("lab", "v"), RevertToBackup("lab", "v", "v"), MoveByCopy("lab", "v", "n2")):
        assert fleet.do(command).status in (404, 409)
    fleet.create("own", namespace="lab")
    assert fleet.finish(BackUpVolume("lab", "own")).state == "done"
    assert "another namespace" in fleet.do(RevertToBackup("lab", "v", "own")).text
    assert not fleet.state.volume_backups.plan_of("lab", "v").due


@pytest.mark.parametrize(
    ("level", "is_shared", "password"), [(LEVEL, True, "new"), (LEVEL, False, "drawn"), (11, True, "drawn")]
)
def test_a_namespace_that_leaves_a_shared_target_gets_a_new_password(level, is_shared, password):
    fleet = SavingFleet(level=level)
    fleet.done(PutNamespace("lab"))
    for namespace in ("default", "lab") if is_shared else ("lab",):
        fleet.set_up(namespace)
    assert fleet.set_up("lab", "/own", new_password="new").state == "done"
    assert fleet.places["/own"].password == fleet.state.volume_backups.targets.rows["lab"].secrets[PASSWORD] == password


def test_a_copy_of_a_shared_target_opens_with_its_password(fleet):
    fleet.save("monday")
    fleet.done(PutNamespace("lab"))
    fleet.set_up("lab")
    fleet.places |= {"/copy": deepcopy(fleet.place), "/strange": Place("unknown")}
    assert "wrong password" in fleet.set_up(address="/strange", new_password="new").error
    assert "wrong password" in fleet.set_up(address="/copy", secrets={PASSWORD: "mistyped"}).error
    assert fleet.set_up(address="/copy", new_password="new").state == "done"
    assert (fleet.saved_contents(), fleet.problems()) == (["monday"], [])


def test_a_target_keeps_its_namespace_until_it_is_removed(fleet):
    fleet.done(PutNamespace("lab"))
    fleet.set_up("lab")
    assert "a backup target" in fleet.do(DeleteNamespace("lab")).text
    fleet.done(RemoveBackupTarget("lab"))
    fleet.done(DeleteNamespace("lab"))
    id = fleet.begun(BackUpVolume("default", "v"))
    fleet.done(RemoveBackupTarget("default"))
    assert fleet.operation(id).ended
    assert not any(name.startswith("backup") for name in fleet.state.counts())


def test_only_an_able_node_gets_the_job_and_its_secrets(fleet):
    fleet.up("n1", attributes=())
    fleet.up("n2", attributes={RESTIC_ATTRIBUTE: "none"})
    id = fleet.begun(BackUpVolume("default", "v"))
    assert (assigned(fleet.state, "n1"), assigned(fleet.state, "n2")[0].secrets) == ([], {PASSWORD: "drawn"})
    assert not fleet.operation(id).secrets
    fleet.up("n1")
    fleet.live()
    assert fleet.finish(BackUpVolume("default", "v")).executor == "n1"
    put_token(fleet, "admin")
    assert "may mount volumes of the namespace" in fleet.do(BackUpVolume("default", "v")).text
    put_policy(fleet, "node-n2", 'namespace "default" { capabilities = ["csi-mount-volume"] }')
    assert fleet.finish(BackUpVolume("default", "v")).executor == "n2"


def test_a_restore_of_the_registry_keeps_the_list_and_pauses_pruning(fleet):
    fleet.save("first")
    registry = fleet.backup()
    fleet.finish(DeleteBackups("default", "v"))
    fleet.done(TuneBackups("default", MINUTE, MINUTE))
    fleet.write("later")
    fleet.restore(registry)
    fleet.live(400)
    made = len(fleet.listed())
    assert made >= 6
    assert set(fleet.saved_contents()) == {"later"}
    assert [entry.kind for entry in at_stake.listed(fleet.state)] == ["backup"] * (made - 2)
    fleet.done(ResumeAfterRestore())
    fleet.live(120)
    assert len(fleet.listed()) == 3


@pytest.mark.parametrize("has_nodes", [True, False])
def test_a_rebuilt_cluster_reads_the_target_instead_of_trusting_the_registry_backup(fleet, has_nodes):
    fleet.save("deleted since")
    registry = fleet.backup()
    fleet.finish(DeleteBackups("default", "v"))
    fleet.save("made since")
    new = SavingFleet(fleet.places, begun_later=7)
    if not has_nodes:
        new.fsm = fsm_at()
        new.measured()
    new.restore(registry, foreign=True)
    assert new.listed() == []
    new.live(120)
    assert new.saved_contents() == ["made since"]
    new.resume()
    new.save("after")
    assert (len(new.place.folders), new.saved_contents()) == (2, ["made since", "after"])


def test_after_a_recovery_a_temporary_volume_is_left_to_people(fleet):
    fleet.save("data")
    fleet.begun(CreateFromBackup("default", "w", "v"))
    fleet.done(fleet.call(fleet.assigned()[0]))
    fleet.done(NoteRecovery())
    fleet.resume()
    fleet.place.is_away = True
    fleet.live(1000)
    assert (len(fleet.driver.disks), fleet.listed(), fleet.problems()) == (2, [], ["backup-fails"])
    fleet.place.is_away = False
    fleet.live(120)
    assert (fleet.saved_contents(), fleet.problems()) == (["data"], [])
