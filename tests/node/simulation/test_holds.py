"""Drawn runs with holds keep every rule, and the rules of holds are missed when they are switched off."""

from __future__ import annotations

import pytest

from tests.node.simulation.holds import HoldsWorld
from tests.node.simulation.mistakes import Mistake, made
from volstore.node.frontends.hold_claims import HoldClaims, ThisBoot
from volstore.node.frontends.holds import Holds

MISTAKES = {
    "claims of an earlier boot count as released": Mistake(
        ThisBoot._now, "not any(map(self._has_ended, one.claims))", "True", "nothing of a hold is mounted", 0
    ),
    "a claim without holds is released": Mistake(
        HoldClaims.look, "self.release(claim)", "pass", "each claim has a hold", 0
    ),
    "a claim with a hold stays": Mistake(Holds._is_used, "allocation_id in self._uses", "False", "no release under", 0),
}


@pytest.mark.parametrize("seed", range(4))
def test_holds_leave_no_claim_and_nothing_of_them_is_mounted_after_a_boot(seed: int) -> None:
    world = HoldsWorld(seed)
    assert world.run(900) == ""
    assert world.started


@pytest.mark.parametrize("rule", MISTAKES)
def test_a_missing_rule_is_noticed(rule: str) -> None:
    mistake = MISTAKES[rule]
    with made(mistake):
        assert HoldsWorld(mistake.seed).run(mistake.seconds).startswith(mistake.found)
