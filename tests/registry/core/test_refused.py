"""Refused containers and mounts: when they want a dead host switched off, and when they are a problem."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.attachments.sharing import restored
from tests.registry.core.failover import KEY, begin, fleet
from tests.registry.core.machine import drain_node
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.failover.demand import is_wanted
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.refused.commands import ReportRefusedUses, changes_nothing
from volstore.registry.core.refused.rows import RefusedUse
from volstore.registry.health.volumes.refused_uses import of_refused_uses

WAITS = ReportRefusedUses("b", "boot", (RefusedUse(*KEY, True, "container db", "a has it"),))


def held_by_a():
    machine = fleet(claimed=False)
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    report(machine, "a", "a", staged=True)
    return machine


def test_a_refused_container_counts_as_a_waiting_standby():
    machine = held_by_a()
    machine.done(SetNodeStatus("a", "down"))
    assert begin(machine).status == 409
    machine.done(WAITS)
    assert changes_nothing(machine.state, WAITS)
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    assert begin(machine).status == 200
    (problem,) = of_refused_uses(machine.state)
    assert problem.text.startswith("container db on node b can't start without volume v: a has it")


@pytest.mark.parametrize(
    "change",
    [
        ReportRefusedUses("b", "boot", ()),
        SetNodeStatus("b", "down"),
        drain_node("b", True),
        ReportAttachments("b", "next boot", 16, ()),
        "restore",
    ],
    ids=["withdrawn", "down", "drained", "rebooted", "restored"],
)
def test_a_report_ends_with_its_reason(change):
    machine = held_by_a()
    machine.done(WAITS)
    assert is_wanted(machine.state, "a")
    restored(machine, b"".join(machine.fsm.capture().chunks())) if change == "restore" else machine.done(change)
    assert not is_wanted(machine.state, "a")
    assert list(of_refused_uses(machine.state)) == []


@pytest.mark.parametrize(
    "commands",
    [
        [ReportRefusedUses("c", "boot", WAITS.uses)],
        [ReportRefusedUses("a", "boot", WAITS.uses)],
        [ReportRefusedUses("b", "boot", (RefusedUse(*KEY, False, "container db"),))],
        [ReportRefusedUses("b", "boot", (RefusedUse("other", "v", True),))],
        [WAITS, SetFailover(*KEY, "manual")],
    ],
    ids=["no fence device", "the holder itself", "another refusal", "another namespace", "manual"],
)
def test_these_switch_no_host_off(commands):
    machine = held_by_a()
    for command in commands:
        machine.done(command)
    assert not is_wanted(machine.state, "a")
