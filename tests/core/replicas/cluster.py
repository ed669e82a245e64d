"""A registry with one replicated volume, and short words for what its hosts say."""

from tests.core.attachments.helpers import managed, report
from tests.core.machine import Machine, allocation, volume
from volstore.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.core.claims.commands import ClaimVolume
from volstore.core.claims.rows import WRITE
from volstore.core.failover.commands import SetFailover
from volstore.core.replicas.commands import AskAboutCopy, Place, ReplicateDisk
from volstore.core.standbys.commands import JoinQueue
from volstore.protocol.replicas import IN_STEP, PROMOTE

KEY, DISK = ("default", "v"), ("p", "ext-v")


def place(node):
    return Place(node, "vg0", f"address-of-{node}")


REPLICATE = ReplicateDisk(*DISK, (place("a"), place("b")), 7700, 0, "xyzzy", 2**30)


def hosts(names="abc"):
    machine = Machine().measured()
    for name in names:
        machine.done(managed(name, attaches=False))
        report(machine, name)
    return machine


def replicated():
    """The automatic volume v has current copies on a and b, and no claim. Each node has an allocation of its name."""
    machine = hosts()
    machine.register(volume("v", access_mode="single-node-writer"))
    machine.done(SetFailover(*KEY, "automatic"))
    machine.done(PutAllocationsAnywhere(tuple(allocation(name, node_id=name) for name in "abc")))
    machine.done(REPLICATE)
    for name in "ab":
        machine.done(request(machine, name, IN_STEP))
    return machine


def pair(machine):
    return machine.state.replicas.get(DISK).pair


def request(machine, node, name):
    """The command of a host that has just read the row."""
    return AskAboutCopy(*DISK, node, pair(machine).sides(node)[0].id, pair(machine).epoch, name)


def ask(machine, node, *names):
    for name in names:
        machine.done(request(machine, node, name))


def refusal(machine, command):
    before = machine.state.replicas.sum
    outcome = machine.do(command)
    assert (outcome.status != 200, machine.state.replicas.sum) == (True, before)
    return outcome.text


def shown(machine):
    """Such as "a:current* b:behind", where the star marks the owner."""
    now = pair(machine)
    return " ".join(f"{copy.node_id}:{copy.state}{'*' * (copy.id == now.owner)}" for copy in now.copies)


def held(*, standby=True):
    machine = replicated()
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    ask(machine, "a", PROMOTE)
    report(machine, "a", "a", staged=True)
    if standby:
        machine.done(JoinQueue(*KEY, "b", "boot", "run"))
    return machine
