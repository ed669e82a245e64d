"""When the leader switches a host off. tests/simulation/failover/ tries the same rules under random faults."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import answer, fence, fleet, holder
from volstore.registry.core.failover.commands import ReportCheck
from volstore.registry.core.failover.host_commands import RequestPowerOff
from volstore.registry.core.failover.rows import grouped
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.health.servers.status import ServerView
from volstore.registry.server.leader.fencing import FencePlanner
from volstore.registry.server.leader.heartbeats import Heartbeats, HeartbeatSettings
from volstore.registry.server.leader.quorum import machine_of

ONLY_SERVER_ON_A = ServerView("a", "", "", "", "", False, True, "alive", machine_of("a", {"boot": "of a"}), True)


class Leader:
    """It has just heard all hosts. Host a has the volume, and times out after 12 seconds."""

    def __init__(self, *servers):
        self.machine, self.now = fleet(), 1000.0
        report(self.machine, "a", "a", staged=True, boot="of a")
        self.state, clocks = self.machine.state, dict.fromkeys(("clock", "asleep_too"), lambda: self.now)
        self.beats = Heartbeats(HeartbeatSettings(), state=lambda: self.state, **clocks)
        self.beats.begin(map(self.state.node, "abc"), 3)
        self.planner = FencePlanner(self.beats, lambda: servers)
        self.hears("abc", 1)

    def hears(self, ids, seconds):
        """Hear only these hosts for so long, and return how many attempts there have been to switch a host off."""
        for _ in range(2 * seconds):
            self.now += 0.5
            for id in ids:
                self.beats.hear(id, 3)
                if self.state.node(id).status == "down":
                    self.machine.done(SetNodeStatus(id, "ready"))
            for id in self.beats.silent():
                self.machine.done(SetNodeStatus(id, "down"))
            for _ in range(5):
                if (command := self.planner.next_command(self.state, self.state.log_time)) is None:
                    break
                self.machine.done(command)
        return sum(row.attempt for row in self.state.failover.fences)


def test_the_leader_itself_must_have_missed_the_host_for_its_whole_time_out():
    leader = Leader()
    leader.machine.done(SetNodeStatus("a", "down"))
    assert (leader.hears("bc", 11), leader.hears("bc", 2), fence(leader.machine).executor) == (0, 1, "b")


def test_a_leader_that_stood_still_has_missed_nobody():
    leader = Leader()
    leader.machine.done(SetNodeStatus("a", "down"))
    leader.now += 60
    for id in "bc":
        leader.beats.hear(id, 3)
    assert leader.planner.next_command(leader.state, leader.state.log_time) is None


def test_another_node_repeats_a_failed_attempt_after_a_pause():
    leader = Leader()
    leader.hears("bc", 13)
    answer(leader.machine, "failed")
    assert leader.hears("bc", 1) == 1
    leader.machine.pass_(1)
    assert (leader.hears("bc", 1), fence(leader.machine).executor) == (2, "c")


def test_no_fence_begins_during_an_outage_or_just_after_it():
    leader = Leader()
    assert (leader.hears("b", 35), leader.hears("bc", 6), leader.hears("bc", 3)) == (0, 0, 1)


def test_a_host_gets_time_to_boot_if_another_has_booted_after_an_outage():
    leader = Leader()
    leader.hears("b", 35)
    report(leader.machine, "c", boot="next")
    assert leader.hears("bc", 20) == 0
    leader.machine.pass_(300)
    assert leader.hears("bc", 1) == 1


@pytest.mark.parametrize("is_requested", [True, False])
def test_a_host_stays_on_if_the_majority_needs_its_server(is_requested):
    leader = Leader(ONLY_SERVER_ON_A)
    if is_requested:
        leader.machine.done(RequestPowerOff("a"))
    assert (leader.hears("bc", 15), leader.state.failover.notes_of("a").request) == (0, "")


@pytest.mark.parametrize(("boot", "attempts"), [("of a", 1), ("next", 0)])
def test_a_request_is_meant_for_one_boot(boot, attempts):
    leader = Leader()
    leader.machine.done(RequestPowerOff("a"))
    report(leader.machine, "a", "a", staged=True, boot=boot)
    assert leader.hears("abc", 1) == attempts


@pytest.mark.parametrize(("seconds", "attempts"), [(1, 2), (3, 1), (10, 1)])
def test_a_device_whose_host_runs_on_after_its_off_gives_no_proof(seconds, attempts):
    leader = Leader()
    leader.machine.done(RequestPowerOff("a"))
    leader.hears("abc", 1)
    answer(leader.machine)
    leader.hears("abc", seconds)
    assert (leader.hears("bc", 15), holder(leader.machine)) == (attempts, "a")


@pytest.mark.parametrize(
    ("results", "seconds", "attempts"), [("off", 0, 0), ("on off", 0, 1), ("on off", 3, 0), ("off on", 0, 1)]
)
def test_a_device_that_calls_a_running_host_off_is_not_used(results, seconds, attempts):
    leader = Leader()
    for result in results.split():
        for checker in "bc":
            leader.machine.done(ReportCheck(checker, "a", leader.state.failover.devices.get("a").revision, result))
        leader.hears("abc", 1)
    leader.hears("abc", seconds)
    assert leader.hears("bc", 15) == attempts


@pytest.mark.parametrize("has_proof", [False, True])
@pytest.mark.parametrize(("boot", "seconds", "is_wrong"), [("of a", 4, False), ("of a", 10, True), ("next", 10, False)])
def test_a_device_is_marked_as_wrong_if_the_same_boot_is_heard_long_after_its_off(has_proof, boot, seconds, is_wrong):
    leader = Leader()
    if has_proof:
        leader.hears("bc", 13)
    else:
        leader.machine.done(RequestPowerOff("a"))
        leader.hears("abc", 1)
    answer(leader.machine)
    report(leader.machine, "a", "a", staged=True, boot=boot)
    leader.hears("abc", seconds)
    assert bool(grouped(leader.state.failover.devices.get("a")).wrong) == is_wrong
