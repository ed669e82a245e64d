"""Before level 9, a controller gets one call at a time."""

from tests.registry.core.attachments.controllers import report
from tests.registry.core.machine import Machine
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.nodes import executors


def test_the_log_of_a_release_keeps_one_call_at_a_time():
    machine = Machine(level=8).measured()
    machine.done(report("n1", 4))
    assert executors.at_once(machine.state, "p") == 1
    machine.done(AdoptLevel(9))
    assert executors.at_once(machine.state, "p") == 4
