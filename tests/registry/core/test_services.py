"""What the hosts report about a service: its failures, a sick holder, several volumes, and the problems that follow."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.attachments.sharing import restored
from tests.registry.core.machine import volume
from tests.registry.core.restores.helpers import backup_of
from tests.registry.core.standbys import (
    KEY,
    SECOND,
    claim,
    fleet,
    join,
    leave,
    problems,
    running,
    service,
    states,
    tell,
)
from volstore.protocol import service_events as events
from volstore.registry.api.standbys import pause_left
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover import demand
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.commands import JoinQueueWithOthers, LeaveQueue, MoveVolume
from volstore.registry.core.standbys.services import FORGOTTEN_AFTER
from volstore.registry.core.state import State
from volstore.registry.core.volumes.commands import DeregisterVolume


def looks(machine, node, event):
    tell(machine, node, event, sickness=service(machine).sickness.index)


def test_a_fence_needs_a_stuck_holder_and_a_standby_that_reaches_the_storage():
    machine = running()
    assert problems(machine) == {}
    tell(machine, "a", events.AILING, "no answer", ways=("tcp:192.0.2.1:2049",))
    looks(machine, "b", events.REACHES)
    assert demand.sickness(machine.state, "a") == ""
    assert "doesn't work on node" in problems(machine)["service-down"]
    tell(machine, "a", events.STUCK, "no answer")
    assert demand.sickness(machine.state, "a") == "it can't give up volume v: no answer"
    assert demand.sickness(State.restored(machine.state.capture().chunks()), "a")
    assert demand.sickness(machine.state, "b") == ""
    machine.done(SetNodeStatus("b", "down"))
    assert demand.sickness(machine.state, "a") == ""


def test_an_outage_of_the_storage_itself_switches_off_nobody():
    machine = running()
    tell(machine, "a", events.STUCK, "no answer")
    looks(machine, "a", events.REACHES)
    tell(machine, "b", events.REACHES, sickness=1)  # of an earlier sickness
    tell(machine, "d", events.REACHES, sickness=service(machine).sickness.index)  # no standby
    assert demand.sickness(machine.state, "a") == ""
    looks(machine, "c", events.CUT_OFF)
    looks(machine, "b", events.CUT_OFF)
    assert demand.sickness(machine.state, "a") == ""
    assert "no standby reaches the storage either" in problems(machine)["service-down"]
    assert states(machine) == "a:holding c:waiting b:waiting"


@pytest.mark.parametrize("end", ["recovers", "leaves", "restore", "manual"])
def test_a_sickness_that_is_over_fences_nobody(end):
    machine = running()
    tell(machine, "a", events.STUCK, "no answer")
    looks(machine, "b", events.REACHES)
    if end == "recovers":
        tell(machine, "a", events.RECOVERED)
    elif end == "leaves":
        leave(machine, "a")
        tell(machine, "a", events.STUCK, "a late report")
    elif end == "restore":
        restored(machine, backup_of(machine))
    else:
        machine.done(SetFailover(*KEY, "manual"))
        assert "node fence --power-off" in problems(machine)["service-down"]
    assert demand.sickness(machine.state, "a") == ""
    assert (service(machine).sickness is None) == (end != "manual")


def test_failures_count_across_hosts_and_slow_the_service_down_but_never_fence():
    machine, pauses = running(), []
    for node in "abcabcabcabc":
        tell(machine, node, events.FAILED, "its health check exited with 1")
        pauses.append(pause_left(machine.state, service(machine), machine.state.stamp) // SECOND)
    assert pauses == [0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60, 60]
    assert "has failed 12 times in a row" in problems(machine)["service-failing"]
    assert demand.sickness(machine.state, "a") == ""
    assert problems(machine, FORGOTTEN_AFTER // SECOND) == {}
    tell(machine, "a", events.WELL)
    assert problems(machine) == {}


@pytest.mark.parametrize(("automatic", "failures"), [(True, 1), (False, 0)])
def test_an_end_with_success_is_a_failure_only_of_a_service_that_must_run(automatic, failures):
    machine = running(automatic=automatic, queued="a")
    tell(machine, "a", events.ENDED)
    assert service(machine).failures == failures


def test_a_standby_that_passes_goes_last():
    machine = fleet()
    tell(machine, "a", events.PASSED, "it can't be mounted")
    assert states(machine) == "b:called c:waiting a:waiting"


def test_only_the_last_holder_goes_first_for_a_volume_that_is_kept_there():
    machine = running()
    machine.done(join("a", run="next"))
    assert states(machine) == "b:waiting c:waiting a:waiting"
    assert "still has the volume" in problems(machine, 30)["service-down"]
    tell(machine, "c", events.KEPT)
    assert states(machine) == "b:waiting c:waiting a:waiting"
    tell(machine, "a", events.KEPT)
    assert states(machine) == "a:holding b:waiting c:waiting"


def test_an_automatic_volume_needs_a_standby_and_a_service():
    machine = running(queued="ab")
    machine.done(SetNodeStatus("b", "down"))
    assert "its node is down" in problems(machine)["no-standby"]
    for node in "ba":
        machine.done(LeaveQueue(*KEY, node, "run"))
    leave(machine, "a")
    assert problems(machine) == {}
    assert "runs nowhere: repeat its volstore service install" in problems(machine, 30)["service-down"]
    machine.done(SetFailover(*KEY, "manual"))
    assert (problems(machine, 30), service(machine)) == ({}, None)


def test_a_service_goes_with_its_volume():
    machine = running(queued="a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    leave(machine, "a")
    machine.done(DeregisterVolume(*KEY))
    assert service(machine) is None


def with_two_volumes():
    machine = fleet(queued="")
    machine.register(volume("w", external_id="disk-w"))
    return machine


def both(node, first="v", others=("w",)):
    return JoinQueueWithOthers("default", first, node, "boot", "run", others)


def claim_w(node):
    return ClaimVolume("default", "w", node, WRITE, resume=True)


def test_nobody_is_called_until_all_volumes_are_free_and_then_all_are_kept_for_it():
    machine = with_two_volumes()
    machine.done(claim_w("d"))
    for node in "ab":
        machine.done(both(node))
    assert states(machine) == "a:waiting b:waiting"
    assert machine.do(claim("b")).status == 409
    machine.done(ReleaseClaim("default", "w", "d", 3))
    report(machine, "d")
    assert states(machine) == "a:called b:waiting"
    assert machine.do(claim_w("d")).status == 409
    machine.done(claim("a"))
    assert machine.do(claim_w("d")).status == 409
    machine.done(claim_w("a"))
    machine.done(MoveVolume("default", "w", "b"))
    assert [machine.state.volume("default", name).write_claims for name in "vw"] == [{}, {}]
    report(machine, "a")
    assert states(machine) == "b:called a:waiting"


@pytest.mark.parametrize(
    ("command", "status", "afterwards"),
    [
        (join("b"), 409, 409),
        (both("b", "w", ("v",)), 409, 200),
        (both("b", "w", ()), 409, 409),
        (both("b", others=("w", "w")), 400, 400),
        (both("b", others=("v",)), 400, 400),
        (both("b", others=("x",)), 404, 404),
    ],
)
def test_each_volume_belongs_to_one_queue(command, status, afterwards):
    """A service keeps its volumes even when its queue is empty, so no run may leave one of them out."""
    machine = with_two_volumes()
    machine.done(both("a"))
    assert machine.do(command).status == status
    machine.done(LeaveQueue(*KEY, "a", "run"))
    assert machine.do(command).status == afterwards
