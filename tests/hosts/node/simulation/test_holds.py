"""Drawn runs with holds keep every rule, and the rules of holds are missed when they are switched off."""

import pytest

from tests.hosts.node.simulation.holds import story
from tests.hosts.node.simulation.mistakes import Mistake, made
from volstore.hosts.node.holds.hold_claims import HoldClaims
from volstore.hosts.node.holds.hold_table import HoldTable
from volstore.hosts.node.reconcile.reconciler import Reconciler

FOUND = {
    12: "a request that failed undid a mount which another one had been given",
    33: "the claim of a request that was given up arrived after its release",
}
MISTAKES = {
    "claims of an earlier boot count as released": Mistake(
        Reconciler._in_this_boot,
        "not any(map(self._has_ended, attachment.claims))",
        "True",
        "nothing of a hold is mounted",
        0,
    ),
    "a claim without holds is released": Mistake(
        HoldClaims.look, "self.release(claim)", "pass", "each claim has a hold", 0
    ),
    "a claim with a hold stays": Mistake(
        HoldTable.is_used, "allocation_id in self.uses", "False", "no release under", 0
    ),
}


@pytest.mark.parametrize("seed", [0, 1, *FOUND])
def test_holds_leave_no_claim_and_nothing_of_them_is_mounted_after_a_boot(seed: int) -> None:
    broken, started = story(seed, 600)
    assert broken == ""
    assert started


@pytest.mark.nightly
@pytest.mark.parametrize("rule", MISTAKES)
def test_a_missing_rule_is_noticed(rule: str) -> None:
    mistake = MISTAKES[rule]
    with made(mistake):
        assert story(mistake.seed, mistake.seconds)[0].startswith(mistake.found)
