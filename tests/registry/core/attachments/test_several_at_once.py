"""Who makes a controller's calls, and how many at once."""

import random

import pytest

from tests.registry.core.attachments.controllers import report
from tests.registry.core.attachments.helpers import fleet
from tests.registry.core.machine import volume
from volstore.registry.core.attachments.commands import FenceNode, ReportOutcome
from volstore.registry.core.attachments.operations import MOST_AT_ONCE, SECOND
from volstore.registry.core.attachments.rows import ASSIGNED
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.nodes import executors
from volstore.registry.core.nodes.commands import SetNodeStatus


def fleet_with(first, second):
    machine = fleet("multi-node-multi-writer")
    machine.done(report("n1", first))
    machine.done(report("n2", second))
    return machine


def claim(machine, count, allocation="a1"):
    for number in range(count):
        if machine.state.volume("default", f"v{number}") is None:
            machine.register(volume(f"v{number}", access_mode="multi-node-multi-writer"))
        machine.done(ClaimVolume("default", f"v{number}", allocation, WRITE))


def running(machine):
    return [call for call in machine.state.attachments.calls if call.state == ASSIGNED]


@pytest.mark.parametrize(
    ("first", "second", "most"), [(4, 4, 4), (4, 2, 2), (4, 0, 4), (0, 4, 1), (128, 128, MOST_AT_ONCE), ("x", 0, 1)]
)
def test_the_oldest_calls_run_as_many_at_once_as_every_agent_allows(first, second, most):
    machine = fleet_with(first, second)
    claim(machine, 20)
    assert [call.external_id for call in running(machine)] == [f"ext-v{number}" for number in range(most)]


def test_one_disk_has_one_call_at_a_time_and_holds_up_no_other():
    machine = fleet_with(4, 4)
    claim(machine, 1)
    claim(machine, 2, "a2")
    assert [(call.external_id, call.node_id) for call in running(machine)] == [("ext-v0", "n1"), ("ext-v1", "n2")]
    machine.done(ReportOutcome(running(machine)[0].id, 1, "OK"))
    assert [(call.external_id, call.node_id) for call in running(machine)] == [("ext-v0", "n2"), ("ext-v1", "n2")]


@pytest.mark.parametrize("seed", range(5))
def test_no_due_call_waits_beside_a_free_place_and_a_snapshot_goes_on_alike(seed):
    draw, machine = random.Random(seed), fleet_with(3, 3)
    claim(machine, 8)
    claim(machine, 8, "a2")
    while calls := list(machine.state.attachments.calls):
        busy = [call.external_id for call in running(machine)]
        assert len(busy) == len(set(busy)) <= 3
        waiting = [one for one in calls if one.external_id not in busy and one.not_before <= machine.state.log_time]
        assert len(busy) == 3 or not waiting
        command = AdvanceTime(machine.state.log_time, draw.choice((1, 20, 200)) * SECOND)
        if busy and draw.random() < 0.7:
            call = draw.choice(running(machine))
            command = ReportOutcome(call.id, call.attempt, draw.choice(("OK", "INTERNAL", "NOT_FOUND")))
        copy = machine.restored()
        assert copy.do(command) == machine.do(command)
        assert copy.state.digest() == machine.state.digest()


def test_an_executor_is_ready_unfenced_able_and_of_this_version():
    machine = fleet_with(0, 0)

    def able(*abilities):
        return [one.node_id for one in executors.executors(machine.state, "p", *abilities)]

    machine.done(report("n1", 0, supports_create_delete=True))
    assert executors.advertises(machine.state, "p", executors.CREATE_DELETE)
    assert able(executors.CREATE_DELETE) == []
    assert "upgrade the agent of node n1" in executors.why_no_executor(machine.state, "p", executors.CREATE_DELETE)
    machine.done(report("n1", 8, supports_create_delete=True))
    machine.done(report("n2", 8, supports_create_delete=True, supports_clone=True))
    assert able(executors.VALIDATE) == able(executors.CREATE_DELETE) == ["n1", "n2"]
    assert able(executors.CREATE_DELETE, executors.CLONE) == ["n2"]
    assert not executors.advertises(machine.state, "p", executors.EXPAND)
    machine.done(SetNodeStatus("n1", "down"))
    machine.done(FenceNode("n2", True, force=True))
    assert able(executors.VALIDATE) == []
    assert executors.why_no_executor(machine.state, "p").startswith("no healthy controllers")
