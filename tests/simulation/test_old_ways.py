"""Puts back old faults of `cluster` with slow links and transient errors. The simulator must find them."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import pytest

from tests.simulation.old_ways import (
    OldWay,
    any_log_is_believed,
    commands_are_written_again,
    disks_forget_what_is_committed,
    rounds_are_forgotten,
    unreadable_snapshots_end,
)
from tests.simulation.run import Plan, draw_plan, run


@dataclass(frozen=True, slots=True)
class Once:
    """One of `seeds` shows `way` by breaking `invariant`; the first does at present."""

    way: OldWay
    seeds: range
    invariant: str
    kinds: Mapping[str, float]
    changes: Mapping[str, object] = field(default_factory=dict)

    def plan(self, seed: int) -> Plan:
        return draw_plan(seed, kinds=lambda _random: dict(self.kinds), changes=self.changes)


ONCE = (
    Once(
        rounds_are_forgotten,
        range(1001, 1021),
        "a reachable follower catches up",
        {"long-line": 4},
        {"think": 0.02, "clients": 8, "nodes": 3},
    ),
    Once(
        commands_are_written_again,
        range(1000, 1020),
        "written once",
        {"long-line": 4, "crowd": 4, "slow-disk": 4},
        {"think": 0.05, "nodes": 3},
    ),
    Once(
        unreadable_snapshots_end,
        range(1000, 1020),
        "fail-stop",
        {"unreadable": 12, "kill": 6, "pause": 4},
        {"think": 0.05, "snapshot_entries": 20, "trailing_entries": 0},
    ),
    Once(any_log_is_believed, range(1000, 1020), "a disk that went back is refused", {"go-back": 4}),
    Once(disks_forget_what_is_committed, range(1000, 1020), "committed stays", {"all-go-back": 3}, {"nodes": 3}),
)


@pytest.mark.nightly
@pytest.mark.parametrize("once", ONCE, ids=lambda once: once.way.__name__)
def test_old_faults_are_found_by_seeds_that_pass_now(once: Once, monkeypatch: pytest.MonkeyPatch) -> None:
    for seed in once.seeds:
        with monkeypatch.context() as patch:
            once.way(patch)
            shown = run(once.plan(seed))
        found = shown.violation
        if found is not None:
            assert found[0] == once.invariant, f"seed {seed}: {found}"
            assert run(once.plan(seed).shortened(shown.seconds)).violation is None, f"seed {seed}"
            return
    pytest.fail(f"none of {once.seeds} shows it")


@pytest.mark.parametrize("once", ONCE, ids=lambda once: once.way.__name__)
def test_each_old_fault_stays_mended(once: Once) -> None:
    """This is the run that finds the fault when it is put back."""
    assert run(once.plan(once.seeds[0])).violation is None
