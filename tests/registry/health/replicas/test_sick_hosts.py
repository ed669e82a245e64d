"""A holder that can't let go is named by health, and loses its volume by a fence."""

import pytest
from msgspec.structs import replace

from tests.registry.core.replicas.cluster import DISK, KEY, ask, held, host, refusal, request, sees, shown
from tests.registry.core.replicas.troubles import stopped_without_disk
from volstore.protocol.replicas import ALONE, DETACHED, RESETS, TAKE_OVER
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas import demand
from volstore.registry.core.standbys.commands import JoinQueue, MoveVolume
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.replicas import sick_hosts
from volstore.registry.health.services import problems as services
from volstore.registry.health.storage.storage_board import Report
from volstore.registry.health.storage.storages import Said, Storage
from volstore.registry.health.wording import power_off_advice

ADVICE = "switch that host off. If you can't switch it off, run `volstore node fence --force -- a`"


def connected(**more):
    machine = held(**more)
    for node in "ab":
        sees(machine, node, connected=True, disk="UpToDate")
    return machine


def fence(machine):
    machine.done(FenceNode("a", on=True, force=True))


def orders(machine, node):
    return demand.orders_for(machine.state, machine.state.replicas.get(DISK), node)


def said(machine, *storages):
    return [(problem.kind, problem.text) for problem in sick_hosts.of_hosts(machine.state, storages)]


@pytest.mark.parametrize("level", [12, LEVEL])
def test_a_fence_wakes_the_standby_and_parts_the_copies(level):
    machine = connected(level=level)
    machine.done(SetNodeStatus("a", "down"))
    before = machine.state.attachments.host("b").work_index
    assert (orders(machine, "b").wanted, orders(machine, "b").apart) == (True, False)
    fence(machine)
    assert orders(machine, "b").apart == (level == LEVEL)
    if level == LEVEL:
        assert machine.state.attachments.host("b").work_index > before
        assert "is fenced" in refusal(machine, request(machine, "a", ALONE))
        ask(machine, "b", TAKE_OVER)
        assert (shown(machine), orders(machine, "b").apart) == ("a:unproven b:current*", False)
    else:
        ask(machine, "a", ALONE)


def test_a_fenced_owner_may_thaw_to_unmount_if_no_host_can_take_over():
    machine = connected()
    machine.done(SetNodeStatus("b", "down"))
    fence(machine)
    ask(machine, "a", ALONE)
    assert shown(machine) == "a:current* b:unproven"


@pytest.mark.parametrize("fault", [lambda m: m.done(SetNodeStatus("a", "down")), lambda m: ask(m, "a", DETACHED)])
def test_health_advises_to_switch_a_sick_holder_off_while_it_is_connected(fault):
    machine = connected()
    assert said(machine) == []
    fault(machine)
    ((kind, text),) = said(machine)
    assert (kind, text.endswith(ADVICE)) == ("sick-holder", True)
    sees(machine, "b", connected=False, disk="UpToDate")
    assert said(machine) == []


@pytest.mark.parametrize(
    ("node", "faults", "is_current", "advises"),
    [("a", ("it hangs",), True, 1), ("a", (), True, 0), ("a", ("it hangs",), False, 0), ("b", ("it hangs",), True, 0)],
)
def test_a_holder_whose_disk_hangs_is_sick_though_drbd_notices_nothing(node, faults, is_current, advises):
    found = said(connected(), Storage("p", [Said(node, Report(faults=faults), 0, is_current)]))
    assert [text.endswith(ADVICE) for _, text in found] == [True] * advises


def test_only_a_host_with_a_fence_device_is_to_be_switched_off_by_a_command():
    assert power_off_advice(connected().state, "a") == "switch that host off"


def test_a_move_that_does_not_finish_has_the_advice_too():
    machine = connected(standby=False)
    for node in "ab":
        machine.done(JoinQueue(*KEY, node, "boot", "run"))
    machine.done(MoveVolume(*KEY, "b"))
    (problem,) = services.of_service(machine.state, KEY, machine.state.stamp + 60 * 10**9)
    assert problem.text.endswith(ADVICE)


@pytest.mark.parametrize(("name", "value", "notices"), [("a", "false", 1), ("a", "true", 0), ("c", "false", 0)])
def test_only_a_host_with_copies_is_told_to_reset_itself(name, value, notices):
    machine, usual = connected(), host(name)
    machine.done(replace(usual, node=replace(usual.node, attributes=usual.node.attributes | {RESETS: value})))
    assert [kind for kind, _ in said(machine)] == ["no-reset-on-failure"] * notices


@pytest.mark.parametrize(
    ("disk", "is_down", "keeps"), [("Diskless", False, True), ("UpToDate", False, False), ("Diskless", True, False)]
)
def test_a_frozen_holder_without_its_disk_keeps_the_volume_until_it_lets_go_or_is_down(disk, is_down, keeps):
    machine = connected()
    sees(machine, "a", disk=disk, frozen=True)
    sees(machine, "b", disk="UpToDate")
    if is_down:
        machine.done(SetNodeStatus("a", "down"))
    assert sick_hosts.keeps(machine.state, "a", machine.state.replicas.get(DISK)) == keeps


def test_a_host_that_has_given_its_disk_up_but_cannot_unmount_has_the_advice_until_its_fence():
    machine = stopped_without_disk()
    assert sick_hosts.switching_off(machine.state, "a").endswith(ADVICE)
    assert sick_hosts.switching_off(machine.state, "b") == ""
    fence(machine)
    assert sick_hosts.switching_off(machine.state, "a") == ""
