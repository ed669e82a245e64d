"""The restore of level 10 gives a service's volume no second writer."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.legacy.machine import restored
from tests.registry.core.machine import volume
from tests.registry.core.restores.helpers import backup_of
from tests.registry.core.standbys import KEY, MANY, claim, fleet, join, states, takes
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.standbys.commands import LeaveQueue
from volstore.registry.health.restores.waits import waits


@pytest.mark.parametrize("mode", ["single-node-writer", MANY])
def test_a_restore_from_before_a_move_starts_nothing_on_the_old_host(mode):
    machine = fleet(mode, queued="ab", level=10)
    takes(machine, "a")
    backup = backup_of(machine)
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a")
    takes(machine, "b")
    restored(machine, backup)
    assert "node b has it" in waits(machine.state, machine.state.attachments.get(("p", "ext-v", "a")))


def test_a_restore_from_before_the_queue_lets_no_standby_in_beside_the_holder():
    machine = fleet(MANY, queued="", level=10)
    backup = backup_of(machine)
    machine.done(join("a"))
    takes(machine, "a")
    restored(machine, backup)
    machine.done(join("b"))
    assert "node a has it, though the registry doesn't list that" in machine.do(claim("b")).text


@pytest.mark.parametrize("side_by_side", [False, True])
def test_a_plain_mount_from_before_the_queue_does_not_come_back_beside_the_service(side_by_side):
    machine = fleet(MANY, queued="", level=10)
    takes(machine, "c")
    if side_by_side:
        takes(machine, "a")
    backup = backup_of(machine)
    machine.done(ReleaseClaim(*KEY, "c", 3))
    report(machine, "c")
    machine.done(join("a"))
    takes(machine, "a")
    for _ in range(2):
        restored(machine, backup)
        machine = machine.restored()
        report(machine, "c")
        assert "node a has it" in waits(machine.state, machine.state.attachments.get(("p", "ext-v", "c")))
    if side_by_side:
        assert waits(machine.state, machine.state.attachments.get(("p", "ext-v", "a"))) == ""
        machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a")
    assert waits(machine.state, machine.state.attachments.get(("p", "ext-v", "c"))) == ""


def test_a_restore_that_loses_the_queue_keeps_just_the_services_disk_guarded():
    machine = fleet(MANY, queued="", level=10)
    machine.register(volume("shared", access_mode=MANY, external_id="ext-shared"))
    backup = backup_of(machine)
    machine.done(join("a"))
    takes(machine, "a")
    machine.done(ClaimVolume("default", "shared", "a", WRITE))
    restored(machine, backup)
    assert not machine.state.standbys.rows
    assert "node a has it, though the registry doesn't list that" in machine.do(claim("b")).text
    assert machine.do(ClaimVolume("default", "shared", "b", WRITE)).status == 200


def test_a_restored_queue_follows_the_present_fences():
    machine = fleet(level=10)
    takes(machine, "a")
    backup = backup_of(machine)
    machine.done(LeaveQueue(*KEY, "c", "run"))
    machine.done(FenceNode("a", True, force=True))
    restored(machine, backup)
    assert states(machine) == "b:called c:waiting a:waiting"
    assert machine.restored().state.digest() == machine.state.digest()
