"""The rules hold on fixed seeds, each breach is found, and some stories keep their budgets in virtual time."""

import pytest

from tests.parts import nightly
from tests.registry.core.machine import node, put_node
from tests.simulation.failover.breaches import BREACHES, made
from tests.simulation.failover.hosts import FAILS, HANGS, IDLE, LATE, WORKS
from tests.simulation.failover.rules import Broken
from tests.simulation.failover.world import FALLBACK, GUEST, PLAIN, RARE_FAULTS, RESTARTS, TWO_SUPPLIES, World
from volstore.registry.core.failover.commands import DeleteFenceDevice, PauseFailover
from volstore.registry.core.failover.host_commands import ReportAgent, RequestPowerOff
from volstore.registry.health.services.failover import of_failover
from volstore.registry.server.leader.heartbeats import HeartbeatSettings

FOUND_BY = {
    "a suspended guest is off": 2,
    "the quorum doesn't count": 5,
    "any number in a row": 3,
    "no time to boot": 4,
    "a stopped agent is a dead host": 3,
    "several at a time": 3,
    "a paused leader trusts its timers": 1,
}
"""Where to begin, to save time. A change of the product may move a find to a later seed."""
ONE_HOST = {"faults": ("one",), "moods": (WORKS,), "servers": 1}
FOUND_WITH = {
    "a failed program frees": {"faults": ("one",), "moods": (FAILS,)},
    "off needs no status": {"faults": ("one",), "moods": (IDLE,)},
    "a suspended guest is off": {**ONE_HOST, "devices": (GUEST,)},
    "one power supply is enough": {**ONE_HOST, "devices": (TWO_SUPPLIES,)},
    "a queue shares as its access mode does": {"faults": ("second writer",), "hosts": 4},
    "an automatic volume shares": {"faults": ("move",), "hosts": 7, "containers": True},
    "a doubtful device is trusted": {"faults": ("wrong plug",), "moods": (WORKS,), "hosts": 4},
    "a stop is announced only once": {"faults": ("unheard stop",), "moods": (WORKS,), "hosts": 4},
    "a host without a link is called": {"faults": ("no link",), "hosts": 3},
    "a twin is used": {**ONE_HOST, "faults": ("twin",)},
    "the quorum doesn't count": {**ONE_HOST, "hosts": 3},
    "any number in a row": {"faults": ("rollout",), "moods": (WORKS,), "hosts": 4, "servers": 1, "devices": (PLAIN,)},
    "no time to boot": {"faults": ("cold start",), "hosts": 3},
    "a stopped agent is a dead host": ONE_HOST,
    "a late answer counts": {"faults": ("one",), "moods": (LATE,), "devices": (PLAIN,)},
    "a host gets work during its fence": {"faults": ("one", "move"), "moods": (HANGS,)},
    "a fence ends while a program may run": {"faults": ("one",), "moods": (HANGS,), "devices": (PLAIN,)},
    "a fence is lifted without a new boot": ONE_HOST,
    "manual volumes count": {**ONE_HOST, "hosts": 3},
    "nobody needs to wait": {**ONE_HOST, "hosts": 7},
    "several at a time": {"faults": ("two",), "moods": (HANGS,), "hosts": 7, "servers": 1},
    "no brake": {"faults": ("many",), "hosts": 7, "servers": 1},
    "only hosts that are down count as silent": {"faults": ("many",), "hosts": 7, "servers": 1},
    "the pause is ignored": {**ONE_HOST, "faults": ("pause",)},
    "down in the state is enough": {"faults": ("word",)},
    "a paused leader trusts its timers": {"faults": ("server", "many"), "servers": 1, "hosts": 4, "moods": (WORKS,)},
    "a new leader has no patience": {"faults": ("server", "leader"), "servers": 3},
}
"""The worlds in which each breach shows soon."""


@pytest.mark.parametrize("seed", [0, 8, 33, 81])
def test_all_rules_hold(seed):
    assert World(seed).run().state.failover.fences


@pytest.mark.parametrize("servers", [1, 3])
@pytest.mark.parametrize("fault", RARE_FAULTS)
def test_all_rules_hold_with_a_rare_fault(fault, servers):
    World(0, hosts=4, servers=servers, moods=(WORKS,), faults=(fault,)).run()


@pytest.mark.nightly
@pytest.mark.parametrize("name", BREACHES)
def test_a_breach_is_found(name):
    first = FOUND_BY.get(name, 0)
    with made(name):
        for seed in range(first, first + 40):
            try:
                World(seed, **FOUND_WITH[name]).run()
            except Broken as broken:
                if str(broken).startswith(BREACHES[name][0]):
                    return
    pytest.fail("no seed has found it")


def story(hosts=3, servers=3, seed=0, device=PLAIN):
    world = World(seed, hosts=hosts, servers=servers, attaches=True, devices=(device,))
    world.switch_off = lambda host, seconds, outlet: host.power_off()  # and nobody switches it on
    return world.running()


def fenced(world):
    return [fence.node_id for fence in world.state.failover.fences if fence.state == "off"]


def health(world):
    return " | ".join(problem.text for problem in of_failover(world.state))


@pytest.mark.parametrize("seed", [0, 1, *nightly(range(2, 6))])
def test_a_service_is_back_within_its_budget(seed):
    """The 15 s also hold if the leader was on the host."""
    with story(seed=seed) as world:
        victim = world.writer("v0")
        world.pass_(seed * 0.4)
        victim.power_off()
        world.pass_(15)
        assert (world.writer("v0").name in ("h1", "h2"), fenced(world)) == (True, ["h0"])


@pytest.mark.parametrize("seed", [0, 1, *nightly(range(2, 6))])
def test_a_service_is_back_within_its_budget_when_the_leader_dies_with_it(seed):
    with story(hosts=4, seed=seed) as world:
        victim = world.leader.host
        victim.power_off()
        world.pass_(15)
        assert world.writer(victim.name.replace("h", "v"))


def test_the_host_of_the_last_leader_gets_the_full_time_after_a_long_outage():
    with story(hosts=4) as world:
        last = world.leader.host
        for host in world.members:
            host.link(False)
            world.later(25 if host is last else 10, host.link, True)
        world.pass_(60)
        assert not world.state.failover.fences


def test_a_device_that_said_on_proves_a_power_cut_that_its_check_has_just_seen():
    with story(hosts=4, servers=1) as world:
        world.hosts["h1"].power_off()
        for name in ("h2", "h3"):  # A node agent checks its devices when it starts.
            world.hosts[name].stop_agent()
            world.hosts[name].start_agent()
        world.pass_(15)
        assert fenced(world) == ["h1"]


def test_a_host_that_outlives_a_requested_power_off_and_then_falls_silent_keeps_its_volume():
    with story(hosts=4, servers=1) as world:
        host = world.hosts["h1"]
        world.switch_off = lambda host, seconds, outlet: host.outlets.update({outlet: False})
        assert world.operator(RequestPowerOff("h1"))
        world.pass_(6)
        host.link(False)
        world.pass_(40)
        assert (world.writer("v1"), "may have hit another machine" in health(world)) == (host, True)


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


def test_fenced_hosts_that_stay_off_limit_the_next_fence_until_an_operator_allows_it():
    with story(hosts=4, servers=1) as world:
        for name in ("h1", "h2"):
            world.hosts[name].power_off()
            world.pass_(30)
        assert (fenced(world), "as many hosts within an hour as they may" in health(world)) == (["h1"], True)
        world.operator(PauseFailover(False))
        world.pass_(5)
        assert fenced(world) == ["h1", "h2"]


def test_the_limit_on_fences_in_a_row_ends_after_an_hour():
    with story(hosts=4, servers=1) as world:
        for name, seconds in (("h1", 3500), ("h2", 60)):
            world.hosts[name].power_off()
            world.pass_(seconds)
        assert fenced(world) == ["h1"]
        world.rules.an_hour_has_passed()
        world.pass_(80)
        assert fenced(world) == ["h1", "h2"]


def test_no_fence_takes_the_quorum_not_even_on_request():
    with story(hosts=7) as world:
        world.hosts["h0"].power_off()
        world.pass_(30)
        world.hosts["h1"].stop_agent()
        world.pass_(60)
        assert (fenced(world), "only 1 of 3 servers would be left" in health(world)) == (["h0"], True)
        assert world.operator(RequestPowerOff("h1"))
        world.pass_(5)
        assert "bring back server-h0" in world.state.failover.notes_of("h1").request_ending
        world.hosts["h0"].power_on()
        world.pass_(40)
        assert (fenced(world), world.state.failover.notes_of("h1").quorum_brake) == (["h1"], "")


@pytest.mark.parametrize("on_request", [False, True])
def test_a_server_that_was_just_switched_off_does_not_count_for_the_next_fence(on_request):
    with story(hosts=7) as world:
        for host in world.members:
            if host is world.leader.host:
                continue
            if on_request:
                assert world.operator(RequestPowerOff(host.name))
            else:
                host.stop_agent()
        world.pass_(60)
        assert (len(fenced(world)), sum(host.powered for host in world.members)) == (1, 2)


@pytest.mark.parametrize("servers", [1, 3])
def test_a_host_gets_time_to_boot_after_the_site_was_shut_down_in_order(servers):
    """The last host to shut down finds no quorum, so it keeps its volumes and can't say that it shuts down."""
    with story(hosts=3 if servers == 3 else 4, servers=servers) as world:
        last, others = world.hosts["h1"], [host for name, host in world.hosts.items() if name != "h1"]
        for host in others:
            host.stop_agent()
            assert world.operator(ReportAgent(host.name, "shut-down"))
        for host in world.hosts.values():
            host.power_off()
        world.pass_(60)
        for host in others:
            host.power_on()
        last.power_on(200)
        world.pass_(230)
        assert (len(world.state.failover.fences), last.boots) == (0, 2)


def test_a_second_cold_start_gives_the_time_to_boot_again():
    with story(hosts=4, servers=1) as world:
        for seconds, others_boot in ((400, 10_000), (150, 1)):
            for name in ("h1", "h2", "h3"):
                world.hosts[name].power_off()
            world.pass_(20)
            for name, boot_seconds in (("h1", 10_000), ("h2", others_boot), ("h3", 1)):
                world.hosts[name].power_on(boot_seconds)
            world.pass_(seconds)
        assert not world.state.failover.fences


@pytest.mark.parametrize(("boot_seconds", "is_fenced"), [(200, False), (10_000, True)])
def test_after_a_cold_start_a_host_gets_time_to_boot_whoever_leads(boot_seconds, is_fenced):
    with story() as world:
        world.cold_start({"h0": boot_seconds, "h1": 1, "h2": 4})
        world.pass_(40)
        world.pause_server(world.leader.host, 5)
        world.pass_(150)
        assert (len(world.state.failover.fences), "5 minutes to boot" in health(world)) == (0, True)
        world.rules.cold_start_is_over()
        world.pass_(170)
        assert (fenced(world), bool(world.writer("v0"))) == (["h0"] * is_fenced, True)


def test_a_device_stays_trusted_when_its_host_is_ready_only_because_no_leader_has_missed_it():
    with story() as world:
        world.cold_start({"h0": 10_000, "h1": 1, "h2": 1})
        world.later(10.5, world.hosts["h0"].power_off)
        for _ in range(6):
            world.pass_(15)
            world.pause_server(world.leader.host, 2)
        device = world.state.failover.devices.get("h0")
        assert ({check.result for check in device.checks}, device.untrusted) == ({"off"}, False)


@pytest.mark.parametrize("device", [PLAIN, GUEST, TWO_SUPPLIES, FALLBACK])
def test_a_host_that_is_heard_is_switched_off_on_request(device):
    with story(hosts=4, servers=1, device=device) as world:
        assert world.operator(RequestPowerOff("h1", reason="its disk hangs"))
        world.pass_(16)
        assert (fenced(world), world.hosts["h1"].boots, world.writer("v1").name) in [
            (["h1"], 1, n) for n in ("h2", "h3")
        ]
        assert world.state.failover.fence_of("h1").cause == "an operator asked for it: its disk hangs"
        assert not world.state.failover.notes


def test_a_device_that_switches_another_machine_frees_nothing_and_is_not_used_again():
    with story(hosts=4, servers=1) as world:
        host = world.hosts["h1"]
        world.switch_off = lambda host, seconds, outlet: host.outlets.update({outlet: False})
        assert world.operator(RequestPowerOff("h1"))
        world.pass_(20)
        assert (world.writer("v1"), world.state.failover.present()) == (host, [])
        host.outlets["h1"] = True  # that machine is switched on again, and the checks say "on"
        world.pass_(4000)
        assert "may have hit another machine" in health(world)
        assert not world.operator(RequestPowerOff("h1"))


def test_a_suspended_guest_is_really_switched_off():
    with story(hosts=4, servers=1, device=GUEST) as world:
        world.hosts["h1"].suspend(True)
        world.pass_(40)
        assert (fenced(world), world.hosts["h1"].powered) == (["h1"], False)


def test_a_host_is_switched_on_again_after_the_proof_but_not_for_ever():
    with story(hosts=4, servers=1, device=RESTARTS) as world:
        host = world.hosts["h1"]
        for _ in range(4):
            while (holder := world.writer("v1")) is not host:  # the volume is passed on until it is back
                holder.power_off()
                holder.power_on()
                world.pass_(10)
            host.stop_agent()
            world.pass_(30)
        ends = [(fence.state, fence.power_on) for fence in world.state.failover.fences]
        assert ends == [("lifted", "it was switched on again")] * 3
        assert "it was switched off 3 times within an hour" in health(world)


def test_a_host_whose_agent_was_stopped_is_fenced_only_once_it_has_lost_power():
    with story(hosts=4, servers=1) as world:
        world.hosts["h1"].stop_agent_in_order()
        world.pass_(600)
        assert (len(world.state.failover.fences), "systemctl start volstore-node" in health(world)) == (0, True)
        world._operators_word(world.hosts["h1"])
        assert not world.state.attachments.host("h1").fenced
        world.hosts["h1"].power_off()
        world.pass_(15)
        assert fenced(world) == ["h1"]


def test_a_host_that_was_shut_down_in_order_does_not_count_as_silent():
    with story(hosts=4, servers=1) as world:
        world.operator(ReportAgent("h3", "shut-down"))
        for name in ("h3", "h1"):
            world.hosts[name].power_off()
            world.pass_(20)
        assert "h1" in fenced(world)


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
