"""A volume that is automatic or has a queue has one writing host, also in the access mode that admits many."""

import pytest

from tests.core.attachments.helpers import report
from tests.core.attachments.sharing import restored
from tests.core.backups.helpers import backup_of
from tests.core.machine import volume
from tests.core.standbys import KEY, MANY, claim, fleet, join, states, takes
from volstore.core.attachments.commands import FenceNode
from volstore.core.backups.restored import waits
from volstore.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.core.claims.rows import READ, WRITE
from volstore.core.cluster_commands import AdoptLevel
from volstore.core.standbys.commands import LeaveQueue
from volstore.core.standbys.one_writer import may_still_write, served_by


def adopted(mode=MANY, queued="ab"):
    machine = fleet(mode, queued=queued)
    machine.done(AdoptLevel(10))
    return machine


def test_a_second_host_may_read_but_not_write_until_the_queue_ends():
    machine = adopted()
    takes(machine, "a")
    for id in "bd":
        assert "takes writers on one node at a time, and node a has it" in machine.do(claim(id)).text
    machine.done(claim("a"))
    machine.done(claim("c", READ))
    for id in "ab":
        machine.done(LeaveQueue(*KEY, id, "run"))
    machine.done(claim("d"))


def test_another_name_of_the_disk_is_no_way_around():
    machine = adopted()
    machine.register(volume("alias", access_mode=MANY, external_id="ext-v"))
    takes(machine, "a")
    assert machine.do(ClaimVolume("default", "alias", "d", WRITE)).status == 409


def test_writers_from_before_the_queue_stay_and_the_service_waits_for_them():
    machine = adopted(queued="")
    takes(machine, "c")
    takes(machine, "d")
    machine.done(join("a"))
    machine.done(claim("c"))
    assert states(machine) == "a:waiting"
    assert machine.do(claim("a")).status == 409


@pytest.mark.parametrize("mode", ["single-node-writer", "multi-node-single-writer", MANY])
def test_the_next_waits_until_the_old_host_has_unstaged(mode):
    machine = adopted(mode)
    takes(machine, "a")
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a", staged=True)
    assert states(machine) == "b:waiting a:waiting"
    assert machine.do(claim("b")).status == 409
    report(machine, "a")
    machine.done(claim("b"))


@pytest.mark.parametrize("mode", ["single-node-writer", MANY])
def test_a_restore_from_before_a_move_starts_nothing_on_the_old_host(mode):
    machine = adopted(mode)
    takes(machine, "a")
    backup = backup_of(machine)
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a")
    takes(machine, "b")
    restored(machine, backup)
    assert "node b has it" in waits(machine.state, machine.state.attachments.get(("p", "ext-v", "a")))


def test_a_restore_from_before_the_queue_lets_no_standby_in_beside_the_holder():
    machine = adopted(queued="")
    backup = backup_of(machine)
    machine.done(join("a"))
    takes(machine, "a")
    restored(machine, backup)
    machine.done(join("b"))
    assert "node a has it, though the registry doesn't list that" in machine.do(claim("b")).text


@pytest.mark.parametrize("side_by_side", [False, True])
def test_a_plain_mount_from_before_the_queue_does_not_come_back_beside_the_service(side_by_side):
    machine = adopted(queued="")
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


def test_plain_mounts_without_a_queue_come_back_side_by_side():
    machine = adopted(queued="")
    takes(machine, "c")
    backup = backup_of(machine)
    takes(machine, "a")
    restored(machine, backup)
    assert waits(machine.state, machine.state.attachments.get(("p", "ext-v", "c"))) == ""


def test_a_reader_at_the_time_of_a_restore_does_not_count_as_the_services_host():
    machine = adopted()
    takes(machine, "a")
    machine.done(claim("c", READ))
    assert [served_by(machine.state, id) for id in "ac"] == [(("p", "ext-v"),), ()]


def test_a_fenced_writer_counts_until_the_disk_is_detached_from_its_host():
    machine = fleet("multi-node-single-writer", attaches=True, queued="")
    machine.done(claim("a"))
    machine.done(FenceNode("a", True, force=True))
    assert may_still_write(machine.state, machine.state.attachments.get(("p", "ext-v", "a")))
    assert "takes writers on one node at a time, and node a" in machine.do(claim("b")).text


def test_a_restore_that_loses_the_queue_keeps_just_the_services_disk_guarded():
    machine = adopted(queued="")
    machine.register(volume("shared", access_mode=MANY, external_id="ext-shared"))
    backup = backup_of(machine)
    machine.done(join("a"))
    takes(machine, "a")
    machine.done(ClaimVolume("default", "shared", "a", WRITE))
    restored(machine, backup)
    assert not machine.state.standbys.rows
    assert "node a has it, though the registry doesn't list that" in machine.do(claim("b")).text
    assert machine.do(ClaimVolume("default", "shared", "b", WRITE)).status == 200
