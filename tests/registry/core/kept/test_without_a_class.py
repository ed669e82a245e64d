"""The disk of a deleted volume goes to the bin even if the volume has no class."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet, wanted
from volstore.registry.core.kept.commands import EmptyBin, RestoreVolume
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.commands import RegisterVolumes

KEY = "default", "v"
SHARE = {"server": "nas", "share": "/export"}
DAY = 24 * 3600


def deleted(fleet):
    fleet.done(DeleteVolume(*KEY))
    fleet.work()
    assert fleet.state.volume(*KEY) is None


@pytest.mark.parametrize(("level", "names"), [(15, []), (levels.BIN_WITHOUT_A_CLASS, ["v"])])
def test_the_disk_outlives_the_delete(level, names):
    fleet = Fleet(level=level)
    fleet.create()
    deleted(fleet)
    assert fleet.driver.names() == names


def test_the_volume_comes_back_with_its_disk():
    fleet = Fleet()
    disk = fleet.create().external_id
    deleted(fleet)
    fleet.done(RestoreVolume(*KEY))
    assert fleet.volume("v").external_id == disk


@pytest.mark.parametrize("ids_are_names", [False, True])
def test_the_same_name_gets_a_new_disk_which_outlives_the_bin(ids_are_names):
    fleet = Fleet(ids_are_names=ids_are_names)
    old = fleet.create().external_id
    deleted(fleet)
    new = fleet.create()
    assert (new.name, sorted(fleet.driver.disks)) == ("v", sorted({old, new.external_id}))
    assert new.external_id != old
    for _ in range(DAY // 60 + 1):
        fleet.pass_(60)
    fleet.work()
    assert (list(fleet.driver.disks), list(fleet.state.kept)) == ([new.external_id], [])


def with_registered_directory():
    fleet = Fleet()
    fleet.done(RegisterVolumes((wanted(external_id="nas#export#v", context=SHARE | {"subdir": "v"}),)))
    return fleet


@pytest.mark.parametrize("is_registered", [False, True])
def test_a_directory_in_the_bin_is_given_out_again_once_the_bin_is_emptied(is_registered):
    fleet, parameters = with_registered_directory() if is_registered else Fleet(), SHARE | {"subDir": "v"}
    if not is_registered:
        fleet.create(parameters=parameters)
    deleted(fleet)
    assert "volstore volume bin empty --disk=" in fleet.do(CreateVolumes((wanted(parameters=parameters),))).text
    fleet.done(EmptyBin(*KEY))
    fleet.work()
    fleet.create(parameters=parameters)


def test_a_new_volume_stays_out_of_the_directory_of_a_registered_disk_in_the_bin():
    fleet = with_registered_directory()
    deleted(fleet)
    assert fleet.state.lifecycle.disk_of(fleet.create(parameters=SHARE)).csi_name != "v"


def test_a_volume_without_a_disk_is_still_refused():
    fleet = Fleet()
    fleet.done(RegisterVolumes((wanted(),)))
    assert "has no external ID" in fleet.do(DeleteVolume(*KEY)).text
