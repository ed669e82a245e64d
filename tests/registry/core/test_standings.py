"""What a `volstore run` says about itself, and the evidence that ends a service's count of failures."""

import pytest

from tests.problems import of_registry
from tests.registry.core.machine import volume
from tests.registry.core.standbys import KEY, SECOND, claim, leave, problems, running, service, states, tell
from volstore.protocol import service_events as events
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.commands import JoinQueue, LeaveQueue, MoveVolume
from volstore.registry.core.standbys.rows import Standing
from volstore.registry.core.standbys.standing import ReportStanding


def stands(machine, node, run="run", volume_id="v", **standing):
    return machine.done(ReportStanding("default", volume_id, node, run, Standing(**standing)))


def texts(machine):
    found = of_registry(machine.state, machine.state.stamp)
    return [problem.text for problem in found if problem.kind != "fence-device"]  # These hosts run no fence programs.


def test_a_service_that_does_not_come_up_is_a_problem_after_half_a_minute():
    machine = running()
    stands(machine, "a", run="earlier", obstacle="a late report")
    stands(machine, "a", unready="its health check hasn't passed yet")
    assert problems(machine, 20) == {}
    assert "doesn't work on node a: its health check hasn't passed yet" in problems(machine, 30)["service-down"]
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    stands(machine, "a")
    assert problems(machine, 30) == {}


def test_a_failure_is_a_problem_from_the_first_failed_check_until_the_service_works_again():
    machine = running()
    stands(machine, "b", unready="its command hasn't started yet")
    stands(machine, "a", unready="its health check exited with 1 (1 of 3)", is_failing=True)
    assert "doesn't work on node a: its health check exited with 1 (1 of 3)" in problems(machine)["service-down"]
    tell(machine, "a", events.FAILED, "its health check exited with 1")
    stands(machine, "a", unready="its command hasn't started yet")
    recovering = "has failed on node a, and doesn't work again yet: its health check exited with 1"
    assert recovering in problems(machine)["service-down"]
    leave(machine, "a")
    assert recovering in problems(machine)["service-down"]
    machine.clock += 20 * SECOND
    machine.done(claim("b"))
    assert recovering in problems(machine, 20)["service-down"]
    stands(machine, "b")
    assert problems(machine) == {}


def test_a_host_with_an_obstacle_of_its_own_is_named_and_passed_over():
    machine = running()
    stands(machine, "b", obstacle="eth1 has no link")
    assert "can't move to node b: eth1 has no link" in problems(machine)["standby-unfit"]
    assert "eth1 has no link" in machine.do(MoveVolume(*KEY, "b")).text
    stands(machine, "a", obstacle="eth2 has no link")
    assert "doesn't work on node a: eth2 has no link" in problems(machine)["service-down"]
    leave(machine, "a")
    assert states(machine) == "b:waiting c:called a:waiting"


def test_two_services_with_one_address_are_a_problem():
    machine = running()
    machine.register(volume("w", external_id="disk-w"))
    machine.done(JoinQueue("default", "w", "d", "boot", "run"))
    for node in "ab":
        stands(machine, node, addresses=("192.0.2.50",))
    assert texts(machine) == []
    stands(machine, "d", volume_id="w", addresses=("192.0.2.51", "192.0.2.50"))
    assert "the volumes v, w have the same address 192.0.2.50" in texts(machine)[0]


@pytest.mark.parametrize("standing", [{"unready": "x" * 401}, {"addresses": ("192.0.2.1",) * 33}])
def test_a_standing_has_a_limited_size(standing):
    assert running().do(ReportStanding(*KEY, "a", "run", Standing(**standing))).status == 400


def test_time_alone_does_not_end_the_count_of_a_service_that_never_works():
    machine = running()
    stands(machine, "a", unready="its health check hasn't passed yet")
    for _ in range(3):
        machine.clock += 900 * SECOND
        tell(machine, "a", events.FAILED, "its health check exited with 1")
    assert "failed 3 times in a row" in problems(machine, 900)["service-failing"]
    stands(machine, "a")
    assert (list(problems(machine)), problems(machine, 900)) == (["service-failing"], {})


def test_an_exit_with_0_is_a_failure_while_another_host_waits_to_start_the_command_again():
    machine = running(automatic=False, queued="ab")
    for node in "aba":
        tell(machine, node, events.ENDED, "its command exited with 0")
    assert "exited with 0" in problems(machine)["service-failing"]
    machine.done(LeaveQueue(*KEY, "b", "run"))
    tell(machine, "a", events.ENDED)
    assert service(machine).failures == 0


def test_a_fenced_host_that_is_off_does_not_sound_like_a_second_writer():
    machine = running(queued="abc")
    machine.done(SetNodeStatus("a", "down"))
    machine.done(FenceNode("a", True, "it is off"))
    assert [text.partition(":")[0] for text in texts(machine)] == [
        "node a is down and fenced, so other nodes may have its volumes"
    ]
    machine.done(SetNodeStatus("a", "ready"))
    assert "hasn't given up 1 volumes" in texts(machine)[0]
