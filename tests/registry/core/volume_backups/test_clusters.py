"""A cluster knows its own repositories, and leaves those of other clusters in the same target alone."""

from copy import deepcopy

import pytest
from msgspec.structs import replace

from tests.registry.core.machine import fsm_at
from tests.registry.core.volume_backups.saving_fleet import ADDRESS
from tests.registry.core.volume_backups.two_clusters import KEY, MINUTE, V, beside, clean_up, saved_once
from volstore.protocol.backup_jobs import OWNERS_ATTRIBUTE, PASSWORD, RESTIC_ATTRIBUTE
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups import catalogue, commands, ownership
from volstore.registry.core.volume_backups.commands import BackUpVolume, DeleteBackups, RemoveBackupTarget


def clusters(fleet, namespace="default"):
    return [ownership.other_cluster(row) for row, _ in catalogue.backups_of(fleet.state, namespace, "v")]


@pytest.mark.parametrize("level", [11, LEVEL])
@pytest.mark.parametrize("way", ["setup", "registry", "registry before any node"])
def test_a_test_cluster_deletes_only_its_own_backups_unless_the_other_cluster_is_named(way, level):
    real = saved_once(level)
    test = beside(real)
    if way == "setup":
        test.create()
        test.set_up(secrets=KEY)
    else:
        if way != "registry":
            test.fsm = fsm_at()
            test.measured()
        test.restore(real.backup(), foreign=True)
        test.resume()
        test.live(120)
    test.save("test")
    clean_up(test)
    assert real.saved_contents() == test.saved_contents() == ["real"]
    (name,) = clusters(test)
    assert name.startswith("unknown-" if (way, level) == ("setup", 11) else ownership.cluster_name(real.state))
    test.save("test")
    assert test.do(commands.DeleteOthersBackups(*V, ownership.cluster_name(test.state))).status == 404
    test.finish(commands.DeleteOthersBackups(*V, name))
    assert test.saved_contents() == ["test"]
    assert test.restored().state.digest() == test.state.digest()


@pytest.mark.parametrize("level", [11, LEVEL])
@pytest.mark.parametrize("way", ["elsewhere", "removed", "recovered"])
def test_a_cluster_finds_its_own_repositories_again(way, level):
    fleet = saved_once(level)
    fleet.done(AdoptLevel(LEVEL))
    if way == "elsewhere":
        fleet.set_up(address="/slip", secrets={PASSWORD: "other"}, is_new=True)
        fleet.save("astray")
        fleet.finish(commands.RevertToBackup(*V, "v"))
        assert fleet.set_up().state == "done"
        assert fleet.state.volume_backups.targets.rows["default"].secrets == KEY | {"RESTIC_REST_PASSWORD": "hush"}
    elif way == "removed":
        fleet.done(RemoveBackupTarget("default"))
        fleet.set_up(secrets=KEY)
    else:
        fleet.done(NoteRecovery())
        fleet.resume()
        fleet.live(120)
    assert (fleet.do(DeleteBackups(*V, only_earlier=True)).status, fleet.problems()) == (404, [])
    fleet.save("again")
    assert (len(fleet.place.folders), fleet.saved_contents(), clusters(fleet)) == (1, ["real", "again"], ["", ""])


def test_a_backup_that_has_vanished_while_the_cluster_had_another_target_is_reported():
    fleet = saved_once()
    fleet.save("lost")
    fleet.set_up(address="/slip")
    next(iter(fleet.place.folders.values())).backups.popitem()
    fleet.set_up()
    assert fleet.problems() == ["backup-vanished"]


def test_a_repository_from_the_lost_part_of_the_log_goes_on_with_its_volume(fleet):
    survivor = fleet.restored().fsm
    fleet.save("real")
    fleet.fsm = survivor
    fleet.done(NoteRecovery())
    fleet.resume()
    fleet.live(120)
    fleet.save("again")
    assert (len(fleet.place.folders), clusters(fleet)) == (1, ["", ""])


@pytest.mark.usefixtures("no_bin")
def test_a_namespace_that_is_made_again_does_not_own_the_former_backups(fleet):
    fleet.done(PutNamespace("lab"))
    fleet.create(namespace="lab")
    fleet.set_up("lab")
    fleet.finish(BackUpVolume("lab", "v"))
    fleet.done(RemoveBackupTarget("lab"))
    fleet.finish(DeleteVolume("lab", "v"))
    fleet.done(DeleteNamespace("lab"))
    assert not fleet.state.volume_backups.repositories
    fleet.done(PutNamespace("lab"))
    fleet.set_up("lab")
    assert clusters(fleet, "lab") == [ownership.cluster_name(fleet.state)]


@pytest.mark.parametrize("way", ["recovered", "restored"])
def test_a_copy_of_a_cluster_writes_nothing_to_the_target_until_it_is_resumed(way):
    real = saved_once()
    real.done(commands.TuneBackups("default", MINUTE, MINUTE))
    copy = beside(real)
    if way == "recovered":
        copy = real
        copy.done(NoteRecovery())
        copy.done(ConfirmNodes())
    else:
        copy.restore(real.backup(), foreign=True)
    before = deepcopy(copy.places)
    copy.live(400)
    copy.restore(copy.backup())
    copy.live(120)
    for command in (BackUpVolume(*V), DeleteBackups(*V, copy.listed()[0].id)):
        assert "run volstore operator failover resume" in copy.do(command).text
    copy.finish(commands.CheckBackups(*V))
    assert (copy.places, copy.given[-1].may_lock, "backups-paused" in copy.problems()) == (before, False, True)
    assert not {"backup-fails", "backup-vanished"} & set(copy.problems())
    copy.resume()
    copy.live(120)
    assert (copy.places != before, "backups-paused" in copy.problems()) == (True, False)


def test_a_cluster_that_only_reads_writes_nothing_until_it_is_told_to():
    real = saved_once()
    test, before = beside(real), deepcopy(real.places)
    test.create()
    assert test.finish(commands.SetUpBackupsWithMode("default", address="/slip", read_only=True)).state == "failed"
    test.finish(commands.SetUpBackupsWithMode("default", address=ADDRESS, secrets=KEY, read_only=True))
    test.finish(commands.RevertToBackup(*V, "v"))
    test.set_up()
    clean_up(test)
    test.done(NoteRecovery())
    test.resume()
    test.live(120)
    deletes = DeleteBackups(*V, test.listed()[0].id), commands.DeleteOthersBackups(*V, *clusters(test))
    assert all("only reads" in test.do(command).text for command in (BackUpVolume(*V), *deletes))
    test.finish(commands.CheckBackups(*V))
    assert (test.read(), real.places, test.given[-1].may_lock, test.problems()) == ("real", before, False, [])
    test.finish(commands.SetUpBackupsWithMode("default", address=ADDRESS))
    test.live(60)
    assert clusters(test)[-1] == ""


def test_setup_reports_a_folder_with_another_password_until_it_opens(fleet):
    fleet.save("real")
    (folder,) = fleet.place.folders.values()
    for folder.has_other_password, problems in ((True, ["backup-damaged"]), (False, [])):
        fleet.set_up()
        assert (fleet.problems(), fleet.saved_contents()) == (problems, ["real"])
    folder.damage = "a pack is bad"
    fleet.finish(commands.CheckBackups(*V))
    fleet.set_up()
    assert fleet.problems() == ["backup-damaged"]


def test_an_upgraded_node_is_preferred(fleet):
    fleet.save("real")
    fleet.up("n2", attributes={RESTIC_ATTRIBUTE: "0.18.1", OWNERS_ATTRIBUTE: "true"})
    assert fleet.finish(DeleteBackups(*V)).executor == "n2"


@pytest.mark.parametrize("removes", [False, True])
def test_damage_stays_with_its_target_when_the_cluster_visits_a_second_site(fleet, removes):
    def move_to(address):
        if removes:
            fleet.done(RemoveBackupTarget("default"))
        assert fleet.set_up(address=address, secrets=KEY).state == "done"
        assert fleet.problems() == ["backup-damaged"]

    fleet.save("real")
    fleet.places["/site"] = deepcopy(fleet.place)
    (folder,) = fleet.place.folders.values()
    folder.damage = "a pack is bad"
    fleet.finish(commands.CheckBackups(*V))
    move_to("/site")
    assert "may be whole" in fleet.do(DeleteBackups(*V, only_damaged=True)).text
    assert (fleet.finish(commands.CheckBackups(*V)).state, fleet.problems()) == ("done", [])
    assert fleet.restored().state.digest() == fleet.state.digest()
    move_to(ADDRESS)
    fleet.save("after")
    assert len(folder.backups) == 1
    folder.damage = ""
    fleet.finish(commands.CheckBackups(*V))
    fleet.set_up()
    assert fleet.problems() == []


def test_a_delete_that_was_begun_does_not_pass_to_another_cluster():
    real = saved_once()
    real.begun(DeleteBackups(*V))
    (row,), test = real.state.volume_backups.repositories, beside(real)
    rival = ownership.claim(test.state, row)
    assert (ownership.inherited(real.state, real.state, row), row.staying) == (row, [])
    for passed in (
        ownership.inherited(test.state, real.state, row),
        ownership.inherited(test.state, real.state, replace(row, disk=None)),
        ownership.with_claims(real.state, row, [rival]),
    ):
        assert (passed.disk, len(passed.staying)) == (None, 1)
    assert not ownership.given_to(replace(row, disk=None), rival).staying, "a person has asked for this delete"


def test_repositories_have_the_same_source_only_if_cluster_and_disk_are_the_same():
    state = saved_once().state
    (own,) = state.volume_backups.repositories
    owner = ownership.claim(state, own)
    owners = owner, replace(owner, cluster="0" * 8), replace(owner, born=owner.born + 1)
    rows = [own, replace(own, disk=("p", "other", 1)), *(ownership.given_to(own, one) for one in owners)]
    sources = [ownership.source_of(row) for row in rows]
    assert len(set(sources)) == len(rows)
    assert [ownership.source_of(replace(row, folder="v-0b")) for row in rows] == sources
    assert [ownership.is_former_tenants(state, row) for row in rows] == [False, False, True, False, True]
