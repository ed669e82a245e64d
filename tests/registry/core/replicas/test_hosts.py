"""A service leaves a holder without its disk, and doesn't go to a host that can't write its own."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.replicas.cluster import DISK, KEY, ask, host, sees, served, states, wanted
from volstore.protocol.replicas import DETACHED, DISK_FAILED, LET_GO, SPLIT_BRAIN
from volstore.protocol.service_events import UNWRITABLE_ATTRIBUTE
from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.registry.core.failover.commands import PauseFailover, SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.owner import SetServiceState
from volstore.registry.health.nodes.own_disk import of_own_disks

FULL = "the disk of /var/lib/volstore/node is full"


def full(name):
    usual = host(name)
    return replace(usual, node=replace(usual.node, attributes=usual.node.attributes | {UNWRITABLE_ATTRIBUTE: FULL}))


def test_a_holder_without_its_disk_hands_over():
    machine = served()
    ask(machine, "a", DETACHED)
    assert states(machine) == ["waiting", "waiting"]
    report(machine, "a")
    ask(machine, "a", LET_GO)
    assert (states(machine), wanted(machine)) == (["waiting", "called"], "b")


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        (PauseFailover(True), PauseFailover(False)),
        (SetNodeStatus("b", "down"), SetNodeStatus("b", "ready")),
        (SetServiceState(*KEY, MAINTENANCE), SetServiceState(*KEY, RUNNING)),
        (full("b"), host("b")),
    ],
)
def test_the_hand_over_waits_until_the_standby_may_serve(begin, end):
    machine = served()
    machine.done(begin)
    ask(machine, "a", DETACHED)
    assert states(machine)[0] == "holding"
    machine.done(end)
    assert states(machine)[0] == "waiting"


def test_a_standby_with_a_full_disk_is_named_and_takes_over_only_when_it_has_room():
    machine = served()
    machine.done(full("b"))
    assert [problem.text for problem in of_own_disks(machine.state)] == [
        f"node b can mount no further volume, because {FULL}"
    ]
    machine.done(SetNodeStatus("a", "down"))
    assert (machine.state.standbys.get(*KEY, "b").obstacle, "b" in wanted(machine)) == (FULL, False)
    machine.done(host("b"))
    assert "b" in wanted(machine)


@pytest.mark.parametrize("change", [SetFailover(*KEY, "manual"), SetNodeStatus("a", "down")])
def test_neither_a_manual_volume_nor_a_silent_holder_hands_over(change):
    machine = served()
    machine.done(change)
    ask(machine, "a", DETACHED)
    assert machine.state.attachments.get((*DISK, "a")).live


def test_a_holder_does_not_hand_over_to_a_copy_that_has_split():
    machine = served()
    sees(machine, "b", disk="UpToDate", fault=SPLIT_BRAIN)
    ask(machine, "a", DETACHED)
    assert states(machine)[0] == "holding"


def test_a_standby_whose_current_copy_has_just_failed_has_an_obstacle():
    machine = served()
    sees(machine, "b", fault=DISK_FAILED)
    assert "has failed" in machine.state.standbys.get(*KEY, "b").obstacle
