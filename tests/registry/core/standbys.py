"""Builds queues of standbys, and reports about their services."""

from tests.problems import of_volume
from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.machine import Machine, allocation, set_device, volume
from volstore.protocol import service_events as events
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.standbys.inventories import ReportInventory
from volstore.registry.core.standbys.rows import Inventory
from volstore.registry.core.standbys.services import ReportService
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.nodes.problems import of_queue
from volstore.registry.health.services.problems import of_service

NODES = "abcd"
KEY = ("default", "v")
MANY = "multi-node-multi-writer"
SECOND = 10**9


def fleet(mode="single-node-writer", *, attaches=False, queued="abc", level=LEVEL):
    """Volume v, and nodes with an allocation of their own name."""
    machine = Machine(level).measured()
    for id in NODES:
        machine.done(managed(id, attaches=attaches))
        report(machine, id)
    machine.register(volume("v", access_mode=mode))
    machine.done(PutAllocationsAnywhere(tuple(allocation(id, node_id=id) for id in NODES)))
    for id in queued:
        machine.done(join(id))
    return machine


def join(id, run="run", boot="boot"):
    return JoinQueue(*KEY, id, boot, run)


def claim(id, mode=WRITE):
    return ClaimVolume(*KEY, id, mode, resume=True)


def states(machine):
    return " ".join(f"{row.node_id}:{row.state}" for row in machine.state.standbys.of_volume(*KEY))


def takes(machine, id):
    machine.done(claim(id))
    report(machine, id, id, staged=True)


def tell(machine, node, event, text="", **more):
    return machine.done(ReportService(*KEY, node, event, text, **more))


def running(*, automatic=True, queued="abc", level=LEVEL):
    machine = fleet(queued=queued, level=level)
    for node in "abcd":
        machine.done(set_device(node, "fence_ipmilan", {"ip": node}))
    machine.done(SetFailover(*KEY, "automatic" if automatic else "manual"))
    machine.done(claim("a"))
    report(machine, "a", "a", staged=True)
    tell(machine, "a", events.WELL)
    return machine


def service(machine):
    return machine.state.standbys.service(KEY)


def problems(machine, seconds=0):
    found = of_volume(machine.state, machine.state.volume(*KEY), machine.state.stamp + seconds * SECOND)
    return {problem.kind: problem.text for problem in found}


def leave(machine, node):
    machine.done(ReleaseClaim(*KEY, node, 3))
    report(machine, node)


def with_inventories(queued="abc", **images):
    """As `running`, but each run obeys a maintenance and has these images, which a runs."""
    machine = running(queued=queued)
    for node in queued:
        finds(machine, node, images=images, used=images if node == "a" else {})
    return machine


def finds(machine, node, run="run", **inventory):
    machine.done(ReportInventory(*KEY, node, run, Inventory(**inventory)))


def health(machine, seconds=0):
    """The problems and notices of the service, by their kinds."""
    found = (*of_queue(machine.state, KEY), *of_service(machine.state, KEY, machine.state.stamp + seconds * SECOND))
    return {problem.kind: f"{problem.text} {problem.cure}" for problem in found}
