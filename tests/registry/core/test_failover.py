"""Fence devices, the steps of a fence, and what a restore does to them. The simulator draws the races."""

import pytest
from msgspec.structs import replace

from tests.problems import details
from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import (
    KEY,
    PASSWORD,
    answer,
    backup,
    begin,
    begun,
    fence,
    fleet,
    holder,
    problems,
    restore,
)
from tests.registry.core.machine import Machine, allocation, node, put_node, set_device, volume
from volstore.registry.api.events.summaries import change_words
from volstore.registry.api.failover.work import fencing_view
from volstore.registry.api.operator.causes import causes_of
from volstore.registry.api.volumes.histories import changes_of
from volstore.registry.backup.differences import differences
from volstore.registry.core.attachments.commands import FenceNode, ReportOutcome
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover import tables
from volstore.registry.core.failover.commands import (
    AssignCheckers,
    DeleteFenceDevice,
    ReportCheck,
    ReportFence,
    ResumeAfterRestore,
    ReviewFence,
    SetFailover,
)
from volstore.registry.core.failover.fencing import paused
from volstore.registry.core.failover.rows import OFF_SECONDS, STATUS_SECONDS
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.history.changes import undone
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.server.leader.duties import steps

LEASE_SECONDS = OFF_SECONDS + 2 * STATUS_SECONDS + 20


def review(machine):
    machine.do(ReviewFence(fence(machine).id))
    return fence(machine).state


def test_a_confirmed_off_frees_the_volume_and_a_new_empty_boot_lifts_the_fence():
    machine = begun()
    assert (holder(machine), problems(machine)) == ("a", "")
    answer(machine)
    assert (holder(machine), machine.state.standbys.get(*KEY, "b").state) == ("", "called")
    last = changes_of(machine.state, *KEY)[-1]
    assert change_words(last).endswith(f"(node a was fenced by {fence(machine).id}: {fence(machine).proof})")
    assert list(undone(machine.volume("v"), last).write_claims) == ["a"]
    machine.done(SetNodeStatus("a", "ready"))
    report(machine, "a")
    assert review(machine) == "off"
    assert "still runs in the boot" in problems(machine)
    report(machine, "a", "a", boot="next")
    assert review(machine) == "off"
    report(machine, "a", boot="next")
    assert (review(machine), machine.state.attachments.host("a").fenced) == ("lifted", False)
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_an_operators_fence_never_lifts_itself_even_over_an_automatic_one():
    machine = begun()
    answer(machine)
    machine.done(FenceNode("a", True, "its disk is suspect"))
    report(machine, "a", boot="next")
    assert (review(machine), machine.state.attachments.host("a").fenced) == ("off", True)
    machine.done(FenceNode("a", False))
    assert review(machine) == "lifted"


@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda machine: machine.done(SetNodeStatus("a", "ready")),
        lambda machine: [machine.done(SetNodeStatus("a", status)) for status in ("ready", "down")],
        lambda machine: report(machine, "a", "a", boot="next"),
        lambda machine: machine.done(set_device("a", "fence_redfish")),
        lambda machine: machine.done(DeleteFenceDevice("a")),
        lambda machine: restore(machine, backup(machine), foreign=True),
        lambda machine: machine.done(NoteRecovery()),
    ],
)
def test_a_late_off_frees_nothing(meanwhile):
    machine = begun()
    meanwhile(machine)
    assert not fencing_view(machine.state, "b", 0).attempts
    answer(machine)
    assert (holder(machine), fence(machine).state) == ("a", "waiting")
    assert "doesn't count" in fence(machine).error


def test_a_host_that_is_back_gets_nothing_until_no_program_can_run():
    machine = begun()
    answer(machine, "failed", message="it hangs", unanswered=True)
    assert "attempts of fence-" in problems(machine)
    machine.done(SetNodeStatus("a", "ready"))
    machine.register(volume("w"))
    assert "is being fenced" in machine.do(ClaimVolume("default", "w", "a", WRITE)).text
    machine.pass_(LEASE_SECONDS - 1)
    assert review(machine) == "waiting"
    machine.pass_(1)
    assert (review(machine), review(machine), holder(machine)) == ("waiting", "cancelled", "a")
    machine.done(ClaimVolume("default", "w", "a", WRITE))


def test_another_node_repeats_the_attempt_of_a_dead_executor_whose_answer_is_then_dropped():
    machine = begun()
    assert "node b runs its fence program" in begin(machine, "c").text
    machine.done(set_device("c", "fence_ipmilan"))
    machine.done(JoinQueue(*KEY, "c", "boot", "run"))
    machine.done(SetNodeStatus("b", "down"))
    assert begin(machine, "c").status == 200
    assert machine.do(ReportFence(fence(machine).id, 1, "off")).status == 409
    answer(machine)
    assert holder(machine) == ""


def test_the_dead_hosts_own_attach_holds_the_takeover_up_for_seconds_only():
    machine = begun(fleet(attaches=True))
    (attach,) = machine.state.attachments.calls
    assert attach.executor == "a"
    answer(machine)
    for _ in range(7):
        for call in machine.state.attachments.assigned_to("b"):
            machine.done(ReportOutcome(call.id, call.attempt, "OK"))
        machine.pass_(1)
    for call in machine.state.attachments.assigned_to("b"):
        machine.done(ReportOutcome(call.id, call.attempt, "OK"))
    assert machine.state.standbys.get(*KEY, "b").state == "called"


def handed_over(machine):
    """a shuts down: it has let go of v, and is gone before the detach has ended."""
    (attach,) = machine.state.attachments.calls
    machine.done(ReportOutcome(attach.id, attach.attempt, "OK"))
    report(machine, "a", "a", staged=True)
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a")
    (detach,) = machine.state.attachments.calls
    return detach


def test_a_host_that_hands_over_and_shuts_down_gets_no_call_and_no_fence():
    machine = fleet(attaches=True)
    detach = handed_over(machine)
    assert (detach.kind, detach.executor) == ("detach", "b")
    machine.done(SetNodeStatus("a", "down"))
    assert ("no standby waits" in begin(machine).text, "isn't fenced" in problems(machine)) == (True, False)
    machine.done(SetNodeStatus("a", "ready"))
    machine.done(ReportOutcome(detach.id, detach.attempt, "OK"))
    machine.done(ClaimVolume(*KEY, "b", WRITE))
    assert [(call.kind, call.executor) for call in machine.state.attachments.calls] == [("attach", "b")]


def test_a_host_that_dies_in_its_own_detach_is_fenced():
    machine = fleet(attaches=True)
    for id in "bc":
        machine.done(SetNodeStatus(id, "down"))
    assert handed_over(machine).executor == "a"
    machine.done(SetNodeStatus("b", "ready"))
    answer(begun(machine))
    machine.pass_(1)
    assert [call.kind for call in machine.state.attachments.assigned_to("b")] == ["detach"]


def test_an_automatic_volume_comes_to_no_node_without_a_device():
    machine = fleet(claimed=False)
    machine.done(put_node(node("plain")))
    machine.done(PutAllocationsAnywhere((allocation("plain", node_id="plain"),)))
    for command in (
        ClaimVolume(*KEY, "c", WRITE),
        ClaimVolume(*KEY, "plain", WRITE),
        JoinQueue(*KEY, "c", "boot", "r"),
    ):
        assert "has no fence device: volstore node fence-device set" in machine.do(command).text
    assert "has no agent" in machine.do(set_device("plain", "fence_ipmilan")).text
    machine.done(SetFailover(*KEY, "manual"))
    machine.done(ClaimVolume(*KEY, "c", WRITE))
    machine.done(SetFailover(*KEY, "automatic"))
    machine.done(ClaimVolume(*KEY, "c", WRITE))
    assert "has the automatic volume v, but no fence device" in problems(machine)


def test_a_standby_follows_its_nodes_device():
    machine = fleet()
    machine.done(DeleteFenceDevice("b"))
    assert machine.state.standbys.get(*KEY, "b").obstacle == "its node has no fence device"
    machine.done(SetNodeStatus("a", "down"))
    assert "no standby waits" in begin(machine).text


def test_the_setting_outlasts_a_register_and_ends_with_its_volume():
    machine = fleet(claimed=False)
    machine.register(volume("v", access_mode="single-node-writer", secrets={"k": "s"}))
    assert is_automatic(machine.state, machine.volume("v"))
    assert "updated: failover is automatic" in [change_words(change) for change in changes_of(machine.state, *KEY)]
    assert machine.do(SetFailover(*KEY, "auto")).status == 400
    machine.done(DeregisterVolume(*KEY))
    assert not machine.state.failover.volumes


@pytest.mark.parametrize(
    ("program", "options", "why"),
    [
        ("../fence_x", {}, "without a directory"),
        ("fence_x\n", {}, "without a directory"),
        ("reboot", {}, "named like"),
        ("fence_scsi", {}, "doesn't prove"),
        ("fence_x", {"Action": "reboot"}, "chooses the action"),
        ("fence_x", {"ip\naction": "reboot"}, "option's name"),
        ("fence_x", {"action=reboot#": "x"}, "option's name"),
        ("fence_x", {"ip": "sneaky\naction=reboot"}, "only letters"),
        ("fence_x", {"password": "sneaky\raction=reboot"}, "one line"),
        ("fence_x", {"password": "sneaky\n"}, "one line"),
        ("fence_x", {"password": " sneaky"}, "one line"),
        ("fence_x", {"password": '"sneaky"'}, "one line"),
        ("fence_x", {"password-script": "sneaky"}, "a command"),
        ("fence_x", {"ipmitool_path": "/sneaky"}, "a command"),
        ("fence_x", {"ssh-options": "sneaky"}, "a command"),
        ("fence_x", {"missing-as-off": "1"}, "no proof"),
        ("fence_x", {"username": "-oProxyCommand=sneaky"}, "not begin with -"),
        ("fence_x", {"plug": "vm;sneaky"}, "only letters"),
        ("fence_x", {"plug": ""}, "needs a value"),
    ],
)
def test_a_device_smuggles_nothing(program, options, why):
    outcome = Machine().do(set_device("a", program, options))
    assert (outcome.status, why in outcome.text, "sneaky" in outcome.text) == (400, True, False)


def test_a_check_just_after_a_power_cut_does_not_spoil_the_device():
    machine = fleet()
    machine.done(AssignCheckers("a", ("b",)))
    check = ReportCheck("b", "a", machine.state.failover.devices.get("a").revision, "off")
    for _ in range(2):  # its answer was lost
        machine.done(check)
    machine.done(SetNodeStatus("a", "down"))
    machine.done(replace(check, again=True))
    assert (problems(machine), begin(machine).status) == ("", 200)


def test_health_names_the_brake_and_a_lone_controller():
    machine = fleet(attaches=True)
    for id in "ac":
        machine.done(SetNodeStatus(id, "down"))
    assert "2 of 3 hosts are silent" in problems(machine)
    machine.done(SetNodeStatus("a", "ready"))
    machine.done(SetNodeStatus("b", "down"))
    assert "no other node could detach" in problems(machine)


def test_health_warns_when_an_idle_host_that_is_down_would_hold_the_brake():
    machine = fleet()
    machine.done(SetNodeStatus("c", "down"))
    assert "with it, 2 of 3 hosts are silent" in problems(machine)
    (cause,) = (one for one in causes_of(machine.state, details(machine.state)) if one.node_id == "c")
    assert "`volstore node fence -- c`" in cause.cure
    machine.done(FenceNode("c", True, "it is off"))
    assert problems(machine) == ""


def test_a_restore_pauses_failover_and_keeps_the_present_fences():
    machine = fleet()
    before = backup(machine)
    answer(begun(machine))
    restore(machine, before)
    assert (paused(machine.state), review(machine), holder(machine)) == ("a backup was restored", "off", "")
    assert paused(machine.restored().state)
    machine.done(ResumeAfterRestore())
    report(machine, "a", boot="next")
    assert (paused(machine.state), review(machine)) == ("", "lifted")


def test_a_lease_outlasts_a_backup_with_another_log_time():
    other = fleet()
    machine = fleet()
    machine.pass_(1000)
    restore(begun(machine), backup(other), foreign=True)
    assert fence(machine).lease_until - machine.state.log_time == LEASE_SECONDS * 10**9


def test_after_a_recovery_the_hosts_are_checked_before_failover_resumes():
    machine = fleet()
    machine.done(SetNodeStatus("a", "down"))
    machine.done(NoteRecovery())
    assert "failover is paused (the cluster was recovered)" in begin(machine).text
    assert "hosts-checked" in machine.do(ResumeAfterRestore()).text
    machine.done(ConfirmNodes())
    machine.done(ResumeAfterRestore())
    assert begin(machine).status == 200


def test_a_node_with_a_device_is_removed_only_by_hand_and_with_it():
    machine = begun()
    answer(machine)
    machine.pass_(200)
    assert not any(steps(machine.state, 1, running=True))
    machine.done(DeleteNode("a"))
    assert (machine.state.failover.devices.get("a"), review(machine)) == (None, "lifted")


def test_only_the_last_fences_are_kept(monkeypatch):
    monkeypatch.setattr(tables, "KEPT", 2)
    machine = fleet()
    for _ in range(4):
        answer(begun(machine), "on")
        machine.done(SetNodeStatus("a", "ready"))
        assert review(machine) == "cancelled"
    assert len(machine.state.failover.fences) == 2


def test_options_reach_only_checkers_and_the_executor():
    machine, before = begun(), fleet()
    machine.done(AssignCheckers("b", ("c",)))
    views = {id: fencing_view(machine.state, id, machine.state.log_time) for id in "abc"}
    assert [(len(view.attempts), len(view.checks)) for view in views.values()] == [(0, 0), (1, 0), (0, 1)]
    assert views["b"].attempts[0].lease_ns == (LEASE_SECONDS - 10) * 10**9
    changed = set_device("a", "fence_ipmilan", {"password": f"new {PASSWORD}"})
    machine.done(changed)
    shown = repr((changed, list(machine.state.failover.devices), list(differences(before.state, machine.state))))
    assert ("options: changed" in shown, PASSWORD in shown) == (True, False)
