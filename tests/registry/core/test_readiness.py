"""What keeps a standby from counting as ready, and a fence device from counting as working."""

import pytest
from msgspec.structs import replace

from tests.registry.core import failover
from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import set_device, volume
from tests.registry.core.standbys import KEY, MANY, claim, fleet, join, leave, service, states, takes, with_inventories
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.claims.rows import READ
from volstore.registry.core.failover import devices
from volstore.registry.core.failover.rows import DeviceCheck, grouped
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys import queue
from volstore.registry.core.volumes.rows import Topology


def test_a_standby_needs_every_volume_of_its_service():
    machine = with_inventories("ab")
    queue.put_service(machine.state, replace(service(machine), others=("w",)))
    standby = machine.state.standbys.get(*KEY, "b")
    assert queue.obstacle(machine.state, standby) == "its volume w is gone"
    machine.register(volume("w", external_id="w", topologies=(Topology({"rack": "1"}),)))
    assert "outside the volume's topology" in queue.obstacle(machine.state, standby)


def test_a_standby_of_an_earlier_boot_is_gone():
    assert queue.obstacle(fleet().state, queue.as_standby(KEY, "b", "earlier boot")) == "it is gone"


def test_a_host_that_may_still_be_switched_off_is_no_standby():
    machine = failover.begun()
    machine.done(SetNodeStatus("a", "ready"))
    assert queue.obstacle(machine.state, queue.as_standby(KEY, "a", "boot")) == "its node is being fenced"


def test_a_host_is_not_its_own_standby():
    state = fleet().state
    assert [queue.next_up(state, *KEY, but=node).node_id for node in "ab"] == ["b", "a"]


def test_a_service_waits_for_a_host_that_has_written_beside_its_own():
    machine = fleet(MANY, queued="")
    for node in "ab":
        takes(machine, node)
    machine.done(join("a"))
    assert (states(machine), machine.state.standbys.get(*KEY, "a").holder) == ("a:waiting", "b")
    leave(machine, "b")
    assert states(machine) == "a:holding"


def test_a_standby_is_called_only_once_a_reader_has_unstaged_a_disk_for_one_node():
    machine = fleet(queued="")
    machine.done(claim("a", READ))
    machine.done(join("b"))
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a", staged=True)
    assert states(machine) == "b:waiting"
    report(machine, "a")
    assert (states(machine), machine.state.attachments.host("b").work_index) == ("b:called", machine.state.index)


def test_a_fence_device_needs_another_node_that_is_up():
    machine = failover.fleet()
    machine.done(SetNodeStatus("c", "down"))
    device = machine.state.failover.devices.get("a")
    assert [node for node in "abc" if devices.can_run(machine.state, node, device)] == ["b"]


def test_a_check_that_found_the_host_off_counts_only_until_its_node_changes():
    machine = failover.fleet()
    check = DeviceCheck(node_id="b", result="off", node_index=machine.node("a").modify_index)
    device = replace(machine.state.failover.devices.get("a"), checks=(check,))
    assert devices.says_off(machine.state, device)
    machine.done(SetNodeStatus("a", "down"))
    assert not devices.says_off(machine.state, device)


def test_a_restore_does_not_bring_back_a_fence_device_that_was_corrected_since():
    machine = failover.fleet()
    backup = failover.backup(machine)
    machine.done(set_device("a", "fence_ipmilan", {"ip": "corrected"}))
    failover.restore(machine, backup)
    assert machine.state.failover.devices.get("a").switches[0].options == {"ip": "corrected"}


@pytest.mark.parametrize("doubt", [{"untrusted": True}, {"wrong": "it switches another host"}])
def test_an_off_proves_nothing_if_the_device_was_found_wrong_during_the_attempt(doubt):
    machine = failover.begun()
    machine.state.failover.put_device(replace(grouped(machine.state.failover.devices.get("a")), **doubt))
    failover.answer(machine)
    assert failover.holder(machine) == "a"
