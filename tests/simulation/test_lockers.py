"""Programs wait in line while servers fail, and the simulator finds the mistakes that a line could have."""

from functools import cache

import pytest

from tests.simulation.run import draw_plan, run
from volstore.registry.api.claims import lines
from volstore.registry.api.volumes import watch
from volstore.registry.core.store.outcomes import Outcomes

_KINDS = {"deaf": 2.0, "between-two": 2.0, "kill": 3.0}


def plan(seed):
    changes = {"registry": True, "lockers": 5, "clients": 2, "nodes": 3}
    return draw_plan(seed, kinds=lambda _random: dict(_KINDS), changes=changes)


@cache
def without_a_mistake(seed):
    return run(plan(seed))


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_waiters_get_their_turns_in_order_and_none_starves(seed):
    assert without_a_mistake(seed).violation is None


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("place", "name", "mistake", "invariant"),
    [
        (lines, "insort", lambda waiters, waiter, key: waiters.insert(0, waiter), "turns go in order"),
        (watch, "disk_of", lambda volume: None, "no lost turn"),
        (
            lines,
            "_check",
            lambda state, claim: lines.named.Grant(state.volume("default", "locked"), set(), None),
            "a turn is for a free volume",
        ),
        (Outcomes, "is_superseded", lambda *_: False, "keys are kept"),
    ],
)
def test_a_mistake_is_found(monkeypatch, place, name, mistake, invariant):
    assert without_a_mistake(1).violation is None
    monkeypatch.setattr(place, name, mistake)
    assert run(plan(1)).violation[0] == invariant
