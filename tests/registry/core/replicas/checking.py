"""Reports and reads the checks of copies' storage."""

from tests.registry.core.replicas.cluster import DISK
from volstore.registry.core import fsm
from volstore.registry.core.codec import Stamped
from volstore.registry.core.replicas import checks
from volstore.registry.core.replicas.check_rows import Check
from volstore.registry.core.replicas.checks import DAY, ReportChecks


def found(machine, nodes, **fields):
    for node in nodes:
        ids = [row.pair.sides(node)[0].id for row in machine.state.replicas.on_node(node)]
        machine.done(ReportChecks(node, tuple(Check(copy_id=id, **fields) for id in ids)))


def told(machine, node="a", disk=DISK):
    return checks.orders_for(machine.state, machine.state.replicas.get(disk), node)


def runs_after(machine, days):
    fsm.apply(machine.state, Stamped(machine.state.stamp + days * DAY, ReportChecks("a", ())))
    return bool(told(machine).comparison)
