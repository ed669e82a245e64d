"""Runs whole lives of replicated volumes against the real appliers, with random users, operators and faults.

The hosts here are simple: a copy holds the number of its last write, and a resync takes no time. The races between
DRBD and the log are searched in tests/simulation/replicas/. These promises are checked:

- a host is woken whenever its part of the work changes;
- no two disks share a port, and a volume's topologies are its disk's pools;
- a copy that is promoted has the last write, unless an operator has chosen an older one;
- a disk that was written is never formatted, and a replaced copy is erased only when both present ones have the data;
- a server that starts from a snapshot reaches the same state;
- once the faults have ended, every disk has two current copies, and no other copy is left on any host.
"""

from collections import Counter
from random import Random

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import backup, restore
from tests.registry.core.machine import Machine, allocation
from tests.registry.core.replicas import cluster
from tests.registry.core.replicas.cluster import GIB, creation, hosts, work
from volstore.protocol import replicas
from volstore.protocol.replicas import CURRENT
from volstore.registry.api.attachments.copies import replicas_on, retired_on
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import PauseFailover, ResumeAfterRestore, SetFailover
from volstore.registry.core.kept.commands import EmptyBin, RestoreVolume
from volstore.registry.core.lifecycle.commands import DeleteVolume, ExpandVolume
from volstore.registry.core.nodes.commands import SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.removal import RemoveLostNode
from volstore.registry.core.nodes.rows import Drain
from volstore.registry.core.refused.commands import ReportRefusedUses
from volstore.registry.core.refused.rows import RefusedUse
from volstore.registry.core.replicas.commands import AskAboutCopy, RecallPair, ReplaceCopy, UseCopy
from volstore.registry.core.replicas.demand import orders_for
from volstore.registry.core.replicas.reports import ReportCopies
from volstore.registry.core.replicas.rows import SeenCopy
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue, LeaveQueue
from volstore.registry.core.volumes.commands import DeregisterVolume

NODES = "abc"


class Lives(Machine):
    def __init__(self, seed):
        start = hosts(NODES)
        self.fsm, self.clock, self.twin = start.fsm, start.clock, start.restored()
        self.random, self.accepted, self.saved = Random(seed), Counter(), backup(start)
        self.written, self.data, self.work = Counter(), {}, {node: ([], []) for node in NODES}

    def do(self, command):
        before, outcome, state = self.state.index, super().do(command), self.state
        assert (self.twin.do(command), self.twin.fsm.digest()) == (outcome, self.fsm.digest())
        self.accepted[getattr(command, "request", type(command).__name__)] += outcome.status == 200
        for node in NODES:
            old, self.work[node] = self.work[node], (replicas_on(state, node), retired_on(state, node))
            known = state.attachments.host(node)
            assert old == self.work[node] or known is None or known.work_index > before, (node, command)
        ports = {(row.port, row.external_id) for row in (*state.replicas, *state.replicas.retired)}
        assert len(dict(ports)) == len(ports)
        for volume in (*state.oldest_volumes(), *(row.volume for row in state.kept)):
            row = state.replicas.of(volume)
            assert (volume.topologies, volume.capacity) == (row.topologies, row.size), command
        return outcome

    def is_up(self, node):
        return self.node(node).status == "ready"

    def run(self, steps):
        for _ in range(steps):
            self.random.choices((self.user, self.operator, self.host), (3, 2, 4))[0](self.random.choice(NODES))
        for node in NODES:
            self.done(SetNodeStatus(node, "ready"))
            report(self, node)
            self.done(FenceNode(node, False))
        self.done(ResumeAfterRestore())
        for node in NODES * 8:
            self.host(node)
        copies = {copy.id: self.written[row.key] for row in self.state.replicas for copy in row.pair.copies}
        assert all(copy.state == CURRENT for row in self.state.replicas for copy in row.pair.copies)
        assert (self.data, len(self.state.replicas.retired)) == (copies, 0)

    def user(self, node):
        key, pick = ("default", self.random.choice("vw")), self.random.choice
        commands = (
            *[creation(key[1]), ClaimVolume(*key, node, WRITE), ReleaseClaim(*key, node, 0)] * 3,
            *(kind(*key) for kind in (DeleteVolume, EmptyBin, RestoreVolume, RestoreVolume, DeregisterVolume)),
            ExpandVolume(*key, self.random.randint(2, 9) * GIB),
            JoinQueue(*key, node, "boot", "run"),
            LeaveQueue(*key, node, "run"),
            SetFailover(*key, pick(("", "manual"))),
            ReportRefusedUses(node, "boot", pick(((), (RefusedUse(*key, awaits_failover=True),)))),
        )
        self.do(pick(commands))

    def operator(self, node):
        pick, rows = self.random.choice, self.state.replicas.on_node(node)
        seldom = self.random.random() < 0.25
        match self.random.randrange(10):
            case 0 if seldom:
                restore(self, self.saved)
            case 0:
                self.saved, self.twin = backup(self), self.restored()
            case 1 if seldom:
                self.done(NoteRecovery())
                self.done(ConfirmNodes())
            case 2 | 3 if rows:
                self.do(ReplaceCopy(*pick(rows).key, node, pick(("", *NODES))))
            case 4 if rows:
                row = pick(rows)
                if self.do(UseCopy(*row.key, node, row.pair.epoch)).status == 200:
                    self.written[row.key] = self.data[row.pair.sides(node)[0].id]
            case 7 if seldom:
                self.remove_as_lost(node)
            case 5 | 6:
                drain = UpdateDrain(node, Drain() if seldom else None, eligible=True)
                self.do(pick((FenceNode(node, seldom), PauseFailover(seldom), drain)))
            case _:
                self.done(SetNodeStatus(node, "down" if seldom else "ready"))

    def remove_as_lost(self, node):
        """The host was taken for lost, and joins again with its copies. Its owner removes those that were replaced."""
        self.done(SetNodeStatus(node, "down"))
        self.done(FenceNode(node, True))
        replaced = [old.copy.id for old in self.state.replicas.retired_on(node)]
        if self.do(RemoveLostNode(node)).status == 200:
            for copy_id in replaced:
                self.data.pop(copy_id, None)
            self.done(cluster.host(node))
            report(self, node)
            self.done(PutAllocationsAnywhere((allocation(node, node_id=node),)))

    def host(self, node):
        if not self.is_up(node):
            return
        work(self)
        report(self, node)
        tables, seen = self.state.replicas, []
        for key in [row.key for row in tables.on_node(node)]:
            self.tend(tables.get(key), node)
            own, other = tables.get(key).pair.sides(node)
            disk = "UpToDate" if own.id in self.data else "Inconsistent"
            seen.append(
                SeenCopy(
                    plugin_id="p", external_id=key[1], copy_id=own.id, disk=disk, connected=self.is_up(other.node_id)
                )
            )
        erased = [old for old in tables.retired_on(node) if old.erase]
        for old in erased:
            if (row := tables.get(old.disk)) is not None and self.written[row.key]:
                assert [self.data.get(copy.id) for copy in row.pair.copies] == [self.written[row.key]] * 2
            self.data.pop(old.copy.id, None)
        self.done(ReportCopies(node, tuple(seen), tuple(old.copy.id for old in erased)))

    def ask(self, row, copy, *requests):
        for request in requests:
            epoch = self.state.replicas.get(row.key).pair.epoch
            self.done(AskAboutCopy(*row.key, copy.node_id, copy.id, epoch, request))

    def tend(self, row, node):
        orders, pair, (own, other) = orders_for(self.state, row, node), row.pair, row.pair.sides(node)
        connected = self.is_up(other.node_id) and pair.ousted != other.id
        if orders.doubted_since:
            self.done(RecallPair(*row.key, node, orders.doubted_since, pair))
        elif pair.ousted == own.id or (pair.owner == own.id and not orders.wanted):
            self.ask(row, own, replicas.LET_GO)
        elif connected and other.state != CURRENT and (own.state == CURRENT or pair.blank):
            self.data[other.id] = self.data.setdefault(own.id, 0)
            self.ask(row, own, replicas.RESYNC)
            for copy in (other, own):
                self.ask(row, copy, replicas.IN_STEP)
        elif orders.wanted and own.state == CURRENT and not (connected and pair.owner == other.id):
            self.ask(row, own, *([replicas.PROMOTE] if connected else [replicas.TAKE_OVER, replicas.PARTED]))
            assert self.data[own.id] == self.written[row.key]
            if pair.blank:
                assert not self.written[row.key]
                self.ask(row, own, replicas.FORMATTED)
            self.written[row.key] += 1
            for copy in pair.copies if connected else [own]:
                self.data[copy.id] = self.written[row.key]
