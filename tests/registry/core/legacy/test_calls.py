"""How the commands of level 7 end the calls of controllers."""

from tests.registry.core.attachments.calls import detaching
from tests.registry.core.attachments.helpers import call, row
from tests.registry.core.machine import volume
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.legacy.commands import FenceNodeV2, ReportOutcomeV4


def test_the_released_command_takes_not_found_as_a_detach() -> None:
    machine = detaching(level=9)
    machine.done(ReportOutcomeV4(call(machine).id, call(machine).attempt, "NOT_FOUND"))
    assert row(machine) is None


def test_the_fence_of_level_7_leaves_a_node_its_calls() -> None:
    machine = detaching(level=9)
    machine.register(volume("w", external_id="ext-w"))
    machine.done(ClaimVolume("default", "w", "a2", WRITE))
    machine.done(FenceNodeV2("n1", True, force=True))
    assert not machine.state.attachments.assigned_to("n2")
