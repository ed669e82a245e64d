"""Health reports the backups that vanish before their time, and no others."""

import pytest

from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.volume_backups.commands import (
    AcceptLostBackups,
    CheckBackups,
    DeleteBackups,
    RemoveBackupTarget,
    TuneBackups,
)

CHECK, HOUR = CheckBackups("default", "v"), 3600 * 10**9


def saved(fleet, count):
    """Make so many backups, and return their folder in the target."""
    for number in range(count):
        fleet.save(str(number))
    (folder,) = fleet.place.folders.values()
    return folder


def test_a_loss_is_reported_until_it_is_accepted(fleet):
    folder, oldest = saved(fleet, 3), fleet.listed()[0]
    del folder.backups[oldest.id]
    saved(fleet, 2)
    assert f"{oldest.name} has vanished" in fleet.finish(CHECK).error
    assert fleet.problems() == ["backup-vanished"]
    fleet.done(AcceptLostBackups("default", "v"))
    assert (fleet.finish(CHECK).state, fleet.problems()) == ("done", [])


def test_a_backup_that_comes_back_or_was_deleted_is_no_loss(fleet):
    folder, (first, second, _) = saved(fleet, 3), fleet.listed()
    hidden = folder.backups.pop(first.id)
    fleet.finish(DeleteBackups("default", "v", second.id))
    assert fleet.problems() == ["backup-vanished"]
    folder.backups[first.id] = hidden
    assert (fleet.finish(CHECK).state, fleet.problems()) == ("done", [])


@pytest.mark.usefixtures("no_bin")
def test_the_loss_of_a_deleted_volumes_last_backup_stays_with_the_target(fleet):
    saved(fleet, 1).backups.clear()
    fleet.finish(DeleteVolume("default", "v"))
    fleet.finish(CHECK)
    assert (fleet.listed(), fleet.problems()) == ([], ["backup-vanished"])
    fleet.done(RemoveBackupTarget("default"))
    assert fleet.problems() == []


def test_a_loss_during_the_time_with_another_target_is_reported(fleet):
    folder, oldest = saved(fleet, 2), fleet.listed()[0]
    fleet.set_up(address="/other")
    del folder.backups[oldest.id]
    fleet.set_up()
    assert fleet.problems() == ["backup-vanished"]


def test_the_host_of_an_append_only_target_may_prune_what_has_expired(fleet):
    fleet.place.append_only = True
    fleet.done(TuneBackups("default", every=HOUR, keep=HOUR))
    folder = saved(fleet, 1)
    fleet.live(5 * 3600)
    del folder.backups[fleet.listed()[0].id]
    assert fleet.finish(CHECK).state == "done"


def test_another_cluster_may_prune_its_backups_but_not_lose_them_all(fleet):
    folder, other = saved(fleet, 5), SavingFleet(fleet.places, begun_later=5)
    other.set_up(secrets={"RESTIC_PASSWORD": "drawn"})
    del folder.backups[fleet.listed()[0].id]
    assert other.finish(CHECK).state == "done"
    folder.backups.clear()
    other.set_up()
    assert other.problems() == ["backup-vanished"]


def test_another_cluster_does_not_prune_its_newest_backup(fleet):
    folder, other = saved(fleet, 4), SavingFleet(fleet.places, begun_later=5)
    other.set_up(secrets={"RESTIC_PASSWORD": "drawn"})
    del folder.backups[fleet.listed()[-1].id]
    assert "has vanished" in other.finish(CHECK).error
