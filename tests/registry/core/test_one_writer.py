"""A volume that is automatic or has a queue has one writing host, also in the access mode that admits many."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.attachments.sharing import restored
from tests.registry.core.machine import volume
from tests.registry.core.restores.helpers import backup_of, restore
from tests.registry.core.standbys import KEY, MANY, claim, fleet, join, leave, states, takes
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.standbys.commands import LeaveQueue
from volstore.registry.core.standbys.one_writer import may_still_write, served_by
from volstore.registry.health.restores.waits import waits


def test_a_second_host_may_read_but_not_write_until_the_queue_ends():
    machine = fleet(MANY, queued="ab")
    takes(machine, "a")
    for id in "bd":
        assert "takes writers on one node at a time, and node a has it" in machine.do(claim(id)).text
    machine.done(claim("a"))
    machine.done(claim("c", READ))
    for id in "ab":
        machine.done(LeaveQueue(*KEY, id, "run"))
    machine.done(claim("d"))


def test_another_name_of_the_disk_is_no_way_around():
    machine = fleet(MANY, queued="ab")
    machine.register(volume("alias", access_mode=MANY, external_id="ext-v"))
    takes(machine, "a")
    assert machine.do(ClaimVolume("default", "alias", "d", WRITE)).status == 409


def test_writers_from_before_the_queue_stay_and_the_service_waits_for_them():
    machine = fleet(MANY, queued="")
    takes(machine, "c")
    takes(machine, "d")
    machine.done(join("a"))
    machine.done(claim("c"))
    assert states(machine) == "a:waiting"
    assert machine.do(claim("a")).status == 409


@pytest.mark.parametrize("mode", ["single-node-writer", "multi-node-single-writer", MANY])
def test_the_next_waits_until_the_old_host_has_unstaged(mode):
    machine = fleet(mode, queued="ab")
    takes(machine, "a")
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a", staged=True)
    assert states(machine) == "b:waiting a:waiting"
    assert machine.do(claim("b")).status == 409
    report(machine, "a")
    machine.done(claim("b"))


def test_plain_mounts_without_a_queue_come_back_side_by_side():
    machine = fleet(MANY, queued="")
    takes(machine, "c")
    backup = backup_of(machine)
    takes(machine, "a")
    restored(machine, backup)
    assert waits(machine.state, machine.state.attachments.get(("p", "ext-v", "c"))) == ""


def test_a_reader_at_the_time_of_a_restore_does_not_count_as_the_services_host():
    machine = fleet(MANY, queued="ab")
    takes(machine, "a")
    machine.done(claim("c", READ))
    assert [served_by(machine.state, id) for id in "ac"] == [(("p", "ext-v"),), ()]


def test_a_fenced_writer_counts_until_the_disk_is_detached_from_its_host():
    machine = fleet("multi-node-single-writer", attaches=True, queued="")
    machine.done(claim("a"))
    machine.done(FenceNode("a", True, force=True))
    assert may_still_write(machine.state, machine.state.attachments.get(("p", "ext-v", "a")))
    assert "takes writers on one node at a time, and node a" in machine.do(claim("b")).text


@pytest.mark.parametrize("queued", ["", "ab"], ids=["before the queue", "before a move"])
def test_a_restore_lets_no_writer_in_beside_the_holder(queued):
    machine = fleet(MANY, queued=queued)
    takes(machine, "a")
    backup = backup_of(machine)
    leave(machine, "a")
    machine.done(join("b"))
    takes(machine, "b")
    restore(machine, backup)
    assert list(machine.volume("v").write_claims) == ["b"]
    assert "node b has it" in machine.do(claim("a")).text
