"""Each condition for a fence's beginning, its proof and its end, and each brake, at the present feature level."""

import pytest
from msgspec.structs import replace

from tests.registry.core.acl.access import put_policy
from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.failover import KEY, answer, backup, begin, begun, fence, fleet, holder, restore
from tests.registry.core.machine import set_device, volume
from volstore.protocol.fence_devices import OFF_SECONDS, STATUS_SECONDS
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover import devices, fencing
from volstore.registry.core.failover.commands import (
    AssignCheckers,
    BeginFence,
    DeleteFenceDevice,
    PauseFailover,
    ReportCheck,
    ReportFence,
    ReviewFence,
    SetFailover,
)
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.failover.host_commands import AwaitBoot, ReportAgent, RequestPowerOff
from volstore.registry.core.failover.rows import BROKEN, DUE, SHUT_DOWN, STOPPED, Switch, grouped
from volstore.registry.core.failover.rules import can_execute
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.health.services import brakes
from volstore.registry.health.services.brakes import too_many_silent

DOWN, BACK = SetNodeStatus("a", "down"), SetNodeStatus("a", "ready")
SECOND = 10**9


@pytest.fixture
def machine():
    machine = fleet()
    machine.pass_(1)
    return machine


def reviewed(machine):
    for _ in range(2):
        machine.do(ReviewFence(fence(machine).id))
    return fence(machine).state


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (BACK, "isn't down"),
        (FenceNode("a", True), "fenced already"),
        (SetFailover(*KEY, "manual"), "no standby waits"),
        (SetNodeStatus("b", "down"), "no standby waits"),
        (DeleteFenceDevice("a"), "no fence device"),
        (ReportAgent("a", STOPPED), "may still run"),
        (ReportAgent("a", BROKEN), "may still run"),
        (PauseFailover(True), "is paused"),
        (SetNodeStatus("c", "down"), "can't run"),
        (FenceNode("c", True, force=True), "can't run"),
        (ReportAgent("c", BROKEN), "can't run"),
        (managed("c", attaches=False), "can't run"),
    ],
)
def test_no_fence_begins(machine, change, why):
    machine.done(DOWN)
    machine.done(change)
    assert why in begin(machine, "c").text
    assert not machine.state.failover.fences


def test_a_node_whose_policy_hides_other_nodes_runs_no_fence(machine):
    put_policy(machine, "node-c", 'node { policy = "deny" }')
    machine.done(DOWN)
    assert "can't run" in begin(machine, "c").text


def test_an_operator_can_switch_off_a_host_whose_node_agent_has_stopped(machine):
    for command in (ReportAgent("a", STOPPED), DOWN, RequestPowerOff("a")):
        machine.done(command)
    assert begin(machine).status == 200


def test_no_fence_begins_if_the_node_was_heard_since_the_leader_decided(machine):
    machine.done(DOWN)
    late = BeginFence("a", machine.node("a").modify_index, "b")
    machine.done(BACK)
    machine.done(DOWN)
    assert "has changed meanwhile" in machine.do(late).text


@pytest.mark.parametrize("unanswered", [True, False])
def test_only_one_host_is_switched_off_at_a_time(machine, unanswered):
    begun(machine).done(RequestPowerOff("b"))
    second = BeginFence("b", machine.node("b").modify_index, "c")
    assert "comes first" in machine.do(second).text
    answer(machine, "failed", unanswered=unanswered)
    assert machine.do(second).status == (409 if unanswered else 200)


@pytest.mark.parametrize("result", ["on", "failed", "unknown"])
def test_only_off_frees_a_volume(machine, result):
    answer(begun(machine), result)
    assert (holder(machine), machine.state.attachments.host("a").fenced) == ("a", False)


@pytest.mark.parametrize(
    "changes",
    [[BACK], [BACK, DOWN], [set_device("a", "fence_redfish")], [DeleteFenceDevice("a")], [NoteRecovery()]],
)
def test_an_off_does_not_count_after_a_change(machine, changes):
    begun(machine)
    for change in changes:
        machine.done(change)
    answer(machine)
    assert (holder(machine), fence(machine).state) == ("a", "waiting")


def test_an_off_does_not_count_if_the_host_has_read_of_the_attempt(machine):
    report(begun(machine), "a", "a", staged=True)
    answer(machine)
    assert (holder(machine), fence(machine).state) == ("a", "waiting")


def test_an_off_does_not_replace_an_operators_fence(machine):
    begun(machine).done(FenceNode("a", True, "its disk is suspect"))
    answer(machine)
    assert (reviewed(machine), machine.state.attachments.host("a").reason) == ("cancelled", "its disk is suspect")


def test_a_lease_outlasts_the_programs_and_its_end_is_no_proof(machine):
    lease = fence(begun(machine)).lease_until - machine.state.log_time
    assert lease - fencing.MARGIN > (OFF_SECONDS + 2 * STATUS_SECONDS) * SECOND
    machine.pass_(lease / SECOND - 1)
    assert reviewed(machine) == "running"
    machine.pass_(1)
    assert (reviewed(machine), answer(machine).status, holder(machine)) == ("waiting", 409, "a")
    begin(machine)
    assert (machine.do(ReportFence(fence(machine).id, 1, "off")).status, holder(machine)) == (409, "a")


@pytest.mark.parametrize("falls_silent_first", [True, False])
def test_a_host_that_was_heard_must_fall_silent_and_be_found_off_again(machine, falls_silent_first):
    machine.done(RequestPowerOff("a"))
    assert begin(machine).status == 200
    if falls_silent_first:
        machine.done(DOWN)
    answer(machine)
    assert (holder(machine), reviewed(machine)) == ("a", "waiting")
    if not falls_silent_first:
        assert "isn't down" in begin(machine).text
    answer(begun(machine))
    assert (holder(machine), machine.state.failover.notes_of("a").request) == ("", "")
    assert brakes.of_host(machine.state, "b", machine.state.log_time) == ""


@pytest.mark.parametrize("change", ["boot", "withdrawal"])
def test_a_requested_attempt_is_called_off(machine, change):
    machine.done(RequestPowerOff("a"))
    begin(machine)
    assert not fencing.outdated(machine.state, fence(machine))
    if change == "boot":
        report(machine, "a", boot="next")
    else:
        machine.done(RequestPowerOff("a", on=False))
    assert fencing.outdated(machine.state, fence(machine))


def test_the_off_of_one_device_says_nothing_about_its_successor(machine):
    assert not fencing.has_cut(begun(machine).state, "a")
    machine.done(BACK)
    answer(machine)
    assert fencing.has_cut(machine.state, "a")
    machine.done(set_device("a", "fence_redfish"))
    assert not fencing.has_cut(machine.state, "a")


@pytest.mark.parametrize("flaw", ["same boot", "old work", "unknown work", "staged", "other mount"])
def test_a_fence_lifts_only_after_a_clean_report_of_a_new_boot(machine, flaw):
    answer(begun(machine))
    index = machine.state.index + {"old work": -1, "unknown work": 99}.get(flaw, 0)
    machine.done(BACK)
    if flaw == "other mount":
        machine.done(ReportAttachments("a", "next", index, (), (UnexpectedMount("/mnt", "p", "ext-w", ""),)))
    else:
        report(machine, "a", boot="boot" if flaw == "same boot" else "next", index=index, staged=flaw == "staged")
    assert (reviewed(machine), machine.state.attachments.host("a").fenced) == ("off", True)
    report(machine, "a", boot="next")
    assert (reviewed(machine), machine.state.attachments.host("a").fenced) == ("lifted", False)


@pytest.mark.parametrize("doubt", ["this attempt", "earlier attempt", "lost executor"])
def test_a_fence_stays_while_an_unanswered_program_may_cut_the_power(machine, doubt):
    machine.done(DOWN)
    begin(machine, "c")
    until = fence(machine).lease_until
    if doubt == "earlier attempt":
        answer(machine, "failed", unanswered=True)
    if doubt != "this attempt":
        machine.done(SetNodeStatus("c", "down"))
        assert begin(machine).status == 200
    answer(machine, unanswered=doubt == "this attempt")
    report(machine, "a", boot="next")
    assert (holder(machine), reviewed(machine)) == ("", "off")
    machine.pass_((until - machine.state.log_time) / SECOND)
    assert reviewed(machine) == "lifted"


# The brakes


@pytest.mark.parametrize(("hosts", "most"), [(2, 1), (3, 1), (5, 1), (6, 2), (8, 2), (9, 3)])
def test_one_host_or_a_third_of_them_may_be_silent(hosts, most):
    assert not too_many_silent(most, hosts)
    assert too_many_silent(most + 1, hosts)


@pytest.mark.parametrize("excuse", [ReportAgent("c", STOPPED), ReportAgent("c", SHUT_DOWN), FenceNode("c", True)])
def test_a_host_that_is_known_to_be_off_is_not_silent(machine, excuse):
    machine.done(DOWN)
    machine.done(SetNodeStatus("c", "down"))
    assert brakes.many_silent(machine.state)
    machine.done(excuse)
    assert not brakes.many_silent(machine.state)


def assert_holds_for(machine, node_id, seconds):
    """A brake holds for so long, or until failover is resumed."""
    end = machine.state.log_time + seconds * SECOND
    assert brakes.of_host(machine.state, node_id, end - 1)
    assert not brakes.of_host(machine.state, node_id, end)
    machine.done(PauseFailover(False))
    assert not brakes.of_host(machine.state, node_id, end - 1)


def test_a_host_gets_time_to_boot(machine):
    machine.done(AwaitBoot(("a",)))
    assert_holds_for(machine, "a", 300)


@pytest.mark.parametrize(("hosts", "most"), [(3, 1), (4, 1), (5, 2), (7, 2), (8, 3)])
def test_fences_switch_off_about_a_third_of_the_hosts_in_an_hour(machine, hosts, most):
    for number in range(3, hosts):
        machine.done(managed(f"n{number}", attaches=False))
    answer(begun(machine))
    for number in range(1, most):
        assert not brakes.of_host(machine.state, "b", machine.state.log_time)
        machine.state.failover.put_fence(replace(fence(machine), id=f"other-{number}", node_id=f"n{number + 2}"))
    assert_holds_for(machine, "b", 3600)


def test_one_host_is_switched_off_three_times_in_an_hour(machine):
    answer(begun(machine))
    report(machine, "a", boot="next")
    assert reviewed(machine) == "lifted"
    for id in ("second", "third"):
        assert not brakes.of_host(machine.state, "a", machine.state.log_time)
        machine.state.failover.put_fence(replace(fence(machine), id=id))
    assert not brakes.of_host(machine.state, "b", machine.state.log_time)
    assert_holds_for(machine, "a", 3600)


# Devices, and losses of the log


@pytest.mark.parametrize(
    ("program", "never_suspended", "seconds"),
    [("fence_apc", False, 120), ("fence_virsh", False, 230), ("fence_virsh", True, 120)],
)
def test_a_lease_covers_every_run_of_every_switch(machine, program, never_suspended, seconds):
    """The "off" of a hypervisor may mean "suspended", so its program may have to switch twice."""
    for group, plug in enumerate("12"):
        how = {"never_suspended": never_suspended, "off_seconds": 100, "status_seconds": 10}
        machine.done(SetFenceDevice("a", Switch(program=program, options={"plug": plug}, **how), group))
    assert fencing.lease_of(machine.state.failover.devices.get("a")) == (2 * seconds + 10) * SECOND + fencing.MARGIN


@pytest.mark.parametrize("wanted", [True, False])
def test_a_host_is_switched_on_again_only_on_request_and_only_once(machine, wanted):
    state = begun(machine).state
    state.failover.put_device(replace(grouped(state.failover.devices.get("a")), power_on=wanted))
    answer(machine)
    assert (answer(machine).status, fence(machine).power_on) == (409, DUE * wanted)
    answer(machine, "on")
    assert fence(machine).power_on == "it was switched on again" * wanted


def test_one_checkers_result_does_not_hide_that_of_another(machine):
    assert machine.do(AssignCheckers("a", ("a",))).status == 409
    machine.done(AssignCheckers("a", ("b", "c")))
    for checker, result in (("b", "off"), ("c", "failed")):
        machine.done(ReportCheck(checker, "a", machine.state.failover.devices.get("a").revision, result))
    assert devices.says_off(machine.state, machine.state.failover.devices.get("a"))


def test_a_host_without_volumes_must_also_have_read_of_its_fence(machine):
    machine.done(RequestPowerOff("b"))
    machine.done(SetNodeStatus("b", "down"))
    machine.done(BeginFence("b", machine.node("b").modify_index, "c"))
    answer(machine)
    for later, state in ((0, "off"), (1, "lifted")):
        report(machine, "b", boot="next", index=fence(machine).attempt_index + later)
        assert reviewed(machine) == state


@pytest.mark.parametrize("is_requested", [True, False])
def test_a_failed_fence_of_a_host_that_is_back_goes_on_only_on_request(machine, is_requested):
    answer(begun(machine), "failed")
    machine.done(BACK)
    if is_requested:
        machine.done(RequestPowerOff("a"))
    assert reviewed(machine) == ("waiting" if is_requested else "cancelled")


@pytest.mark.parametrize("loss", ["recovery", "restore"])
def test_a_recovery_doubts_a_fence_and_a_restore_does_not(loss):
    machine = fleet(attaches=True)
    machine.done(FenceNode("a", True, force=True))
    if loss == "recovery":
        machine.done(NoteRecovery())
    else:
        restore(machine, backup(machine))
    (row,), host = machine.state.attachments.on_node("a"), machine.state.attachments.host("a")
    assert row.fenced == host.fenced == bool(host.revoked) == (loss == "restore")


def test_a_device_that_has_lost_its_trust_proves_nothing_until_it_says_on(machine):
    machine.done(AssignCheckers("a", ("b",)))
    table = begun(machine).state.failover
    table.put_device(replace(device := table.devices.get("a"), untrusted=True))
    answer(machine)
    assert holder(machine) == "a"
    assert machine.do(ReportCheck("b", "a", device.revision - 1, "on")).status == 409
    for result in ("failed", "off", "on"):
        assert table.devices.get("a").untrusted
        machine.done(ReportCheck("b", "a", device.revision, result))
    assert not table.devices.get("a").untrusted


def test_a_proof_also_revokes_the_disks_that_the_registry_does_not_list(machine):
    machine.done(ReportAttachments("a", "boot", machine.state.index, (), (UnexpectedMount("/mnt", "p", "ext-w", ""),)))
    answer(begun(machine))
    assert [note.external_id for note in machine.state.attachments.host("a").revoked] == ["ext-v", "ext-w"]


def test_a_fence_stays_while_the_host_has_a_mount_of_an_unknown_disk(machine):
    answer(begun(machine))
    machine.done(ReportAttachments("a", "next", machine.state.index, (), (UnexpectedMount("/mnt", "", "", ""),)))
    assert reviewed(machine) == "off"


def test_a_host_that_is_being_fenced_runs_no_fence(machine):
    begun(machine).done(BACK)
    assert not can_execute(machine.state, "a")


def test_a_host_whose_node_agent_has_stopped_is_fenced_once_its_device_says_off(machine):
    for command in (AssignCheckers("a", ("b",)), ReportAgent("a", STOPPED), DOWN):
        machine.done(command)
    machine.done(ReportCheck("b", "a", machine.state.failover.devices.get("a").revision, "off"))
    assert begin(machine).status == 200


def test_the_end_of_a_failed_attempt_does_not_lift_an_operators_fence(machine):
    begun(machine).done(FenceNode("a", True))
    report(machine, "a", boot="next")
    answer(machine, "failed")
    assert (reviewed(machine), machine.state.attachments.host("a").fenced) == ("cancelled", True)


@pytest.mark.parametrize("change", ["pause", "new attempt"])
def test_an_executor_hears_at_once_that_its_attempt_is_called_off(machine, change):
    machine.done(DOWN)
    begin(machine, "c")
    if change == "pause":
        machine.done(PauseFailover(True))
    else:
        machine.done(SetNodeStatus("c", "down"))
        begin(machine)
    assert machine.state.attachments.host("c").work_index == machine.state.index


@pytest.mark.parametrize("mode", ["multi-node-single-writer", "multi-node-multi-writer"])
def test_a_fenced_host_counts_as_a_writer_until_its_disk_is_detached(mode):
    machine = fleet(attaches=True, claimed=False)
    machine.register(volume("w", access_mode=mode))
    machine.done(SetFailover("default", "w", "automatic"))
    machine.done(ClaimVolume("default", "w", "a", WRITE))
    machine.done(FenceNode("a", True, force=True))
    assert "one node at a time" in machine.do(ClaimVolume("default", "w", "b", WRITE)).text


@pytest.mark.parametrize(
    ("level", "agent", "needs_force"),
    [(15, STOPPED, True), (15, BROKEN, True), (15, SHUT_DOWN, False), (14, STOPPED, False)],
)
def test_a_fence_by_hand_needs_force_if_only_the_node_agent_has_stopped(level, agent, needs_force):
    machine = fleet(level=level)
    for command in (ReportAgent("a", agent), DOWN):
        machine.done(command)
    assert machine.do(FenceNode("a", True)).status == (409 if needs_force else 200)
    assert machine.state.attachments.host("a").fenced is not needs_force
    machine.done(FenceNode("a", True, force=True))
    machine.done(FenceNode("a", True, "as node replace repeats it"))
