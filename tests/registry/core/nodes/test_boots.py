"""Which of several boots with one identity is the node, and what health says of the others."""

from hashlib import sha256

import pytest

from tests.registry.core.attachments.helpers import fleet, managed, take
from tests.registry.core.machine import SECOND
from volstore.protocol.boots import ADMITTED, REFUSED, WAITS
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.failover.host_commands import ReportAgent
from volstore.registry.core.nodes import boots
from volstore.registry.core.nodes.boots import MOST_OTHERS, IntroduceBoot, NoteRefusedBoot
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.health.nodes.clones import UNNAMED, of_clones, why_refused

HERE, THERE = "10.0.0.11", "10.0.0.13"
DOWN = SetNodeStatus("n1", "down")


@pytest.fixture
def machine():
    made = fleet()
    assert introduce(made, "first", HERE) == ADMITTED
    return made


def introduce(machine, boot_id, address, **more):
    machine.done(IntroduceBoot("n1", boot_id, address, **more))
    return standing(machine, boot_id)


def standing(machine, boot_id):
    return boots.standing(machine.state, "n1", boot_id)[0]


def question(machine, boot_id):
    return boots.standing(machine.state, "n1", boot_id)[1]


def refuse_clone(machine):
    introduce(machine, "clone", THERE)
    introduce(machine, "first", HERE, answers=question(machine, "first"))


def health(machine, later=0):
    return "".join(problem.text for problem in of_clones(machine.state, machine.clock + later * SECOND))


@pytest.mark.parametrize("address", [HERE, THERE])
@pytest.mark.parametrize("end", [DOWN, ReportAgent("n1", "shut-down")])
def test_a_new_boot_is_admitted_at_once_after_the_end_of_the_last_boot(machine, end, address):
    machine.done(end)
    assert introduce(machine, "second", address) == ADMITTED
    assert (question(machine, "second"), health(machine)) == (0, "")


@pytest.mark.parametrize(("address", "result"), [(HERE, ADMITTED), (THERE, WAITS)])
def test_the_short_wait_is_enough_only_at_the_same_address(machine, address, result):
    assert introduce(machine, "second", address) == WAITS
    asked = question(machine, "second")
    assert machine.state.attachments.host("n1").work_index == asked == question(machine, "first")
    assert introduce(machine, "second", address) == WAITS
    assert introduce(machine, "second", address, waited=asked - 1) == WAITS
    assert introduce(machine, "second", address, waited=asked) == result
    assert health(machine) == ""


def test_only_an_answer_to_the_question_proves_a_second_machine(machine):
    introduce(machine, "clone", THERE)
    asked = question(machine, "first")
    for late in (0, asked - 1):
        introduce(machine, "first", HERE, answers=late)
        assert standing(machine, "clone") == WAITS
    introduce(machine, "first", HERE, answers=asked)
    assert (standing(machine, "clone"), question(machine, "first")) == (REFUSED, 0)
    assert f"keep the machine at {HERE}, and give no volumes to the machine at {THERE}" in health(machine)


def test_a_refused_boot_doesnt_take_over_while_the_host_reboots(machine):
    refuse_clone(machine)
    for command in (ReportAgent("n1", "shut-down"), DOWN):
        machine.done(command)
    assert introduce(machine, "clone", THERE) == REFUSED
    assert introduce(machine, "second", HERE) == ADMITTED
    assert introduce(machine, "clone", THERE) == REFUSED


def test_a_boot_that_was_only_paused_never_gets_the_node_back(machine):
    machine.done(DOWN)
    introduce(machine, "clone", THERE)
    assert introduce(machine, "first", HERE) == REFUSED
    assert f"keep the machine at {THERE}, and give no volumes to the machine at {HERE}" in health(machine)


def test_a_boot_that_waited_for_the_earlier_boot_must_wait_again_for_its_successor(machine):
    introduce(machine, "one", HERE)
    introduce(machine, "two", HERE)
    asked = question(machine, "two")
    assert introduce(machine, "one", HERE, waited=question(machine, "one")) == ADMITTED
    assert introduce(machine, "two", HERE, waited=asked) == WAITS


def test_a_stopped_node_agent_with_volumes_keeps_another_address_out_until_a_fence(machine):
    take(machine, "a1")
    for command in (ReportAgent("n1", "stopped"), DOWN):
        machine.done(command)
    assert introduce(machine, "clone", THERE) == WAITS
    assert f"the machine at {THERE} gets no volumes, because the machine at {HERE} may still" in health(machine)
    assert "`volstore node fence --force -- n1`, and `volstore node fence --off -- n1`" in health(machine)
    machine.done(FenceNode("n1", True, force=True))
    assert introduce(machine, "clone", THERE) == ADMITTED


@pytest.mark.parametrize(("has_volume", "address"), [(True, HERE), (False, THERE)])
def test_a_stopped_node_agent_delays_no_other_boot(machine, has_volume, address):
    if has_volume:
        take(machine, "a1")
    for command in (ReportAgent("n1", "stopped"), DOWN):
        machine.done(command)
    assert introduce(machine, "second", address) == ADMITTED


@pytest.mark.parametrize("end", [DOWN, ReportAgent("n1", "stopped"), ReportAgent("n1", "shut-down")])
def test_a_boot_that_has_only_reported_comes_before_a_boot_that_introduces_itself(end):
    machine = fleet()
    machine.done(ReportAttachments("n1", "reporting", machine.state.index))
    assert introduce(machine, "second", HERE) == WAITS
    assert introduce(machine.restored(), "reporting", HERE) == ADMITTED
    machine.done(end)
    assert introduce(machine, "second", HERE) == ADMITTED


def test_the_problem_lasts_while_the_refused_machine_runs(machine):
    refuse_clone(machine)
    assert (bool(health(machine, later=80)), health(machine, later=95)) == (True, "")
    machine.clock += 100 * SECOND
    machine.done(NoteRefusedBoot("n1", "clone", THERE))
    assert health(machine)
    machine.done(NoteRefusedBoot("n1", "clone", THERE, is_running=False))
    assert (health(machine), standing(machine, "clone")) == ("", REFUSED)


def test_a_reminder_admits_nothing_and_answers_no_question(machine):
    """After a recovery, the servers may take a node agent that has withdrawn for the admitted one."""
    introduce(machine, "second", THERE)
    machine.done(NoteRefusedBoot("n1", "first", HERE))
    assert standing(machine, "second") == WAITS
    machine.done(DOWN)
    machine.done(NoteRefusedBoot("n1", "forgotten", THERE))
    assert standing(machine, "forgotten") == REFUSED


def test_a_repeated_introduction_needs_an_entry_only_now_and_then(machine):
    command = IntroduceBoot("n1", "second", THERE)
    assert not boots.says_nothing_new(machine.state, command, machine.clock)
    machine.done(command)
    assert boots.says_nothing_new(machine.state, command, machine.clock + 19 * SECOND)
    assert not boots.says_nothing_new(machine.state, command, machine.clock + 20 * SECOND)


def test_a_row_is_bounded_and_goes_with_its_node(machine):
    machine.done(DOWN)
    for number in range(2 * MOST_OTHERS):
        introduce(machine, f"boot-{number}", HERE)
        machine.done(NoteRefusedBoot("n1", f"clone-{number}", THERE))
        assert len(machine.state.boots.get("n1").others) <= MOST_OTHERS
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    machine.done(DeleteNode("n1"))
    assert machine.do(IntroduceBoot("n1", "first", HERE)).status == 404
    machine.done(managed("n1"))
    assert introduce(machine, "new", THERE) == ADMITTED


def test_a_restore_leaves_the_present_boot_admitted(machine):
    backup = b"".join(machine.fsm.capture().chunks())
    machine.done(DOWN)
    introduce(machine, "second", HERE)
    for command in (
        BeginRestore("r", len(backup), sha256(backup).digest()),
        RestorePiece("r", 1, backup),
        RestoreBackup("r"),
    ):
        machine.done(command)
    assert (standing(machine, "second"), standing(machine, "first")) == (ADMITTED, REFUSED)


@pytest.mark.parametrize(("boot_id", "cure"), [("first", "run `systemctl reboot`"), (UNNAMED, "upgrade that host")])
def test_a_refused_boot_at_the_admitted_address_is_taken_for_a_host_that_went_back(machine, boot_id, cure):
    machine.done(DOWN)
    introduce(machine, "second", HERE)
    machine.done(NoteRefusedBoot("n1", boot_id, HERE))
    assert (cure in health(machine), "setup remove" in health(machine)) == (True, False)
    assert "reverted to a snapshot" in why_refused(machine.state, machine.state.boots.get("n1"), boot_id)
    assert introduce(machine, "third", HERE) == ADMITTED
    assert health(machine) == ""


def test_a_clone_with_the_last_release_must_leave_without_a_network(machine):
    """Its `setup remove --force` would remove the original's server from the cluster."""
    machine.done(NoteRefusedBoot("n1", UNNAMED, THERE))
    assert "disconnect it from the network and run `volstore setup remove --force` there" in health(machine)
    assert f"upgrade the machine at {THERE}" in health(machine)


def test_a_clone_is_still_named_after_a_reboot_of_its_host(machine):
    refuse_clone(machine)
    assert "reverted" not in why_refused(machine.state, machine.state.boots.get("n1"), "clone")
    machine.done(DOWN)
    introduce(machine, "second", HERE)
    assert f"give no volumes to the machine at {THERE}" in health(machine)
