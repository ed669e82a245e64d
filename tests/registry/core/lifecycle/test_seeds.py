"""The simulation keeps its promises, and notices each fault that is planted in the rules."""

from collections import Counter

import pytest

from tests.registry.core.lifecycle.planted import FAULTS, PROTECTING
from tests.registry.core.lifecycle.simulation import World

_MUST_HAPPEN = ("volume", "copy", "snapshot", "late", "crash", "silent", "leaked", "pruned", "purged", "restored")
_MUST_HAPPEN += ("reverted", "DeregisterVolume", "RestoreVolume", "EmptyBin", "CancelVolumeOperation")
_MUST_HAPPEN += ("held at a restore", "at stake", "MakeRoom", "marked")


def test_no_bytes_are_lost_mixed_up_torn_or_left_unseen():
    seen = sum((World(seed).run() for seed in range(40)), Counter())
    assert [what for what in _MUST_HAPPEN if not seen[what]] == []


def test_a_disk_that_a_revert_takes_from_the_bin_is_safe():
    acts = ["calm", "create_from_class", "take_snapshot", "revert", "revert", "delete", "undo", "undo"]
    seen = sum((World(seed, acts).run() for seed in range(12)), Counter())
    assert min(seen["RevertToKept"], seen["restored"]) > 0


def test_no_protected_disk_is_deleted():
    seen = sum((World(seed, [*PROTECTING.split(), "take_snapshot", "revert"]).run() for seed in range(15)), Counter())
    assert min(seen["SetFacts"], seen["restored"]) > 0


def test_no_disk_is_lost_or_shared_when_volumes_get_other_names_and_labels():
    acts = ["create", "create", "edit", "edit", "mount", "deregister", "bring_back", "delete", "copy"]
    seen = sum((World(seed, acts).run() for seed in range(12)), Counter())
    assert min(seen["renamed"], seen["RestoreVolume"], seen["restored"]) > 0


def test_no_disk_is_lost_or_shared_when_plans_move_volumes():
    acts = ["create", "create_from_class", "move", "move", "mount", "deregister", "delete", "take_snapshot", "schedule"]
    seen = sum((World(seed, acts).run() for seed in range(12)), Counter())
    assert min(seen["ApplyPlan"], seen["restored"]) > 0


def test_a_dialog_deletes_only_the_disk_that_it_showed_and_as_it_said():
    acts = ["create", "create_from_class", "delete", "revert", "bring_back", "change_bin", "hesitate", "hesitate"]
    seen = sum((World(seed, acts).run() for seed in range(12)), Counter())
    assert min(seen["OnlyIf"], seen["restored"]) > 0


@pytest.mark.nightly
@pytest.mark.parametrize("name", FAULTS)
def test_a_planted_fault_is_noticed(monkeypatch, name):
    assert FAULTS[name].finding_seed(monkeypatch) is not None
