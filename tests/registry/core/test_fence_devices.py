"""Which devices are accepted and used, and what stays when a node's row goes."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import (
    answer,
    backup,
    begin,
    begun,
    fence,
    fleet,
    holder,
    problems,
    register,
    restore,
    switch,
)
from volstore.protocol.backup_jobs import NO_RESTIC, RESTIC_ATTRIBUTE
from volstore.protocol.fence_agents import targets
from volstore.protocol.fence_devices import OFF_SECONDS, STATUS_SECONDS
from volstore.registry.api.failover.work import fencing_view
from volstore.registry.backup.differences import differences
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.failover import devices
from volstore.registry.core.failover.commands import AssignCheckers, DeleteFenceDevice, ReportCheck
from volstore.registry.core.failover.device_commands import DistrustDevice, SetFenceDevice
from volstore.registry.core.failover.host_commands import ReportAgent, RequestPowerOff
from volstore.registry.core.legacy.commands import PutFenceDevice
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.standbys.queue import next_up
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.server.leader.duties import steps


@pytest.fixture
def machine():
    """The node agents don't say that they know groups of fence devices."""
    return fleet()


@pytest.mark.parametrize("program", ["fence_crosslink", "fence_aws_vpc_net", "fence_dummy", "fence_docker"])
def test_a_program_that_is_no_proof_is_refused_and_a_stored_one_is_never_run(machine, program):
    assert "doesn't prove" in machine.do(SetFenceDevice("a", switch(program))).text
    machine.done(PutFenceDevice("a", program))
    machine.done(AssignCheckers("a", ("b",)))
    assert "doesn't prove that the host is off" in problems(machine)
    assert fencing_view(machine.state, "b", 0).checks == []
    assert machine.do(RequestPowerOff("a")).status == 409
    machine.done(SetNodeStatus("a", "down"))
    assert "isn't used" in begin(machine).text


@pytest.mark.parametrize(
    ("first", "second", "are_twins"),
    [
        ("fence_ipmilan ip=bmc password=x", "fence_idrac ipaddr=BMC login=u password=y ipport=623 lanplus=1", True),
        ("fence_apc ip=pdu plug=1,2", "fence_apc_snmp ip=pdu port=2 community=c", True),
        ("fence_own", "fence_own", True),
        ("fence_own host=a token=x", "fence_own host=a token=y", True),
        ("fence_own token=x", "fence_own token=y", False),
        ("fence_apc ip=pdu plug=1", "fence_apc ip=pdu plug=11", False),
        ("fence_ipmilan ip=vbmc ipport=6231", "fence_ipmilan ip=vbmc ipport=6232", False),
        ("fence_ipmilan ip=chassis target=0x82", "fence_ipmilan ip=chassis target=0x84", False),
        ("fence_redfish ip=c systems_uri=/1", "fence_redfish ip=c systems_uri=/2", False),
        ("fence_azure_arm resourceGroup=x plug=db", "fence_azure_arm resourceGroup=y plug=db", False),
    ],
)
def test_twins_are_told_by_what_they_switch(first, second, are_twins):
    def switched(line):
        program, *options = line.split()
        return targets(program, dict(option.split("=") for option in options))

    assert bool(switched(first) & switched(second)) == are_twins


def test_a_twin_is_refused_in_any_group_and_stored_twins_are_both_unused(machine):
    twin = switch("fence_ipmilan", ip="bmc-b")
    for group in (0, 1, 2):
        assert "has this fence device already" in machine.do(SetFenceDevice("a", twin, group)).text
    begun(machine)
    machine.done(PutFenceDevice("c", "fence_ipmilan", {"ip": "bmc-a"}))
    assert fencing_view(machine.state, "b", 0).attempts == []
    answer(machine)
    assert (holder(machine), problems(machine.restored()).count("has the same one")) == ("a", 3)


def test_groups_grow_from_a_device_of_the_release_and_need_a_new_agent(machine):
    assert machine.do(SetFenceDevice("c", switch(plug="1"), 1)).status == 404
    assert machine.do(SetFenceDevice("a", switch(plug="1"), 3)).status == 400
    for plug, status in (("1", 200), ("2", 200), ("2", 409)):
        assert machine.do(SetFenceDevice("a", switch(plug=plug), 2)).status == status
    device = machine.restored().state.failover.devices.get("a")
    assert [[part.program for part in group] for group in device.groups] == [["fence_ipmilan"], ["fence_apc"] * 2]
    assert (devices.NO_RUNNER in problems(machine), "hunter2" in repr((device, device.groups))) == (True, False)
    register(machine, "b")
    assert problems(machine) == ""


def lease_seconds(machine):
    return (fence(machine).lease_until - machine.state.log_time) // 10**9


def test_only_an_agent_that_wakes_a_sleeping_host_runs_fence_amt_and_has_the_time_for_that(machine):
    register(machine, "b")
    machine.done(SetFenceDevice("a", switch("fence_amt", ip="a")))
    assert devices.NO_RUNNER in problems(machine)
    assert devices.NO_RUNNER in machine.do(RequestPowerOff("a")).text
    machine.done(SetNodeStatus("a", "down"))
    assert [begin(machine, executor).status for executor in "bc"] == [409, 409]
    register(machine, "b", **{RESTIC_ATTRIBUTE: NO_RESTIC})
    assert lease_seconds(begun(machine)) == 2 * OFF_SECONDS + 3 * STATUS_SECONDS + 20


@pytest.mark.parametrize(("level", "never_suspended"), [(11, False), (LEVEL, True)])
def test_any_agent_runs_fence_amt_at_a_released_level_or_if_the_host_never_sleeps(level, never_suspended):
    machine = fleet(level=level)
    machine.done(SetFenceDevice("a", replace(switch("fence_amt", ip="a"), never_suspended=never_suspended)))
    assert lease_seconds(begun(machine)) == OFF_SECONDS + 2 * STATUS_SECONDS + 20


def test_checks_alone_do_not_disable_a_device(machine):
    machine.done(AssignCheckers("a", ("b",)))
    for again in (False, True):
        machine.done(ReportCheck("b", "a", machine.state.failover.devices.get("a").revision, "off", again=again))
    assert problems(machine) == ""


def test_a_host_that_something_restarts_is_left_alone_for_a_while(machine):
    machine.done(SetNodeStatus("a", "down"))
    pauses = []
    for _ in range(3):
        begin(machine)
        answer(machine, "on")
        pauses.append((fence(machine).not_before - machine.state.log_time) // 10**9)
    assert pauses == [1, 2, 600]


def test_a_request_ends_when_its_device_keeps_failing(machine):
    machine.done(RequestPowerOff("a"))
    for _ in range(3):
        assert begin(machine).status == 200
        answer(machine, "failed", message="no route")
    assert (begin(machine).status, holder(machine)) == (409, "a")
    assert "no route" in machine.state.failover.notes_of("a").request_ending


def test_a_node_agent_that_cannot_run_gets_no_turn_until_it_registers(machine):
    machine.done(ReportAgent("b", "broken", "unknown key servrs"))
    assert (next_up(machine.state, "default", "v", but="a"), "servrs" in problems(machine)) == (None, True)
    register(machine, "b")
    assert (next_up(machine.state, "default", "v", but="a").node_id, problems(machine)) == ("b", "")


@pytest.mark.parametrize("restored", [False, True])
def test_a_fence_and_a_device_outlast_their_nodes_row(machine, restored):
    data = backup(machine)
    machine.done(FenceNode("a", True, "by hand", force=True))
    machine.done(DeleteNode("a"))
    if restored:
        restore(machine, data)
    machine = machine.restored()
    register(machine, "a")
    host = machine.state.attachments.host("a")
    assert (host.fenced, host.reason, len(host.revoked), holder(machine)) == (True, "by hand", 1, "")
    assert machine.state.failover.devices.get("a").options["ip"] == "bmc-a"
    report(machine, "a")
    machine.done(FenceNode("a", False))
    register(machine, "a")
    assert (machine.state.attachments.host("a").fenced, len(machine.state.failover.notes)) == (False, 0)


def test_a_kept_device_is_free_for_a_reinstalled_host_and_can_be_deleted(machine):
    machine.done(DeleteNode("b"))
    machine.done(SetFenceDevice("c", switch("fence_ipmilan", ip="bmc-b")))
    machine.done(DeleteFenceDevice("b"))
    assert not machine.state.failover.notes


def test_a_fenced_node_is_not_swept(machine):
    machine.done(SetNodeStatus("c", "down"))
    assert any(steps(machine.state, -3600, running=False))
    machine.done(FenceNode("c", True))
    assert not any(steps(machine.state, -3600, running=False))


def test_a_restore_keeps_the_present_devices_and_brings_back_a_deleted_one(machine):
    data = backup(machine)
    machine.done(SetFenceDevice("a", switch(plug="2"), 1))
    machine.done(DistrustDevice("a", machine.state.failover.devices.get("a").revision, "it hit another machine"))
    machine.done(DeleteFenceDevice("b"))
    register(machine, "d")
    machine.done(SetFenceDevice("d", switch(plug="4")))
    restore(machine, data)
    machine = machine.restored()
    register(machine, "d")
    found = machine.state.failover.devices
    assert {device.node_id: len(device.switches) for device in found} == {"a": 2, "b": 1, "d": 1}
    assert "it hit another machine" in devices.unusable(machine.state, found.get("a"))


@pytest.mark.parametrize("wrong", ["it hit another machine", ""])
@pytest.mark.parametrize("removed", ["never", "before the delete", "after the delete"])
@pytest.mark.parametrize("level", [10, LEVEL])
def test_a_wrong_device_that_was_deleted_is_not_trusted_when_a_backup_brings_it_back(wrong, removed, level):
    """It would switch another machine off, and its "off" would free the volumes of a host that still writes."""
    data = backup(machine := fleet(level=level))
    machine.done(DistrustDevice("b", machine.state.failover.devices.get("b").revision, wrong))
    if removed == "before the delete":
        machine.done(DeleteNode("b"))
    machine.done(DeleteFenceDevice("b"))
    if removed == "after the delete":
        machine.done(DeleteNode("b"))
    if level == LEVEL:
        register(machine, "b")  # This restore gives devices only to the nodes that exist.
    restore(machine, data)
    machine = machine.restored()
    assert "fence-device set" in devices.unusable(machine.state, machine.state.failover.devices.get("b"))
    machine.done(SetFenceDevice("b", switch(plug="7")))
    restore(machine, data)
    assert not devices.unusable(machine.state, machine.state.failover.devices.get("b"))


@pytest.mark.parametrize("level", [10, LEVEL])
def test_a_purged_node_that_comes_back_after_a_restore_is_fenced(level):
    """The restore of level 10 brings the node's row back itself, before the node registers."""
    data = backup(machine := fleet(level=level))
    machine.done(SetFenceDevice("a", switch(plug="1")))
    machine.done(FenceNode("a", True, "by hand", force=True))
    machine.done(DeleteNode("a"))
    restore(machine, data)
    if level == LEVEL:
        register(machine, "a")
    assert (machine.state.attachments.host("a").fenced, holder(machine)) == (True, "")
    assert machine.state.failover.devices.get("a").program == "fence_apc"


def test_a_further_device_does_not_end_the_distrust_of_the_first(machine):
    machine.done(DistrustDevice("a", machine.state.failover.devices.get("a").revision))
    machine.done(SetFenceDevice("a", switch(plug="1"), 2))
    assert "although it was heard" in problems(machine)


def test_an_old_agent_gets_no_attempt_for_a_group_that_has_just_grown(machine):
    machine.done(SetNodeStatus("a", "down"))
    machine.done(SetFenceDevice("a", switch(plug="2"), 1))
    assert "can't run a fence program" in begin(machine).text


def test_the_differences_of_two_backups_show_no_option_of_a_group(machine):
    machine.done(SetFenceDevice("a", switch(plug="1", password="old secret"), 1))
    before = machine.restored()
    machine.done(SetFenceDevice("a", switch(plug="2", password="new secret"), 1))
    shown = repr(list(differences(before.state, machine.state)))
    assert ("groups" in shown, "secret" in shown) == (True, False)


@pytest.mark.parametrize(("boot", "was_cut"), [("boot", True), ("next", False)])
def test_a_power_cut_says_nothing_about_the_next_boot(machine, boot, was_cut):
    """That boot may be suspended, so its "off" must be doubted again."""
    begun(machine)
    machine.done(SetNodeStatus("a", "ready"))
    answer(machine, unanswered=True)
    report(machine, "a", "a", staged=True, boot=boot)
    begun(machine)
    assert [attempt.was_cut for attempt in fencing_view(machine.state, "b", 0).attempts] == [was_cut]
