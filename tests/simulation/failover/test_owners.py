"""A stopped service runs nowhere, a maintenance stays on its host, and each service runs again after its start."""

from unittest import mock

import pytest

from tests.parts import nightly
from tests.simulation.failover.owners import OwnersWorld
from tests.simulation.failover.rules import Broken
from volstore.registry.core.standbys import owner, states


@pytest.mark.parametrize("seed", [0, *nightly([1, 2])])
def test_all_rules_hold(seed):
    OwnersWorld(seed).run()


@pytest.mark.nightly
@pytest.mark.parametrize(("module", "name"), [(states, "claim_refusal"), (states, "obstacle"), (owner, "_release")])
def test_a_breach_is_found(module, name):
    with mock.patch.object(module, name, return_value=""), pytest.raises(Broken, match=r"^(stopped|maintenance):"):  # noqa: PT012
        for seed in range(10):
            OwnersWorld(seed, hosts=3).run()
