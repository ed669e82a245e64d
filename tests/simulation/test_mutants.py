"""The simulator finds each hole that is open again, and nothing where all are closed."""

import inspect

import pytest

from cluster.engine import Engine
from tests.simulation import holes
from tests.simulation.mutants import MUTANTS, Mutant
from tests.simulation.run import run


def test_every_hole_has_its_mutant() -> None:
    found = {name for name, one in inspect.getmembers(holes, inspect.isfunction) if one.__module__ == holes.__name__}
    assert sorted(mutant.hole.__name__ for mutant in MUTANTS) == sorted(found)


@pytest.mark.nightly
def test_a_hole_is_open_in_its_own_run_only() -> None:
    mutant = next(mutant for mutant in MUTANTS if mutant.hole is holes.send_before_sync)
    before = (Engine.send, Engine.countable)
    run(mutant.plan(mutant.seeds[0], open=True))
    assert (Engine.send, Engine.countable) == before


@pytest.mark.nightly
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.hole.__name__)
def test_an_open_hole_is_found_by_seeds_that_pass_where_it_is_closed(mutant: Mutant) -> None:
    for seed in mutant.seeds:
        shown = run(mutant.plan(seed, open=True))
        found = shown.violation
        if found is not None:
            assert found[0] in mutant.invariants, f"seed {seed}: {found}"
            assert run(mutant.plan(seed, open=False).shortened(shown.seconds)).violation is None, f"seed {seed}"
            return
    pytest.fail(f"none of {mutant.seeds} finds {mutant.hole.__name__}")


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.hole.__name__)
def test_each_hole_stays_closed(mutant: Mutant) -> None:
    """This is the run that finds the hole while it is open."""
    assert run(mutant.plan(mutant.seeds[0], open=False)).violation is None
