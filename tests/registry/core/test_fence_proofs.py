"""A proof belongs to one device and one boot, and a program that may still cut the power is waited for."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import KEY, answer, begin, begun, fence, fleet, holder
from volstore.registry.core.failover import devices, fencing
from volstore.registry.core.failover.device_commands import DistrustDevice, SetFenceDevice
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.group_locks import granting
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.removal import RemoveNode
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health.services.fence_devices import outlived_fence


def set_device(machine, ip, group=0, program="fence_ipmilan", **limits):
    machine.done(SetFenceDevice("a", Switch(program=program, options={"ip": ip}, **limits), group))
    return machine.state.failover.devices.get("a")


def with_device():
    machine = fleet()
    return machine, set_device(machine, "first")


def test_what_was_found_of_a_device_says_nothing_about_its_successor():
    machine, first = with_device()
    set_device(begun(machine), "second")
    answer(machine)
    assert (holder(machine), machine.do(DistrustDevice("a", first.revision)).status) == ("a", 409)


@pytest.mark.parametrize(("group", "is_wrong"), [(0, False), (1, True), (2, True)])
def test_a_wrong_device_stays_out_of_use_if_it_only_gains_a_switch(group, is_wrong):
    machine, first = with_device()
    machine.done(DistrustDevice("a", first.revision, "the host ran on"))
    assert bool(devices.unusable(machine.state, set_device(machine, "second", group))) == is_wrong


@pytest.mark.parametrize(("program", "seconds"), [("fence_ipmilan", 3 + 103), ("fence_virsh", 3 + 2 * 103)])
def test_a_lease_has_room_for_each_run_of_the_program(program, seconds):
    device = set_device(with_device()[0], "second", program=program, off_seconds=100, status_seconds=3)
    assert fencing.lease_of(device) == (seconds + 10) * 10**9 + fencing.MARGIN


@pytest.mark.parametrize("boot", ["boot", "next"])
def test_only_the_boot_that_was_called_off_shows_that_the_proof_was_false(boot):
    machine = begun(with_device()[0])
    answer(machine)
    machine.done(SetNodeStatus("a", "ready"))
    assert not outlived_fence(machine.state, "a")
    report(machine, "a", boot=boot)
    assert bool(outlived_fence(machine.state, "a")) == (boot == "boot")


@pytest.mark.parametrize(("result", "unanswered"), [("failed", False), ("off", True)])
def test_a_host_that_may_yet_lose_its_power_is_not_removed_and_gets_no_lock(result, unanswered):
    machine = begun(with_device()[0])
    answer(machine, result, unanswered=unanswered)
    assert "is being fenced" in machine.do(RemoveNode("a")).text
    machine.done(SetNodeStatus("a", "ready"))
    assert not granting.may_wait(machine.state, "a")


def test_the_attempt_of_a_lost_node_may_still_cut_the_power_after_another_node_has_the_proof():
    machine = begun(with_device()[0])
    lease = fence(machine).lease_until
    machine.done(SetNodeStatus("b", "down"))
    machine.done(SetFenceDevice("c", Switch(program="fence_ipmilan", options={"ip": "of-c"})))
    machine.done(JoinQueue(*KEY, "c", "boot", "run"))
    assert begin(machine, "c").status == 200
    answer(machine)
    assert (holder(machine), fence(machine).open_until) == ("", lease)
