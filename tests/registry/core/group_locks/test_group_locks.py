"""The turn to change a shared volume group, step by step. tests/hosts/node/test_group_locks.py draws the races."""

import pytest
from msgspec.structs import replace

from tests.problems import of_registry
from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.failover import backup, restore
from tests.registry.core.machine import Machine
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.group_locks.commands import MOST_ON_NODE, DrawTicket, ReturnTicket
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation
from volstore.registry.core.lifecycle.queue import operations
from volstore.registry.core.lifecycle.rows import DELETE, DELETE_VOLUME, VolumeOperation
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.volumes.rows import Topology
from volstore.registry.health.nodes.problems import fence_helps
from volstore.registry.health.volumes.group_locks import LOCK_STUCK, obstacle

MINUTE = 60 * 10**9


def fleet(names="abc"):
    machine = Machine().measured()
    for name in names:
        join(machine, name)
    return machine


def join(machine, name):
    machine.done(managed(name, attaches=False))
    report(machine, name)


def draw(machine, names, group="g", **more):
    for name in names:
        machine.done(DrawTicket(name, f"{name}-{group}", group, "san", **more))


def holders(machine):
    return "".join(ticket.node_id for ticket in machine.state.tickets if ticket.granted)


def stuck(machine, minutes=0):
    problems = of_registry(machine.state, machine.clock + minutes * MINUTE)
    return " ".join(problem.text for problem in problems if problem.kind == LOCK_STUCK)


def test_tickets_are_granted_in_order_and_groups_do_not_wait_for_each_other():
    machine = fleet()
    draw(machine, "bcab")
    draw(machine, "c", "other")
    assert holders(machine) == "bc"
    assert obstacle(machine.state, machine.state.tickets.get(("a", "a-g"))) == "node b has the turn"
    machine.done(ReturnTicket("c", "c-other"))
    machine = machine.restored()
    for name, successor in ("bc", "ca", ("a", "")):
        index = machine.state.index
        machine.done(ReturnTicket(name, f"{name}-g"))
        assert holders(machine) == successor
        assert all(machine.state.attachments.host(node).work_index > index for node in name + successor)


def test_neither_time_nor_silence_nor_a_report_of_another_boot_hands_the_turn_on():
    machine = fleet()
    draw(machine, "ab")
    assert not stuck(machine)
    assert "node a has had the turn to change volume group san for 3 minutes" in stuck(machine, 3)
    assert "fence" not in stuck(machine, 3)
    report(machine, "a", boot="another")  # such a report may be a late one of the boot before
    machine.done(SetNodeStatus("a", "down"))
    machine.pass_(3600)
    machine.done(ReturnTicket("b", "a-g"))
    assert holders(machine) == "a"
    assert stuck(machine).startswith("node a is down and has the turn")
    assert fence_helps(machine.state, "a")


def test_the_holder_cannot_be_purged_until_its_fence_has_handed_the_turn_on():
    machine = fleet()
    draw(machine, "ab")
    machine.done(SetNodeStatus("a", "down"))
    assert "has the turn" in machine.do(DeleteNode("a")).text
    machine.done(FenceNode("a", True))
    assert (holders(machine), stuck(machine)) == ("b", "")
    assert machine.do(DrawTicket("a", "again", "g", "san", in_use=True)).status == 409
    machine.done(DeleteNode("a"))


@pytest.mark.parametrize("loss", [SetNodeStatus("b", "down"), DeleteNode("b"), FenceNode("b", True, force=True)])
def test_a_node_that_is_lost_while_it_waits_is_passed_over(loss):
    machine = fleet()
    draw(machine, "abc")
    machine.done(loss)
    assert machine.do(DrawTicket("b", "again", "g", "san")).status in (404, 409)
    machine.done(ReturnTicket("a", "a-g"))
    assert holders(machine) == "c"


def test_a_restore_keeps_the_present_holder_even_if_the_backup_lacks_its_node():
    machine = fleet("ab")
    draw(machine, "a")
    older = backup(machine)
    join(machine, "c")
    draw(machine, "cb")
    machine.done(ReturnTicket("a", "a-g"))
    restore(machine, older)
    assert holders(machine) == "c"
    machine.done(FenceNode("c", True, force=True))
    assert holders(machine) == "b"


def test_after_a_recovery_nobody_gets_the_turn_until_every_host_has_spoken():
    machine = fleet()
    machine.done(NoteRecovery())
    draw(machine, "a")
    waiting = machine.state.tickets.get(("a", "a-g"))
    assert "hosts-checked" in obstacle(machine.state, waiting)
    machine.done(ConfirmNodes())
    for name in "ab":
        report(machine, name)
    assert (holders(machine), "node c" in obstacle(machine.state, waiting)) == ("", True)
    draw(machine, "c", in_use=True)
    report(machine, "c")
    assert holders(machine) == "c"
    machine.done(ReturnTicket("c", "c-g"))
    assert holders(machine) == "a"


def test_bad_tickets_are_refused():
    machine = fleet()
    draw(machine, "a")
    assert machine.do(DrawTicket("a", "", "g", "san")).status == 400
    assert machine.do(DrawTicket("nobody", "t", "g", "san")).status == 404
    assert machine.do(DrawTicket("a", "a-g", "other", "san")).status == 409
    statuses = [machine.do(DrawTicket("b", str(number), "g", "san")).status for number in range(MOST_ON_NODE + 1)]
    assert statuses == [200] * MOST_ON_NODE + [413]


def test_a_delete_cannot_be_cancelled_while_a_host_may_be_carrying_it_out():
    machine = fleet()
    delete = VolumeOperation(kind=DELETE, call=DELETE_VOLUME, plugin_id="p", namespace="default", volume_id="v")
    operation_id = operations.begin(machine.state, replace(delete, place=(Topology({"group": "g"}),), attempt=1))
    draw(machine, "a")
    draw(machine, "b", "other")
    assert "node a has the turn" in machine.do(CancelVolumeOperation(operation_id)).text
    machine.done(ReturnTicket("a", "a-g"))
    machine.done(CancelVolumeOperation(operation_id))
