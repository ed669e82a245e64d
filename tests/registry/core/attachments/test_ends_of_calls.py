"""What ends a controller's call, and what doesn't."""

from tests.problems import of_registry
from tests.registry.core.attachments.calls import answer, detaching
from tests.registry.core.attachments.helpers import call, fleet, managed, release, report, row, take, the
from tests.registry.core.machine import volume
from volstore.registry.api.attachments.endpoints import _attachment
from volstore.registry.core.attachments.commands import CancelOperation, FenceNode
from volstore.registry.core.attachments.rows import ASSIGNED, ATTACHED, QUEUED
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.health.nodes.problems import UNMOUNT_STUCK


def test_a_detach_that_finds_nothing_is_repeated_until_an_operator_ends_it() -> None:
    machine = detaching()
    answer(machine, "NOT_FOUND")
    assert take(machine, "a2")[0] == 409
    assert [(one.kind, one.node_id) for one in of_registry(machine.state, 0)] == [(UNMOUNT_STUCK, "n1")]
    machine.pass_(10)
    assert (call(machine).state, call(machine).attempt) == (ASSIGNED, 2)
    answer(machine, "NOT_FOUND")
    machine.done(CancelOperation(call(machine).id))
    assert take(machine, "a2") == (200, "")


def test_an_unimplemented_call_is_repeated_only_after_a_controller_has_reported() -> None:
    machine = detaching()
    answer(machine, "UNIMPLEMENTED")
    machine.pass_(3600)
    assert (call(machine).state, call(machine).attempt) == (QUEUED, 1)
    assert _attachment(machine.state, the(machine)).code == "UNIMPLEMENTED"
    machine.done(managed("n1", max_volumes=9))
    answer(machine, "OK")
    assert row(machine) is None


def test_an_unimplemented_attach_ends_with_its_claim() -> None:
    machine = fleet()
    take(machine, "a1")
    answer(machine, "UNIMPLEMENTED")
    release(machine, "a1")
    report(machine)
    assert (row(machine), list(machine.state.attachments.calls)) == (None, [])


def test_a_fence_ends_the_calls_of_its_node() -> None:
    machine = detaching()
    first = call(machine)
    machine.register(volume("w", external_id="ext-w"))
    machine.done(ClaimVolume("default", "w", "a2", WRITE))
    (other,) = machine.state.attachments.on_node("n2")
    assert f"of another volume (operation {first.id} on node" in _attachment(machine.state, other).awaits
    machine.done(FenceNode("n1", True, force=True))
    assert machine.state.attachments.assigned_to("n2")
    answer(machine, "OK")
    assert machine.state.attachments.on_node("n2")[0].state == ATTACHED
    for _ in ("the detach", "the one that confirms it"):
        assert take(machine, "a2")[0] == 409
        machine.pass_(10)
        answer(machine, "OK")
    assert take(machine, "a2") == (200, "")


def test_an_attach_that_a_fence_has_ended_may_still_be_made() -> None:
    machine = fleet()
    take(machine, "a1")
    machine.done(FenceNode("n1", True, force=True))
    answer(machine, "OK")
    machine.pass_(500)
    assert take(machine, "a2")[0] == 409
    machine.pass_(200)
    answer(machine, "OK")
    assert take(machine, "a2") == (200, "")
