"""Volumes and disks that the levels before 11 have left, in the bin or outside the registry."""

import pytest

from tests.registry.core.kept.conftest import HOUR, Site
from tests.registry.core.kept.helpers import on_share
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.core.classes.commands import DeleteClass, PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import EmptyBin, RestoreVolume, RevertVolume
from volstore.registry.core.legacy.commands import DeleteVolumeV1, RestoreBackupV2
from volstore.registry.core.lifecycle.commands import (
    CreateVolumes,
    DeleteVolume,
    ExpandVolume,
    ForgetSnapshot,
    ReportExpansion,
)
from volstore.registry.core.lifecycle.disks import driver_names
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.restores.commands import RestoreBackup
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

DB = "default", "db"


@pytest.fixture(params=[RestoreBackup, RestoreBackupV2], ids=["now", "0.3.0"])
def _each_restore(request, monkeypatch):
    monkeypatch.setattr(Site, "restores_by", request.param)


@pytest.mark.usefixtures("_each_restore")
def test_what_release_0_2_deleted_stays_deleted_too():
    site = Site(level=9, ids_are_names=True)
    site.create("gone")
    site.create("tmp", name="data")
    backup = site.backup()
    for id in ("gone", "tmp"):
        site.ask(DeleteVolumeV1("default", id))
    site.create("prod", name="data")
    site.done(AdoptLevel(LEVEL))
    site.back_to(backup)
    assert (site.state.volume_count(), ("prod", "dropped") in site.kept()) == (0, True)


@pytest.mark.parametrize(("was_created", "namespace"), [(True, "lab"), (True, "default"), (False, "lab")])
@pytest.mark.usefixtures("_each_restore")
def test_what_release_0_2_deleted_never_comes_back_on_the_disk_that_has_its_id_now(was_created, namespace):
    site = Site(level=9, ids_are_names=True)
    site.done(PutNamespace("lab"))
    if was_created:
        site.create("tmp", name="data", namespace=namespace)
    else:
        site.driver._new(site.driver.disks, "data", 10)
        site.done(RegisterVolumes((wanted("tmp", namespace=namespace, external_id="data"),)))
    backup = site.backup()
    site.ask(DeleteVolumeV1(namespace, "tmp"))
    site.create("prod", name="data")
    site.write("prod's", "prod")
    site.done(AdoptLevel(LEVEL))
    site.back_to(backup)
    assert (site.state.volume(namespace, "tmp"), site.kept()) == (None, [("prod", "dropped")])
    site.done(RestoreVolume("default", "prod"))
    assert site.read("prod") == "prod's"


@pytest.mark.usefixtures("_each_restore")
def test_a_registered_disk_that_release_0_2_was_growing_is_not_taken_for_deleted():
    site = Site(level=9)
    disk = site.driver._new(site.driver.disks, "imported", 10, data="rows")
    site.done(RegisterVolumes((wanted("db", external_id=disk.id),)))
    site.ask(ExpandVolume(*DB, 20))
    backup = site.backup()
    assert site.take("db").status == 200
    site.done(ReportExpansion("n1", "p", disk.id, 20))
    assert not site.state.lifecycle.disks
    site.done(AdoptLevel(LEVEL))
    site.back_to(backup)
    assert (site.read(), site.kept()) == ("rows", [])


def test_a_disk_that_gets_its_old_id_back_stays_protected():
    site = Site(level=10)
    site.restores_by = RestoreBackupV2
    site.made("rows")
    backup = site.backup()
    site.done(DeregisterVolume(*DB))
    site.done(RestoreVolume(*DB, new_id="renamed"))
    site.done(SetFacts("default", "renamed", {"protected": "true"}))
    site.back_to(backup)
    assert "is protected" in site.do(DeleteVolume(*DB, despite_snapshots=True)).text


def test_at_level_10_the_bin_keeps_its_class_and_its_namespace():
    site = Site(level=10)
    site.done(PutNamespace("lab"))
    site.made("rows", namespace="lab")
    site.done(DeleteVolume("lab", "db"))
    for delete in (DeleteClass("fast"), DeleteNamespace("lab")):
        assert "in the bin" in site.do(delete).text
    site.ask(EmptyBin("lab", "db"))
    site.done(DeleteClass("fast"))
    site.done(DeleteNamespace("lab"))


def test_a_revert_works_if_each_disk_has_a_directory_of_its_own():
    site = Site(level=9)
    site.create("db", parameters=on_share("${pv.metadata.name}"))
    site.write("rows")
    site.done(AdoptLevel(LEVEL))
    site.snapshot("monday")
    site.ask(RevertVolume(*DB, "monday", snapshots_survive=True))
    site.wait(25 * HOUR)
    assert site.data_at_the_driver() == ["rows"]


@pytest.mark.parametrize("by_backup", [False, True])
@pytest.mark.parametrize("directory", ["apps", "${pvc.metadata.name}", "${pv.metadata.name}"])
def test_files_that_release_0_2_put_into_one_directory_delete_neither(directory, by_backup):
    site = Site(level=9)
    for id in ("db", "web"):
        site.create(id, parameters=on_share(directory))
    if by_backup:
        backup, site = site.backup(), site.rebuilt()
        site.back_to(backup, foreign=True)
    site.done(AdoptLevel(LEVEL))
    assert "lies in the same directory" in site.do(DeleteVolume(*DB)).text


@pytest.mark.usefixtures("no_bin")
def test_no_create_reaches_into_a_directory_of_release_0_2():
    site = Site(level=9)
    site.create("db", parameters=on_share("apps/db"))
    site.create("web", parameters=on_share(""))
    running = site.begun(CreateVolumes((wanted("late", parameters=on_share("late")),)))
    site.done(AdoptLevel(LEVEL))
    site.work()
    assert site.operation(running).state == "done"
    for directory in ("apps", "apps/db", "web", "late"):
        assert "would erase both" in site.do(CreateVolumes((wanted("new", parameters=on_share(directory)),))).text
    site.ask(DeleteVolume(*DB))
    assert site.driver.names() == ["late", "web"]


@pytest.mark.usefixtures("no_bin")
def test_a_delete_spares_the_snapshot_that_release_0_2_put_into_its_directory(monkeypatch):
    site = Site(level=9, one_space=True)
    monkeypatch.setattr(driver_names, "ONE_DIRECTORY", (site.state.plugin_row("p").provider,))
    site.create("web")
    site.snapshot("db", "web")
    site.create("db")
    site.done(AdoptLevel(LEVEL))
    assert "would delete both" in site.do(DeleteVolume(*DB, despite_snapshots=True)).text
    (snapshot,) = site.state.lifecycle.snapshots
    site.done(ForgetSnapshot("default", "p", snapshot.id))
    site.ask(DeleteVolume(*DB))
    assert site.driver.names() == ["web"]


def test_disks_that_release_0_2_left_behind_are_kept_from_the_upgrade_on():
    site = Site(level=9)
    site.made("rows", class_name="plain")
    site.done(DeregisterVolume(*DB))
    assert site.kept() == []
    site.done(AdoptLevel(LEVEL))
    assert site.first_use(class_name="plain").status == 409
    site.done(RestoreVolume(*DB))
    assert site.read() == "rows"


def test_of_the_disks_that_release_0_2_left_under_one_name_the_last_comes_back():
    site = Site(level=9)
    for number in range(1, 11):  # "id-10" sorts before "id-9"
        site.made(f"life {number}", class_name="plain")
        site.done(DeregisterVolume(*DB))
    site.done(AdoptLevel(LEVEL))
    site.done(RestoreVolume(*DB))
    assert site.read() == "life 10"


def test_a_disk_of_release_0_2_whose_history_is_gone_comes_back_on_its_own_host():
    site = Site(level=9, local=True)
    site.done(PutClass(VolumeClass(name="plain", plugin_id="p", default_size=10, parameters={"long": "x" * 9000})))
    volume = site.made("rows", class_name="plain")  # the history stores no row of that size
    site.done(DeregisterVolume(*DB))
    site.done(AdoptLevel(LEVEL))
    site.done(RestoreVolume(*DB))
    assert (site.volume("db").context, site.volume("db").topologies, site.read()) == ({}, volume.topologies, "rows")
