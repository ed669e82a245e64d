"""The rules hold on fixed seeds, each breach is found, and some stories keep their budgets in virtual time."""

from __future__ import annotations

import pytest

from tests.core.machine import node, put_node
from tests.simulation.failover.breaches import BREACHES, made
from tests.simulation.failover.hosts import FAILS, HANGS, LATE, WORKS
from tests.simulation.failover.rules import Broken
from tests.simulation.failover.world import MOODS, World
from volstore.core.failover.commands import DeleteFenceDevice
from volstore.server.leader.heartbeats import HeartbeatSettings

FOUND_BY = {
    "a failed program frees": 3,
    "off needs no status": 7,
    "nobody needs to wait": 7,
    "a host gets work during its fence": 8,
    "a fence ends while a program may run": 3,
    "manual volumes count": 4,
    "several at a time": 8,
    "the pause is ignored": 7,
    "down in the state is enough": 9,
    "a paused leader trusts its timers": 19,
}
"""Where to begin, to save time. A change of the product may move a find to a later seed."""


@pytest.mark.parametrize("seed", [0, 3, 4, 7, 8])
def test_all_rules_hold(seed):
    assert World(seed).run().state.failover.fences


@pytest.mark.parametrize("name", BREACHES)
def test_a_breach_is_found(name):
    first = FOUND_BY.get(name, 0)
    with made(name):
        for seed in range(first, first + 80):
            try:
                World(seed, moods=(LATE,) if name == "a late answer counts" else MOODS).run()
            except Broken as broken:
                if str(broken).startswith(BREACHES[name][0]):
                    return
    pytest.fail("no seed has found it")


def story(hosts=3, servers=3, seed=0):
    world = World(seed, hosts=hosts, servers=servers, attaches=True)
    world.switch_off = lambda host, seconds: host.power_off()  # and nobody switches it on
    return world.running()


def fenced(world):
    return [fence.node_id for fence in world.state.failover.fences if fence.state == "off"]


@pytest.mark.parametrize("seed", range(6))
def test_a_service_is_back_within_its_budget(seed):
    """A real host also needs time to mount, and to start the service: 5 s are left for that."""
    with story(seed=seed) as world:
        victim = world.writer("v0")
        budget = 25 if world.leader.host is victim else 15
        world.pass_(seed * 0.4)
        victim.power_off()
        world.pass_(budget)
        assert (world.writer("v0").name in ("h1", "h2"), fenced(world)) == (True, ["h0"])


def test_a_service_is_back_within_its_budget_when_the_leader_dies_with_it():
    with story(hosts=4) as world:
        victim = world.leader.host
        victim.power_off()
        world.pass_(25)
        assert world.writer(victim.name.replace("h", "v"))


@pytest.mark.parametrize("seconds", [4.9, 11, 60])
@pytest.mark.parametrize(("servers", "paused"), [(1, 1), (3, 2), (3, 3)])
def test_nobody_is_fenced_for_a_paused_leader_or_a_lost_quorum(servers, paused, seconds):
    with story(servers=servers) as world:
        for host in world.members[:paused]:
            world.pause_server(host, seconds)
        world.pass_(seconds + 30)
        assert not world.state.failover.fences
        assert [world.writer(id).name for id in world.volumes] == list(world.hosts)


def test_hosts_that_died_together_hold_the_brake_before_all_are_down():
    with story(hosts=4, servers=1) as world:
        world.operator(DeleteFenceDevice("h3"))  # so it is marked down much later
        world.pass_(3)
        for name in ("h1", "h3"):
            world.hosts[name].link(False)
        world.pass_(60)
        assert not world.state.failover.fences
        world.hosts["h3"].link(True)
        world.pass_(20)
        assert fenced(world) == ["h1"]


def test_the_last_host_to_be_heard_after_an_outage_is_not_fenced():
    with story(hosts=4, servers=1) as world:
        for name, seconds in (("h1", 35), ("h2", 30), ("h3", 30)):
            world.hosts[name].link(False)
            world.later(seconds, world.hosts[name].link, True)
        world.pass_(60)
        assert not world.state.failover.fences


def test_fenced_hosts_that_stay_off_do_not_hold_the_brake():
    with story(hosts=4, servers=1) as world:
        for name in ("h1", "h2"):
            world.hosts[name].power_off()
            world.pass_(20)
        assert fenced(world) == ["h1", "h2"]


def test_a_broken_device_holds_up_no_other_fence():
    with story(hosts=7, servers=1) as world:
        world.hosts["h1"].device = FAILS
        for name in ("h1", "h4"):
            world.hosts[name].power_off()
        world.pass_(20)
        assert fenced(world) == ["h4"]
        world.hosts["h1"].device = WORKS
        world.pass_(35)
        assert sorted(fenced(world)) == ["h1", "h4"]


def test_a_device_that_hangs_takes_turns_with_another_fence():
    with story(hosts=7, servers=1) as world:
        world.hosts["h1"].device = HANGS
        for name, seconds in (("h1", 20), ("h4", 110)):
            world.hosts[name].power_off()
            world.pass_(seconds)
        assert fenced(world) == ["h4"]


def test_only_nodes_with_an_agent_get_shorter_times():
    with story() as world:
        world.operator(put_node(node("plain")))
        world.operator(DeleteFenceDevice("h2"))
        plain, agent, device = (HeartbeatSettings().timing(world.state, id, 4, 20.0) for id in ("plain", "h2", "h0"))
    assert (plain.grace, plain.patience, agent.grace, agent.patience) == (10, 300, 10, 30)
    assert (10 <= plain.ttl < 20, 10 <= agent.ttl < 20, device) == (True, True, (4, 8, 20))
