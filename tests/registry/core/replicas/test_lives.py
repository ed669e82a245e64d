"""Runs the simulator of whole lives (lives.py)."""

from collections import Counter

import pytest

from tests.registry.core.replicas.lives import Lives
from volstore.registry.core.replicas import epochs, following


def run(seeds):
    accepted = Counter()
    for seed in seeds:
        lives = Lives(seed)
        try:
            lives.run(300)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        accepted += lives.accepted
    return accepted


def test_some_lives_keep_the_promises():
    assert run(range(4)).keys() >= {"ReportNewDisk", "ReplaceCopy", "take-over"}


def test_many_lives_keep_the_promises_and_take_every_road():
    roads = {"ExpandVolume", "EmptyBin", "RestoreVolume", "ReplaceCopy", "UseCopy", "RestoreBackup", "RecallPair"}
    assert (+run(range(4, 60))).keys() >= roads | {"RemoveLostNode"}


@pytest.mark.parametrize(
    ("module", "name"), [(following, "_follow_demand"), (following, "_may_erase"), (epochs, "update_volumes")]
)
def test_a_missing_rule_breaks_a_promise(module, name, monkeypatch):
    monkeypatch.setattr(module, name, lambda *arguments: True)
    with pytest.raises(AssertionError):
        run(range(100))
