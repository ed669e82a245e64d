"""What release 0.2.0 has left gets the same care as what is made later."""

import pytest

from tests.registry.core.kept.conftest import Site
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.kept.commands import ForgetKept, RestoreVolume
from volstore.registry.core.lifecycle.actions.first_use import CreateAtFirstUse
from volstore.registry.core.lifecycle.commands import DeleteVolume, ExpandVolume
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

DB = "default", "db"


def register(site, id, disk, **changes):
    site.done(RegisterVolumes((wanted(id, external_id=disk, **changes),)))


@pytest.fixture
def old():
    """A cluster of release 0.2.0 that has registered an existing disk as `db`, and has deregistered it again."""
    site = Site(level=9, ids_are_names=True)
    site.driver._new(site.driver.disks, "imported", 10, data="rows")
    register(site, "db", "imported")
    site.done(DeregisterVolume(*DB))
    return site


def test_a_disk_that_was_only_registered_holds_its_name(old):
    old.done(AdoptLevel(LEVEL))
    assert "was deregistered" in old.first_use(class_name="plain").text
    old.done(RestoreVolume(*DB))
    assert old.read() == "rows"


def test_such_a_disk_stays_forgotten_after_a_restore(old):
    old.done(AdoptLevel(LEVEL))
    old.done(ForgetKept(*DB))
    old.back_to(old.backup())
    assert old.first_use(class_name="plain").status == 200


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_disk_that_has_had_another_id_since_is_not_kept(old, is_deleted):
    register(old, "renamed", "imported")
    if is_deleted:
        old.ask(DeleteVolume("default", "renamed"))
    old.done(AdoptLevel(LEVEL))
    assert old.kept() == []


@pytest.mark.parametrize("level", [9, LEVEL])
def test_a_snapshot_knows_the_class_and_size_of_its_deleted_source(level):
    site = Site(level=level, states_no_capacity=True)
    site.made("rows", class_name="plain")
    site.ask(ExpandVolume(*DB, 50))
    site.snapshot("monday")
    site.done(AdoptLevel(LEVEL))
    site.ask(DeleteVolume(*DB, despite_snapshots=True))
    site.ask(CreateAtFirstUse("default", "again", snapshot="monday"))
    assert (site.read("again"), site.volume("again").requested_capacity_min) == ("rows", 50)
