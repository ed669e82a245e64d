"""Which snapshots a schedule may delete. tests/registry/core/classes/ runs whole schedules."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import Fleet
from volstore.registry.api.events.summaries import change_words
from volstore.registry.api.volumes.histories import changes_of
from volstore.registry.core.kept.commands import RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import DeleteSnapshot, DeleteVolume, TakeSnapshots, WantedSnapshot
from volstore.registry.core.lifecycle.rows import full_snapshot
from volstore.registry.core.schedules.running import expired
from volstore.registry.core.volumes.commands import DeregisterVolume

SECOND = 10**9
REVERT, BRING_BACK = RevertVolume("default", "v", "0"), RestoreVolume("default", "v", new_id="former")


def take(fleet, kinds, first=0):
    """Take a snapshot for each letter, ten seconds apart: scheduled, by hand, unready, or being deleted."""
    rows = []
    for number, kind in enumerate(kinds, first):
        fleet.pass_(10)
        fleet.done(TakeSnapshots("default", (WantedSnapshot("v", str(number)),)))
        fleet.work()
        rows.append(row := fleet.state.lifecycle.snapshot_named("p", "default", str(number)))
        fleet.state.lifecycle.put_snapshot(replace(row, scheduled=kind != "h", ready=kind != "u"))
    for row in [row for row, kind in zip(rows, kinds, strict=True) if kind == "d"]:
        fleet.done(DeleteSnapshot("default", "p", row.id))


def test_a_scheduled_snapshot_is_in_the_history_once_somebody_deletes_it():
    fleet = Fleet()
    fleet.create()
    take(fleet, "d")
    fleet.work()
    assert change_words(changes_of(fleet.state, "default", "v")[-1]) == "snapshot 0 deleted"


def due(fleet, seconds=1):
    return "".join(row.name for row in expired(fleet.state, fleet.volume("v"), seconds * SECOND))


@pytest.mark.parametrize(
    ("kinds", "keep", "names"),
    [
        ("ss", 1, ""),
        ("sssss", 1, "01"),
        ("sssss", 30, "0"),
        ("hssss", 1, "1"),
        ("usss", 1, "0"),
        ("suss", 1, ""),
        *((f"ssss{kind * 2}", keep, names) for kind in "hud" for keep, names in ((1, "0"), (30, ""))),
    ],
)
def test_only_usable_scheduled_snapshots_displace_older_ones(kinds, keep, names):
    fleet = Fleet()
    fleet.create()
    take(fleet, kinds)
    assert due(fleet, keep) == names


@pytest.mark.parametrize(
    ("steps", "names"),
    [
        ([REVERT], "1"),
        ([REVERT, BRING_BACK], ""),
        ([REVERT, BRING_BACK, DeregisterVolume("default", "former")], ""),
        ([DeleteVolume("default", "v", despite_snapshots=True)], ""),
    ],
)
def test_the_snapshots_of_a_former_disk_expire_only_if_a_revert_has_discarded_that_disk(steps, names):
    fleet = Fleet()
    fleet.create()
    take(fleet, "hs")
    for step in steps:
        fleet.done(step)
        fleet.work()
    if fleet.state.volume("default", "v") is None:
        fleet.create()
    take(fleet, "ss", first=2)
    assert due(fleet) == ""
    take(fleet, "s", first=4)
    assert due(fleet) == names


def test_a_new_disk_with_the_external_id_of_a_deleted_disk_does_not_prune_that_disks_snapshots():
    fleet = Fleet()
    fleet.create()
    take(fleet, "sssss")
    oldest = full_snapshot(fleet.state.lifecycle.snapshot_named("p", "default", "0"))
    fleet.state.lifecycle.put_snapshot(replace(oldest, source_born=1))
    assert due(fleet) == "1"
