"""A sick holder is left within its budget, and nobody is switched off for the storage's or a service's own fault."""

from unittest import mock

import pytest

from tests.parts import nightly
from tests.simulation.failover.rules import Broken
from tests.simulation.failover.services import SickWorld
from volstore.hosts.node.frontends import service_reports
from volstore.registry.core.standbys import services, sickness

BREACHES = {
    "no standby needs to reach the storage": (sickness, "witness", lambda state, service: True),
    "a holder gets no time to recover": (service_reports, "RECOVERY_SECONDS", 0.1),
}


@pytest.mark.parametrize("seed", [0, *nightly([1, 2])])
def test_all_rules_hold(seed):
    SickWorld(seed).run()


@pytest.mark.nightly
@pytest.mark.parametrize("name", BREACHES)
def test_a_breach_is_found(name):
    with mock.patch.object(*BREACHES[name]), pytest.raises(Broken, match=r"^well"):  # noqa: PT012
        for seed in range(20):
            SickWorld(seed, hosts=3, faults=("outage",)).run()


@pytest.mark.nightly
def test_an_exit_that_ends_the_count_of_failures_is_found():
    with mock.patch.object(services, "_must_run", return_value=False), pytest.raises(Broken, match=r"^count"):
        SickWorld(0, hosts=3, faults=("checks",)).run()


@pytest.mark.parametrize("seed", [0, *nightly([1, 2])])
def test_a_service_leaves_dead_storage_within_its_budget(seed):
    """Of the 60 s, 5 are left for the pause between two checks, and 5 for the mount and the start."""
    with SickWorld(seed, hosts=3, servers=3, attaches=True).running() as world:
        victim = world.writer("v0")
        world.cut_path(victim, 1000)
        world.switch_off = lambda host, seconds, outlet: host.power_off()
        world.pass_(50)
        assert world.writer("v0") not in (None, victim)
        assert [host for host in world.hosts.values() if not host.powered] == [victim]
