"""A state with a row in every table, for the tests of snapshots."""

from tests.registry.core.machine import Machine, claim, volume
from volstore.registry.core.claims.rows import Allocation
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.store.outcomes import Idempotency
from volstore.registry.core.volumes.commands import DeregisterVolume


def filled(machine: Machine, registering) -> Machine:
    """The machine with a row in every table."""
    machine.report("n2")
    machine.do(registering("default", (volume("a"), volume("b", secrets={"k": "v"}))), key=Idempotency("", "k", b"h"))
    machine.claim("a", claim("alloc1", "n1"), claim("alloc2", "n2", 1))
    machine.state.put_allocation(Allocation(id="alloc1", stub={"ID": "alloc1", "TaskStates": {"t": {"Failed": False}}}))
    machine.done(DeregisterVolume("default", "b"))
    machine.done(DeleteNode("n2"))
    return machine
