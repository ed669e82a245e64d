"""A seeded simulation of the turn: the real state machine, the real `Turns` of three node agents, and real lock files.

Plugins and their LVM commands are descriptors of those files. Messages are delayed, lost and delivered late; plugins
and node agents are killed; hosts pause, boot, and are fenced or purged; the registry is restored or loses the end of
its log. Two tickets must never be in use at once, and when the faults end, every host must get its turn.
"""

import asyncio
import fcntl
import os
import random
from contextlib import suppress

import msgspec
import pytest

from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.failover import backup, restore
from tests.registry.core.machine import Machine
from volstore.hosts.node import group_locks
from volstore.hosts.node.frontends.claiming import RequestFailed
from volstore.hosts.node.registry import Refused
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.work import Ticket, Work
from volstore.registry.api.group_locks import ticket_views
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.group_locks import granting
from volstore.registry.core.group_locks.commands import DrawTicket, ReturnTicket
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery


class TwoWriters(AssertionError):
    pass


class Host:
    """It is its node agent's registry and source of work, too."""

    def __init__(self, world, name, directory):
        self.world, self.name, self.directory = world, name, directory
        directory.mkdir()
        self.paused = False
        self.processes = {}
        """The descriptors of each ticket: the plugin's, then those of its LVM commands."""
        self.in_use, self.served = set(), 0
        self.tasks, self.agent, self.asking = [], None, {}

    async def tick(self, *_):
        """Stands for every wait: the seed decides who goes on."""
        woken = asyncio.get_running_loop().create_future()
        self.world.sleepers.append((self, woken))
        await woken

    async def poll(self, index):
        await self.tick()
        state = self.world.machine.state
        if state.attachments.host(self.name) is None:
            self.world.machine.do(managed(self.name, attaches=False))
            raise RegistryUnavailable("not registered")
        views = ticket_views(state, self.name)
        work = Work(index=state.index, tickets=[Ticket(id=view.id, granted=view.granted) for view in views])
        await self.tick()
        return work

    async def done(self, method, path, body=None, parameters=None):
        if method == "PUT":
            body = msgspec.to_builtins(body)
            command = DrawTicket(self.name, body["ID"], body["Group"], body["GroupName"], body.get("InUse", False))
        else:
            command = ReturnTicket(self.name, parameters["ticket_id"])
        await self.tick()
        if self.world.happens(0.1):
            self.world.late.append(command)
            raise RegistryUnavailable("no answer")
        outcome = self.world.machine.do(command)
        await self.tick()
        if outcome.status != 200:
            raise Refused(outcome.status, outcome.text)

    def start_agent(self):
        self.kill_agent()
        self.agent = group_locks.GroupLocks(self, self.name, self.directory)
        self.tasks = [self.world.start(self, work) for work in (self._follow_work(), self.agent.run())]

    def kill_agent(self):
        for task in (*self.tasks, *self.asking.values()):
            task.cancel()
        self.agent, self.asking = None, {}

    async def _follow_work(self):
        while True:
            with suppress(RegistryUnavailable):
                work = await self.poll(0)
                await self.agent.take_work(work, 0)
                report(self.world.machine, self.name, index=work.index)

    def act(self):
        """The next step of a plugin or of an LVM command."""
        ticket = self.world.draw.choice([*sorted(self.processes), None])
        if ticket is None:
            if len(self.processes) < 2:
                ticket = f"{self.world.draw.getrandbits(128):032x}"
                self.processes[ticket] = [os.open(self.directory / ticket, os.O_CREAT)]
                fcntl.flock(self.processes[ticket][0], fcntl.LOCK_EX)
        elif ticket in self.in_use:
            if self.world.happens(self.world.slowness):
                return
            self.end(ticket, 1)
        elif self.world.happens(0.05):  # the plugin gives up, or is killed, while it waits
            self.end(ticket, 1)
        elif self.agent is not None and (ticket not in self.asking or self.asking[ticket].done()):
            self.asking[ticket] = self.world.start(self, self._ask(ticket))

    async def _ask(self, ticket):
        with suppress(RequestFailed):
            async for _ in self.agent.take(ticket, "group", "san"):
                pass
            await self.tick()  # the answer is on its way to the plugin
            if ticket in self.processes:
                self.processes[ticket].append(os.dup(self.processes[ticket][0]))
                self.in_use.add(ticket)
                self.served += 1

    def end(self, ticket, count):
        """The plugin ends first, so its LVM command outlives it."""
        for _ in range(count):
            os.close(self.processes[ticket].pop(0))
        if not self.processes[ticket]:
            del self.processes[ticket]
            self.in_use.discard(ticket)

    def power_cut(self):
        self.kill_agent()
        self.paused = False
        for ticket, descriptors in list(self.processes.items()):
            self.end(ticket, len(descriptors))


class World:
    def __init__(self, seed, directory):
        self.draw, self.machine = random.Random(seed), Machine().measured()
        self.hosts = [Host(self, name, directory / name) for name in "abc"]
        self.sleepers, self.late, self.owners = [], [], {}
        self.faulty, self.slowness = True, self.draw.choice((0.5, 0.95))
        for host in self.hosts:
            self.machine.done(managed(host.name, attaches=False))
            host.start_agent()
        self.older = backup(self.machine)

    def happens(self, chance):
        return self.faulty and self.draw.random() < chance

    def start(self, host, work):
        task = asyncio.ensure_future(work)
        self.owners[task] = host
        return task

    async def step(self):
        host = self.draw.choice(self.hosts)
        if self.happens(0.03):
            self.fault(host)
        elif self.draw.random() < 0.3:
            if not host.paused:
                host.act()
        elif awake := [pair for pair in self.sleepers if not (pair[0].paused or pair[1].done())]:
            self.draw.choice(awake)[1].set_result(None)
        await asyncio.sleep(0)
        self.sleepers = [pair for pair in self.sleepers if not pair[1].done()]
        if sum(len(host.in_use) for host in self.hosts) > 1:
            raise TwoWriters({host.name: host.in_use for host in self.hosts})

    def fault(self, host):
        machine = self.machine
        match self.draw.choice(("pause", "agent", "boot", "fence", "mend", "mend", "purge", "late", "back", "loss")):
            case "pause":
                host.paused = True
                if self.happens(0.5):
                    machine.do(SetNodeStatus(host.name, "down"))
                    machine.pass_(120)
            case "agent" if not host.paused:
                host.start_agent()
            case "boot":
                host.power_cut()
                host.start_agent()
            case "fence":
                host.power_cut()
                machine.do(FenceNode(host.name, True, force=True))
            case "mend":
                self.mend(host)
            case "purge" if not granting.unknown_holder(machine.state):
                machine.do(DeleteNode(host.name))
            case "late" if self.late:
                machine.do(self.late.pop(self.draw.randrange(len(self.late))))
            case "back":
                now = backup(machine)
                restore(machine, self.older)
                self.older = now
            case "loss":
                self.lose_end_of_log()

    def lose_end_of_log(self):
        """The operator sees to it that every host is listed, and then says so."""
        clock, self.machine, self.late = self.machine.clock, Machine(), []
        self.machine.clock = clock + 10**15 * (1 + len(self.owners))
        self.machine.fsm.restore([self.older])
        self.machine.done(NoteRecovery())
        for host in self.hosts:
            self.machine.do(managed(host.name, attaches=False))
        self.machine.done(ConfirmNodes())

    def mend(self, host):
        host.paused = False
        self.machine.do(managed(host.name, attaches=False))
        self.machine.do(FenceNode(host.name, False))
        if host.agent is None:
            host.start_agent()

    async def run(self):
        for _ in range(1200):
            await self.step()
        self.faulty = False
        before = [host.served for host in self.hosts]
        for number in range(5000):
            if number % 100 == 0:
                for host in self.hosts:
                    self.mend(host)
            await self.step()
            if all(host.served > served for host, served in zip(self.hosts, before, strict=True)):
                return
        raise AssertionError(f"a host gets no turn: {list(self.machine.state.tickets)}")


async def simulate(seed, tmp_path, monkeypatch):
    (directory := tmp_path / str(seed)).mkdir()
    world = World(seed, directory)
    monkeypatch.setattr(group_locks, "wait_for", lambda *_: world.owners[asyncio.current_task()].tick())
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    try:
        await world.run()
    finally:
        for host in world.hosts:
            host.power_cut()
        ended = await asyncio.gather(*world.owners, return_exceptions=True)
    assert not [error for error in ended if isinstance(error, Exception)]


@pytest.mark.parametrize("seed", range(int(os.environ.get("LOCK_SEEDS", "8"))))
async def test_one_host_at_a_time_has_the_turn_and_each_gets_it_in_the_end(seed, tmp_path, monkeypatch):
    await simulate(seed, tmp_path, monkeypatch)


async def _tell_nothing(self):
    pass


MISTAKES = {
    "silence hands the turn on": (granting, "is_fenced", lambda state, node_id: not granting.may_wait(state, node_id)),
    "a restore forgets the holder": (granting, "keep", lambda before, after: granting.follow(after)),
    "a recovery waits for nobody": (granting, "unknown_holder", lambda state: ""),
    "a node agent keeps its turn secret": (group_locks.GroupLocks, "_tell_of_unlisted_tickets", _tell_nothing),
}


@pytest.mark.nightly
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_the_simulation_finds_a_planted_mistake(mistake, tmp_path, monkeypatch):
    monkeypatch.setattr(*MISTAKES[mistake])
    with pytest.raises(TwoWriters):  # noqa: PT012  # any of the seeds may find it
        for seed in range(100):
            await simulate(seed, tmp_path, monkeypatch)
