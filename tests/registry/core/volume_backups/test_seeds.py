"""The simulation of backups keeps its promises, and notices faults that are planted in the rules."""

from collections import Counter

import pytest

from tests.registry.core.volume_backups.shared_target import SharedTarget
from tests.registry.core.volume_backups.simulation import World
from volstore.registry.core.volume_backups import expiry, ownership, restoring, upkeep

_MUST_HAPPEN = ("backup", "backup-restore", "backup-check", "pruned", "restored", "MoveByCopy", "RevertToBackup")
_MUST_HAPPEN += ("CreateFromBackup", "DeleteBackups", "RestoreVolume", "RevertToKept", "CancelVolumeOperation")


def test_listed_backups_restore_and_no_volume_is_torn():
    seen = sum((World(seed).run() for seed in range(12)), Counter())
    assert [what for what in _MUST_HAPPEN if not seen[what]] == []


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("module", "name", "fault", "finding"),
    [
        (expiry, "NEWEST_KEPT", 1, "newest backups was pruned"),
        (upkeep, "_marked", lambda repository, ids, leaving: repository, "can't be restored"),
        (restoring, "_dispose", lambda state, row: None, "temporary volume stays|never ends"),
    ],
)
def test_a_planted_fault_is_noticed(monkeypatch, module, name, fault, finding):
    monkeypatch.setattr(module, name, fault)
    with pytest.raises(AssertionError, match=finding):
        sum((World(seed).run() for seed in range(12)), Counter())


def test_two_clusters_and_a_person_share_a_target():
    seen = sum((SharedTarget(seed).run() for seed in range(9)), Counter())
    wanted = "repaired", "removed", "visited", "pruned", "DeleteBackups by name", "DeleteOthersBackups by name"
    assert [what for what in wanted if not seen[what]] == []


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("name", "fault"), [("cluster_name", lambda state: "0" * 8), ("with_claims", lambda state, row, claims: row)]
)
def test_a_planted_fault_about_owners_is_noticed(monkeypatch, name, fault):
    monkeypatch.setattr(ownership, name, fault)
    with pytest.raises(AssertionError, match=r"owner is mistaken|another cluster's backups"):
        sum((SharedTarget(seed).run() for seed in range(9)), Counter())
