"""The simulation keeps its promises, and notices when a rule is taken away."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.core.lifecycle.simulation import World
from volstore.core.lifecycle import creating, deleting, operations, outcomes, placement


def test_no_disk_is_doubled_lost_torn_or_left_unseen():
    seen = sum((World(seed).run() for seed in range(20)), Counter())
    assert all(seen[what] for what in ("volume", "copy", "late", "crash", "silent", "leaked")), seen


@pytest.mark.parametrize(
    ("module", "name", "instead", "broken"),
    [
        (deleting, "in_use", lambda state, volume: "", "a claimed disk is deleted"),
        (creating, "begin_again", operations.rest, "a torn copy is trusted"),
        (outcomes, "LATE", 0, "left that nothing shows"),
        (placement, "_may_return", lambda state, one: False, "left that nothing shows"),
    ],
)
def test_a_missing_rule_is_noticed(monkeypatch, module, name, instead, broken):
    monkeypatch.setattr(module, name, instead)
    with pytest.raises(AssertionError, match=broken):
        list(map(World.run, map(World, range(40))))
