"""Drivers for shares erase a whole directory, so no delete, bin or revert may reach into that of another disk."""

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import WITH_BIN, Site
from tests.registry.core.kept.helpers import on_share
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.api.kept.snapshot_survival import snapshots_survive
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.kept.commands import RevertVolume
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteVolume,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

DB = "default", "db"
REVERT = RevertVolume(*DB, "monday", snapshots_survive=True)


@pytest.mark.parametrize("parameters", [on_share("apps"), {"path": "/buckets/db"}, {"volumeName": "db"}])
@pytest.mark.parametrize("origin", ["registered", "level 9", "created"])
def test_no_revert_puts_the_new_disk_into_the_place_of_the_old_one(origin, parameters):
    site = Site(level=9 if origin == "level 9" else LEVEL)
    if origin == "registered":
        disk = site.driver._new(site.driver.disks, "imported", 10)
        site.done(RegisterVolumes((wanted("db", external_id=disk.id, parameters=parameters),)))
    else:
        site.create("db", parameters=parameters)
    site.done(AdoptLevel(LEVEL))
    site.snapshot("monday")
    assert "can't be reverted" in site.do(REVERT).text


def test_a_first_use_never_gets_the_directory_that_the_bin_will_erase():
    site = Site()
    site.done(PutGuardedClass(replace(WITH_BIN, parameters={"pathPattern": "${.PVC.namespace}-${.PVC.name}"})))
    site.made("old")
    site.made("other's", "other")
    site.done(DeleteVolume(*DB))
    assert "the directory of the deleted volume db, which is in the bin" in site.first_use().text


@pytest.mark.parametrize(
    ("parameters", "is_removed"),
    [({"lun": "7"}, False), ({"diskName": "db"}, False), ({"type": "gp3", "fs-type": "xfs", "thin": "true"}, True)],
)
def test_an_undo_deletes_nothing_if_an_unknown_parameter_may_have_chosen_the_place(parameters, is_removed):
    site = Site()
    site.done(PutGuardedClass(replace(WITH_BIN, parameters=parameters)))
    id = site.begun(CreateVolumes((Volume("db"),), classes={DB: "fast"}))
    site.done(CancelVolumeOperation(id))
    site.work()
    assert (not site.driver.disks, site.operation(id).state) == (is_removed, "cancelled" if is_removed else "leaked")


def test_no_revert_if_an_unknown_parameter_has_become_the_disks_id():
    site = Site(ids_are_names=True)
    site.driver._new(site.driver.disks, "tank/orders", 10)
    site.done(RegisterVolumes((wanted("db", external_id="tank/orders", parameters={"zvol": "orders"}),)))
    site.snapshot("monday")
    assert "its parameter zvol" in site.do(REVERT).text


@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize("is_created", [False, True])
@pytest.mark.parametrize(
    ("context", "is_inside"),
    [
        (on_share("apps/web"), True),
        ({"server": "nas", "share": "/export/apps"}, True),
        (on_share("apps2"), False),
        ({"server": "nas", "share": "/export"}, False),
    ],
)
def test_no_delete_erases_the_directory_of_a_disk_that_was_only_registered(context, is_inside, is_created, is_kept):
    site = Site()
    site.done(RegisterVolumes((wanted("web", external_id="imported", context=context),)))
    if is_kept:
        site.done(DeregisterVolume("default", "web"))
    if is_created:
        site.create("db", parameters=on_share("apps"))
    else:
        site.done(RegisterVolumes((wanted("db", external_id="apps", context=on_share("apps")),)))
    assert ("volume web lies in the same directory" in site.do(DeleteVolume(*DB)).text) == is_inside


@pytest.mark.parametrize(
    ("kind", "parameters", "survive"),
    [
        ("zfs-generic-iscsi", {"detachedSnapshots": "true"}, True),
        ("zfs-generic-iscsi", {}, False),
        ("synology-iscsi", {"detachedSnapshots": "true"}, False),
        ("nfs-client", {}, True),
        ("nfs-client", {"instantAccessDurationMinutes": "60"}, False),
    ],
)
def test_snapshots_count_as_safe_only_where_the_driver_makes_them_so(kind, parameters, survive):
    site = Site()
    disk = site.driver._new(site.driver.disks, "imported", 10)
    site.done(RegisterVolumes((wanted("db", external_id=disk.id, context={"provisioner_driver": kind}),)))
    site.ask(TakeSnapshots("default", (WantedSnapshot("db", "monday", parameters=parameters),)))
    assert snapshots_survive(site.state, site.volume("db")) == survive
