"""Fence devices at level 9, and the devices that level 9 has stored."""

import pytest
from msgspec.structs import replace

from tests.registry.core.failover import (
    answer,
    begin,
    begun,
    fence,
    fleet,
    holder,
    problems,
    register,
    switch,
)
from volstore.registry.core.failover import devices
from volstore.registry.core.failover.commands import (
    AssignCheckers,
    ReportCheck,
)
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.legacy.commands import PutFenceDevice
from volstore.registry.core.nodes.commands import SetNodeStatus


def test_at_level_9_checks_alone_disable_a_device_that_calls_a_living_host_off():
    machine = fleet(level=9)
    machine.done(AssignCheckers("a", ("b",)))
    revision = machine.state.failover.devices.get("a").revision
    assert machine.do(ReportCheck("c", "a", revision, "on")).status == 409
    machine.done(ReportCheck("b", "a", revision, "failed", "wrong password"))
    assert "fails on node b (up): wrong password" in problems(machine)
    for again in (False, True):
        machine.done(ReportCheck("b", "a", revision, "off", again=again))
        assert machine.state.failover.devices.get("a").untrusted == again
    assert "says that the host is off" in problems(machine)
    machine.done(SetNodeStatus("a", "down"))
    assert "called it off while it ran" in begin(machine).text
    machine.done(ReportCheck("b", "a", revision, "on"))
    assert begin(machine).status == 200


@pytest.fixture
def machine():
    """The node agents don't say that they know groups of fence devices."""
    return fleet()


@pytest.mark.parametrize("group", [1, 2])
def test_a_twin_of_any_switch_makes_the_whole_device_unusable(machine, group):
    register(machine, "b")
    machine.done(SetFenceDevice("a", switch(ip="pdu", plug="1"), group))
    begun(machine).done(PutFenceDevice("c", "fence_apc", {"ip": "pdu", "plug": "1"}))
    answer(machine)
    assert holder(machine) == "a"
    assert "node c has the same one" in fence(machine).error


def test_an_old_agent_never_runs_a_hypervisors_program(machine):
    machine.done(PutFenceDevice("a", "fence_virsh", {"plug": "a"}))
    assert not devices.can_run(machine.state, "b", machine.state.failover.devices.get("a"))


def test_a_device_without_trust_proves_nothing_before_level_10_either():
    machine = fleet(level=9)
    table = begun(machine).state.failover
    table.put_device(replace(table.devices.get("a"), untrusted=True))
    answer(machine)
    assert holder(machine) == "a"
