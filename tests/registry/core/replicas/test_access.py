"""Claims, standbys, drains and removals on the hosts of a replicated volume."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import volume
from tests.registry.core.replicas.cluster import KEY, ask, create, held, hosts, refusal, replicated, sees, wanted
from tests.registry.core.replicas.troubles import taken_over
from volstore.protocol import refusals
from volstore.protocol.replicas import ALONE, DETACHED, DISK_FAILED, IN_STEP, PARTED, RESYNC, TAKE_OVER
from volstore.registry.api.claims.reasons import reason_of_conflict
from volstore.registry.api.events.summaries import change_words
from volstore.registry.core.claims.commands import ClaimVolume, check_use
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover import demand
from volstore.registry.core.kept.commands import ForgetKept
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus, SweepNode, UpdateDrain
from volstore.registry.core.nodes.removal import RemoveNode
from volstore.registry.core.nodes.rows import Drain
from volstore.registry.core.refused.commands import ReportRefusedUses
from volstore.registry.core.refused.rows import RefusedUse
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health.services.failover import of_failover
from volstore.registry.server.leader.heartbeats import HeartbeatSettings


def claim(node):
    return ClaimVolume(*KEY, node, WRITE)


def reason(machine, node):
    return reason_of_conflict(machine.state, claim(node), check_use(machine.state, claim(node)).reason)


def test_a_host_without_a_copy_is_told_the_two_hosts():
    machine = held()
    assert ("only on a and b" in refusal(machine, claim("c")), reason(machine, "c")) == (True, refusals.NEVER)
    machine.done(JoinQueue(*KEY, "c", "boot", "run"))
    assert "copies are on a and b" in machine.state.standbys.get(*KEY, "c").obstacle


def test_a_standby_is_called_when_a_new_pair_is_in_step():
    machine = hosts("ab")
    create(machine)
    machine.done(JoinQueue(*KEY, "b", "boot", "run"))
    for node in "ab":
        assert machine.state.standbys.get(*KEY, "b").state == "waiting"
        ask(machine, node, IN_STEP)
    assert machine.state.standbys.get(*KEY, "b").state == "called"


def test_a_copy_that_starts_gets_a_claim_and_one_that_is_behind_does_not():
    machine = replicated()
    ask(machine, "b", DETACHED)
    machine.restored().done(claim("b"))
    sees(machine, "b", fault=DISK_FAILED)
    assert "has failed" in refusal(machine, claim("b"))
    sees(machine, "b", disk="Inconsistent")
    for name in (PARTED, RESYNC):
        ask(machine, "a", name)
        assert "behind the one on node a" in refusal(machine, claim("b"))
        assert reason(machine, "b") == refusals.NOT_YET
    machine.done(claim("a"))
    assert reason(machine, "b") == refusals.TAKEN


def test_a_refused_container_takes_over_without_a_fence_and_the_old_host_stays_open():
    machine = held(standby=False)
    machine.done(SetNodeStatus("a", "down"))
    assert (reason(machine, "b"), wanted(machine)) == (refusals.FAILING_OVER, "a")
    index = machine.done(ReportRefusedUses("b", "boot", (RefusedUse(*KEY, awaits_failover=True),))).index
    assert machine.state.attachments.host("b").work_index == index
    assert (demand.is_wanted(machine.state, "a"), list(of_failover(machine.state))) == (False, [])
    ask(machine, "b", TAKE_OVER)
    assert "(the host of its other copy took over)" in change_words(machine.state.recorder.table.changes(KEY)[-1])
    machine.done(SetNodeStatus("a", "ready"))
    assert "hasn't yet given up its earlier mount" in refusal(machine, claim("a"))
    machine.done(claim("b"))
    machine.register(volume("w"))
    machine.done(JoinQueue("default", "w", "a", "boot", "run"))
    machine.done(ClaimVolume("default", "w", "a", WRITE))
    assert machine.state.standbys.get("default", "w", "a").state == "holding"


def test_hosts_with_copies_are_missed_sooner_also_by_a_new_leader():
    state = replicated().state
    assert HeartbeatSettings().timing(state, "a", 3, longest=20) == (4, 4, 8)
    assert HeartbeatSettings().timing(state, "c", 3, longest=20)[1:] == (10, 30)


def test_a_drain_waits_for_a_copy_that_catches_up():
    machine, drain = held(), UpdateDrain("a", Drain())
    ask(machine, "a", ALONE, PARTED, RESYNC)
    assert "on node b is catching up" in refusal(machine, drain)
    for node in "ba":
        ask(machine, node, IN_STEP)
    words = [change_words(change) for change in machine.state.recorder.table.changes(KEY)[-2:]]
    assert words == ["current on a", "current on a and b"]
    machine.done(drain)
    report(machine, "a")
    assert machine.state.standbys.get(*KEY, "b").state == "called"


@pytest.mark.parametrize("removal", [DeleteNode, RemoveNode])
def test_the_last_good_copy_stays_as_long_as_its_volume_can_come_back(removal):
    machine = replicated()
    machine.done(SetNodeStatus("b", "down"))
    machine.pass_(300)
    assert "only a person" in refusal(machine, SweepNode("b", 0, 1))
    for step in (removal("b"), DeleteVolume(*KEY), ForgetKept(*KEY)):
        assert "last good copy" in refusal(machine, removal("a"))
        assert machine.state.outcomes.reason_of(machine.do(removal("a"))) == refusals.LAST_COPY
        machine.done(step)
    machine.done(removal("a"))
    assert not machine.state.replicas.used


def test_an_ousted_host_is_no_standby_until_it_has_given_up_its_mount():
    machine = taken_over()
    machine.done(SetNodeStatus("a", "ready"))
    ask(machine, "a", DETACHED)
    ask(machine, "b", RESYNC)
    for node in "ab":
        ask(machine, node, IN_STEP)
    machine.done(JoinQueue(*KEY, "a", "boot", "run"))
    assert "its earlier mount" in machine.state.standbys.get(*KEY, "a").obstacle
