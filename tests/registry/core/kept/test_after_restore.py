"""A restore of the registry doesn't change what is known of the storage."""

import pytest
from msgspec.structs import replace

from tests.problems import of_registry
from tests.registry.core.kept.conftest import HOUR, WITH_BIN, Site
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.claims.rows import READY_TO_FREE
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import DeleteKept, ForgetKept, RestoreVolume, RevertVolume
from volstore.registry.core.legacy.commands import RestoreBackupV2
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
)
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.restores.commands import RestoreBackup
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

DB = "default", "db"
DELETE = DeleteVolume(*DB, despite_snapshots=True)


@pytest.fixture(autouse=True, params=[RestoreBackup, RestoreBackupV2], ids=["now", "0.3.0"])
def _by_both_restores(request, monkeypatch):
    monkeypatch.setattr(Site, "restores_by", request.param)


def while_mounted(site):
    """A backup in which `db` is claimed and attached."""
    assert site.take("db").status == 200
    backup = site.backup()
    site.done(ReleaseClaim(*DB, "a1", READY_TO_FREE))
    site.hosts_report()
    return backup


@pytest.mark.parametrize("foreign", [False, True])
@pytest.mark.usefixtures("no_bin")
def test_a_deleted_volume_stays_deleted_and_never_gets_anothers_disk(site, foreign):
    site.done(PutNamespace("lab"))
    site.create("tmp", name="data", namespace="lab")
    backup = site.backup()
    site.ask(DeleteVolume("lab", "tmp"))
    site.create("prod", name="data")
    site.write("prod's", "prod")
    site.back_to(backup, foreign=foreign)
    assert (site.state.volume_count(), site.kept()) == (0, [("prod", "dropped")])
    site.ask(DeleteVolume("lab", "tmp"))
    site.done(RestoreVolume("default", "prod"))
    assert site.read("prod") == "prod's"


@pytest.mark.parametrize("foreign", [False, True])
def test_a_deleted_snapshot_stays_deleted(site, foreign):
    site.made("rows")
    site.snapshot("safety")
    backup = site.backup()
    site.ask(DeleteSnapshot("default", "p", *site.driver.snapshots))
    site.snapshot("later")
    site.back_to(backup, foreign=foreign)
    assert [snapshot.name for snapshot in site.state.lifecycle.snapshots] == ["later"]


def test_what_was_created_since_holds_its_name_and_comes_back(site):
    backup = site.backup()
    site.done(PutNamespace("lab"))
    site.made("rows", namespace="lab")
    site.done(SetFacts("lab", "db", {"protected": "true"}))
    site.back_to(backup)
    assert "dropped when a backup was restored" in site.first_use(namespace="lab").text
    assert "is protected" in site.do(DeleteKept("lab", "db")).text
    site.done(RestoreVolume("lab", "db"))
    assert site.read(namespace="lab") == "rows"


def test_a_newer_backup_brings_back_what_an_older_one_dropped(site):
    older = site.backup()
    site.made("rows")
    newer = site.backup()
    site.back_to(older)
    site.back_to(newer)
    assert (site.read(), site.kept()) == ("rows", [])


@pytest.mark.parametrize("seconds", [0, 2 * HOUR])
def test_a_backup_from_before_a_delete_into_the_bin_changes_nothing_of_that(site, seconds):
    site.made("rows")
    backup = while_mounted(site)
    site.done(DELETE)
    site.wait(seconds)
    kept = site.kept()
    site.back_to(backup)
    assert (site.state.volume_count(), site.kept(), len(site.state.attachments.rows)) == (0, kept, 0)
    site.resume()
    site.wait(HOUR + 1)
    assert site.data_at_the_driver() == []


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_a_backups_bin_never_destroys_a_disk_that_was_restored_since(site, is_rebuilt):
    site.made("rows")
    site.done(DELETE)
    backup = site.backup()
    site.done(RestoreVolume(*DB))
    site = site.rebuilt() if is_rebuilt else site
    site.back_to(backup, foreign=is_rebuilt)
    site.wait(2 * HOUR)
    assert site.first_use().status == 409
    site.done(RestoreVolume(*DB))
    assert site.read() == "rows"


def test_a_backup_from_before_the_bins_end_lists_nothing_in_it(site):
    site.made("rows")
    site.done(DELETE)
    backup = site.backup()
    site.wait(2 * HOUR)
    site.back_to(backup)
    assert site.kept() == []


@pytest.mark.parametrize("seconds", [0, 2 * HOUR])
def test_a_reverted_volume_keeps_its_new_disk(site, seconds):
    site.made("monday's")
    site.snapshot("monday")
    backup = while_mounted(site)
    site.ask(RevertVolume(*DB, "monday", snapshots_survive=True))
    site.write("since the revert")
    site.wait(seconds)
    for _ in range(2):
        site.back_to(backup)
        assert (site.read(), site.volume("db").in_use) == ("since the revert", False)
    site.resume()
    site.wait(2 * HOUR)
    assert site.data_at_the_driver() == ["since the revert"]


def test_a_newer_backup_gives_a_rebuilt_cluster_the_disk_of_a_revert(site):
    site.made("monday's")
    site.snapshot("monday")
    older = site.backup()
    site.ask(RevertVolume(*DB, "monday"))
    site.write("since the revert")
    rebuilt = site.rebuilt()
    for backup in (older, site.backup()):
        rebuilt.back_to(backup, foreign=True)
    assert rebuilt.read() == "since the revert"


def test_a_deregistered_volume_comes_back_with_the_size_that_it_has_now(site):
    site.made("rows")
    backup = site.backup()
    site.ask(ExpandVolume(*DB, 30))
    site.done(DeregisterVolume(*DB))
    site.back_to(backup)
    assert (site.read(), site.volume("db").capacity, site.kept()) == ("rows", 30, [])


def test_a_disk_that_has_moved_to_another_namespace_is_not_served_in_the_old_one(site):
    disk = site.made("rows").external_id
    site.done(PutNamespace("lab"))
    backup = site.backup()
    site.done(DeregisterVolume(*DB))
    site.done(RegisterVolumes((wanted("moved", namespace="lab", external_id=disk),)))
    site.back_to(backup)
    assert site.state.volume(*DB) is None
    assert [id for id, _ in site.kept()] == (["db"] if site.restores_by is RestoreBackup else ["db", "moved"])


def test_the_bin_goes_on_with_a_destruction_that_a_restore_has_ended(site):
    backup = site.backup()
    site.made("rows")
    site.done(DELETE)
    site.pass_(HOUR + 1)
    assert site.assigned()
    site.back_to(backup)
    site.resume()
    site.wait(HOUR)
    assert (site.data_at_the_driver(), site.kept()) == ([], [])


def test_a_dropped_volume_that_a_host_has_is_neither_forgotten_nor_deleted(site):
    backup = site.backup()
    disk = site.made("rows").external_id
    site.back_to(backup)
    site.hosts_report(unexpected=(UnexpectedMount("/srv/db", "p", disk),))
    assert site.do(ForgetKept(*DB)).status == site.do(DeleteKept(*DB)).status == 409
    assert "volume restore -- db, then" in next(of_registry(site.state, site.clock)).text


PROTECT = SetFacts(*DB, {"protected": "true"})
PROTECT_CLASS = PutGuardedClass(replace(WITH_BIN, protected=True))


@pytest.mark.parametrize("foreign", [False, True])
@pytest.mark.parametrize("protect", [PROTECT, PROTECT_CLASS], ids=["volume", "class"])
def test_a_restore_lifts_no_protection(site, protect, foreign):
    site.made("rows")
    site.made("scratch", "tmp", "plain")
    backup = site.backup()
    site.done(protect)
    site.back_to(backup, foreign=foreign)
    assert "is protected" in site.do(DELETE).text
    site.done(SetFacts(*DB, {"protected": "false"}))
    site.done(DELETE)
    site.done(DeleteVolume("default", "tmp"))


def test_a_dropped_volume_stays_protected_although_its_class_is_gone(site):
    backup = site.backup()
    site.done(PutGuardedClass(replace(WITH_BIN, name="safe", protected=True)))
    site.made("rows", class_name="safe")
    site.back_to(backup)
    assert "is protected" in site.do(DeleteKept(*DB)).text


def test_a_restore_takes_no_bin_away(site):
    site.made("rows", class_name="plain")
    backup = site.backup()
    site.done(PutGuardedClass(replace(WITH_BIN, name="plain")))
    site.back_to(backup)
    site.ask(DELETE)
    site.done(RestoreVolume(*DB))
    assert site.read() == "rows"


def test_an_unanswered_expansion_keeps_its_time_on_another_clusters_clock(site):
    site.made("rows")
    site.fail(site.begun(ExpandVolume(*DB, 30)), "DEADLINE_EXCEEDED", unanswered=True)
    site.done(CancelVolumeOperation(site.state.lifecycle.unfinished()[0].id))
    ahead = site.rebuilt()
    ahead.wait(HOUR)
    site.back_to(ahead.backup(), foreign=True)
    site.done(RestoreVolume(*DB))
    assert "may still set that size" in site.do(ExpandVolume(*DB, 40)).text
