"""Short runs that are dense in linearizable reads, in changes of members, and in deposed leaders that still lead.

A run has one to five first voters, and some of its servers lead as 0.6.0 does. A read index must cover every entry that
was committed anywhere when its read began. That is stricter than a check of the history, which notices a stale index
only if it hides a write to the register that is read.
"""

import asyncio
from contextlib import suppress
from functools import partial
from random import Random

import pytest

from cluster.api import LogError, Member, NoLeader, ReadMode
from cluster.engine import Engine, Leadership
from cluster.log import ReplicatedLog
from cluster.raft.membership import Configuration
from cluster.raft.progress import Answer
from tests.simulation.faults import KINDS, Act, Fault
from tests.simulation.holes import Hole
from tests.simulation.run import Plan, Result
from tests.simulation.server import Lost, Server
from tests.simulation.world import Settings, World

_SECONDS = 3.5
_FORMED = 0.7
"""Seconds after which a cluster usually has its first leader."""
_MOST_SERVERS = 7
_PATIENCE = 1.0
_FAILURES = (Lost, TimeoutError, NoLeader, LogError)


def draw_reads(seed: int, mistake: Hole | None = None) -> Plan:
    """The run of `seed`. `mistake` is one of `read_mistakes.py`."""
    random = Random(f"reads {seed}")
    nodes = random.choice((1, 2, 3, 3, 3, 3, 4, 5, 5))
    names = [f"n{number + 1}" for number in range(_MOST_SERVERS)]
    share = random.choice((0.0, 0.0, 0.4))
    old = frozenset(name for name in names if random.random() < share)

    def builds(patch: pytest.MonkeyPatch) -> None:
        _lead_as_released(patch, old)
        if mistake is not None:
            mistake(patch)

    faults, at = [], _FORMED
    while (at := at + random.expovariate(5.0)) < _SECONDS:
        (kind,) = random.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
        who, other = random.choice(("leader", random.choice(names[:nodes]))), random.choice(names[:nodes])
        faults.append(Fault(at, kind, who, other, random.uniform(0.05, 0.8), random.random()))
    settings = Settings(seed, nodes=nodes, hole=builds, drift=random.choice((0.0, 0.03)), think=0.04)
    return Plan(settings, tuple(faults), _SECONDS, _lived)


def _lead_as_released(patch: pytest.MonkeyPatch, old: frozenset[str]) -> None:
    """The servers in `old` answer every question after a round to all members, as 0.6.0 does.

    As followers, the two builds are alike.
    """
    read_for, round_for_reads = Engine.read_for, Leadership._send_round_for_reads

    def either(self: Engine, now: float, peer: str, answer: Answer) -> None:
        if self.name in old:
            self.read(now, answer)
        else:
            read_for(self, now, peer, answer)

    def either_round(self: Leadership, voters: tuple[str, ...]) -> None:
        if self._engine.name in old:
            self.send_round()
        else:
            round_for_reads(self, voters)

    patch.setattr(Engine, "read_for", either)
    patch.setattr(Leadership, "_send_round_for_reads", either_round)


def _lived(world: World, plan: Plan) -> Result:
    random = Random(plan.settings.seed + 1)
    for server in world.servers.values():
        server.start()
    world.spawn(partial(_clients, world, random))
    for fault in plan.faults:
        world.root.call_at(fault.at, _begin, world, fault)
    world.scheduler.run(plan.seconds)
    trace, entries = world.trace, len(world.observer.committed)
    answered = trace.counts.get("read", 0)
    return Result(plan, world.violation, world.scheduler.now, answered, entries, trace.lines, trace.counts, 0, 0)


def _begin(world: World, fault: Fault) -> None:
    world.trace.note("FAULT", str(fault))
    world.spawn(lambda: _ACTS[fault.kind](world, fault))


# Clients. None waits for the answer before its next request, so that a server that hangs holds up no other.


async def _clients(world: World, random: Random) -> None:
    while True:
        # A stale index is possible only for moments, while two servers lead. So most requests come then.
        rivals = sum(server.leads and not server.paused for server in world.servers.values()) > 1
        await asyncio.sleep(random.expovariate((10 if rivals else 2) / world.settings.think))
        server = random.choice(world.members())
        world.spawn(partial(_write if random.random() < 0.15 else _read, world, server))


async def _write(world: World, server: Server) -> None:
    command = world.flavour.command("k", ("write", 1), f"at {world.scheduler.now}", world.scheduler.now)
    with suppress(*_FAILURES):
        await server.ask(lambda log: log.propose(command, _deadline(log)))


async def _read(world: World, server: Server) -> None:
    async def work(log: ReplicatedLog) -> None:
        node, observer = log._local, world.observer
        committed, members = max(observer.committed, default=0), observer.newest
        await log.read_barrier(ReadMode.LINEARIZABLE, _deadline(log))
        index, applied = node.reads.confirmed[1], node.applier.index
        if min(index, applied) < committed:
            world.violated(
                "reads are current",
                f"{server.name} reads at entry {applied} with the read index {index}, "
                f"and entry {committed} was committed before the read began",
            )
        world.trace.note(server.name, "read", index=index)
        world.trace.note(server.name, f"read by a {node.engine.role.value}")
        world.trace.note(server.name, f"read among {len(node.engine.configuration.voters)} voters")
        if members is not None and observer.newest is not members:
            world.trace.note(server.name, "read across a change of members")

    with suppress(*_FAILURES):
        await server.ask(work)


def _deadline(log: ReplicatedLog) -> float:
    return log._local.loop.time() + _PATIENCE


# Faults.


async def _unheard_heir(world: World, fault: Fault) -> None:
    """The leader hands over, but doesn't hear its heir. So it goes on leading until its quorum check ends that.

    Each other member is heard only by the heir, hears only the old leader, or is in contact with both.
    """
    leader, draw = world.leader(), Random(fault.amount)
    if leader is None or leader.node is None:
        return
    configuration = leader.node.engine.configuration
    heirs = [name for name in configuration.voters if name != leader.name]
    if not heirs:
        return
    heir = draw.choice(heirs)
    cuts = [(heir, leader.name)]
    for member in configuration.members:
        if member.name not in (heir, leader.name):
            cuts += draw.choice(([(member.name, leader.name)], [(heir, member.name)], []))
    for cut in cuts:
        world.wire.block(*cut)
    world.spawn(lambda: KINDS["transfer"](world, Fault(fault.at, "transfer", leader.name, heir, 0.0, 0.0)))
    await asyncio.sleep(fault.duration)
    for cut in cuts:
        world.wire.unblock(*cut)


async def _change(world: World, fault: Fault) -> None:
    """One step of a change of members: a new learner, a vote for a learner, or a removal. Learners may so stay."""
    leader, draw = world.leader(), Random(fault.amount)
    if leader is None or leader.node is None:
        return
    configuration, changes = leader.node.engine.configuration, leader.node.changes
    others = [member for member in configuration.members if member.name != leader.name]
    step = draw.choice(("learner", "learner", "voter", "removal"))

    async def work(log: ReplicatedLog) -> None:
        if step == "removal" and others:
            await log.remove_member(draw.choice(others).name, _deadline(log))
        elif step == "voter" and configuration.learners:
            await log.add_member(draw.choice([member for member in others if not member.voter]), _deadline(log))
        elif len(world.servers) < _MOST_SERVERS:
            await changes._change(partial(_with_new_learner, world), _deadline(log))

    with suppress(*_FAILURES):
        await leader.ask(work)


def _with_new_learner(world: World, configuration: Configuration) -> Configuration:
    server = world.add_server()
    world.root.call_soon(server.start)
    return configuration.with_learner(Member(server.name, server.address))


_ACTS: dict[str, Act] = KINDS | {"unheard-heir": _unheard_heir, "change": _change}
_WEIGHTS = {
    "unheard-heir": 6.0,
    "change": 6.0,
    "transfer": 1.0,
    "partition": 1.0,
    "one-way": 1.0,
    "slow-link": 1.0,
    "freeze": 1.5,
    "pause": 0.5,
    "kill": 0.5,
    "crash": 0.5,
    "slow-disk": 1.0,
    "failing-disk": 0.3,
}
