"""The replicated volume of cluster.py in each kind of trouble, with what its hosts report then."""

from tests.registry.core.replicas.cluster import DISK, ask, create, held, hosts, pair, replicated, sees
from volstore.protocol import replicas
from volstore.protocol.replicas import ALONE, DETACHED, LET_GO, PARTED, RESYNC, TAKE_OVER
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.commands import AskAboutCopy, RecallPair
from volstore.registry.core.restores.commands import NoteRecovery


def connected(machine):
    for node in "ab":
        sees(machine, node, connected=True, disk="UpToDate")
    return machine


def healthy():
    return connected(held(standby=False))


def dies(machine, dead, survivor):
    machine.done(SetNodeStatus(dead, "down"))
    sees(machine, survivor, disk="UpToDate")
    return machine


def dead_holder():
    return dies(healthy(), "a", "b")


def dead_peer():
    machine = dies(healthy(), "b", "a")
    ask(machine, "a", ALONE, PARTED)
    return machine


def taken_over():
    machine = dies(connected(held()), "a", "b")
    ask(machine, "b", TAKE_OVER, PARTED)
    return machine


def peer_is_back(**report):
    machine = dead_peer()
    machine.done(SetNodeStatus("b", "ready"))
    sees(machine, "b", **report)
    return machine


def catching_up():
    machine = peer_is_back(connected=True, disk="Inconsistent", percent=40)
    ask(machine, "a", RESYNC)
    sees(machine, "a", connected=True, disk="UpToDate")
    return machine


def source_is_dead():
    machine = dies(catching_up(), "a", "b")
    sees(machine, "b", disk="Inconsistent")
    return machine


def only_the_older_copy():
    machine = peer_is_back(disk="UpToDate")
    machine.done(SetNodeStatus("a", "down"))
    return machine


def stopped_without_disk():
    machine = healthy()
    ask(machine, "a", LET_GO, DETACHED)
    sees(machine, "a", fault=replicas.DISK_FAILED, detail="Input/output error")
    sees(machine, "b", disk="UpToDate")
    return machine


def unused_and_apart():
    """Only one host has noticed so far."""
    machine = connected(replicated())
    sees(machine, "a", disk="UpToDate")
    return machine


def split_brain():
    machine = replicated()
    sees(machine, "a", disk="UpToDate", fault=replicas.SPLIT_BRAIN)
    sees(machine, "b", disk="UpToDate")
    return machine


def holder_says(**report):
    machine = healthy()
    sees(machine, "a", disk="UpToDate", **report)
    return machine


def needs_reset():
    machine = taken_over()
    machine.done(SetNodeStatus("a", "ready"))
    sees(machine, "a", disk="UpToDate", frozen=True, fault=replicas.NEEDS_RESET)
    return machine


def in_doubt():
    machine = healthy()
    machine.done(NoteRecovery())
    machine.done(RecallPair(*DISK, "a", machine.state.unbroken_since, pair(machine)))
    return machine


def new():
    machine = hosts()
    create(machine, on="a,b")
    return machine


def many_on_a_dead_host(count):
    machine = hosts()

    def all_ask(node, *requests):
        for request in requests:
            for row in list(machine.state.replicas):
                machine.done(AskAboutCopy(*row.key, node, row.pair.sides(node)[0].id, row.pair.epoch, request))

    for number in range(count):
        create(machine, f"v{number:02}", "a,b" if number % 2 else "b,a")
    for node in "ab":
        all_ask(node, replicas.IN_STEP)
    dies(connected(machine), "b", "a")
    all_ask("a", TAKE_OVER, replicas.FORMATTED, PARTED, LET_GO)
    return machine
