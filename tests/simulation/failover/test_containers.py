"""Fleets whose services are containers, which want a volume only by being refused it."""

from unittest import mock

import pytest

from tests.registry.core.machine import volume
from tests.simulation.failover.world import PLAIN, World
from volstore.registry.core.failover import demand


@pytest.mark.parametrize("seed", [0, 3])
def test_all_rules_hold(seed):
    world = World(seed, containers=True).run()
    assert world.of_containers


def power_cut_under_a_container():
    """Returns the host that has the volume half a minute later."""
    world = World(1, hosts=3, servers=3, attaches=True, devices=(PLAIN,), containers=True)
    world.of_containers = set(world.volumes)
    for id in world.volumes:
        world.machine.register(volume(id, access_mode="single-node-writer"))
    world.switch_off = lambda host, seconds, outlet: host.power_off()
    with world.running():
        world.writer("v0").power_off()
        world.pass_(30)
        return world.writer("v0")


def test_a_refused_container_gets_the_volume_of_a_dead_host():
    assert power_cut_under_a_container() is not None


@pytest.mark.nightly
def test_without_its_report_it_does_not():
    with mock.patch.object(demand, "awaits_failover", return_value=False):
        assert power_cut_under_a_container() is None
