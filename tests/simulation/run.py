"""One run of one seed: draws a plan, executes it, then stops all faults and checks that everything recovers."""

import asyncio
import gc
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from random import Random
from typing import Any

import pytest

from cluster import engine
from cluster.member import applier
from cluster.raft import progress
from tests.simulation import operator
from tests.simulation.faults import CLOCKS, CONNECTIONS, KINDS, MOVES, STAGED, Fault, draw_kinds, draw_schedule
from tests.simulation.slow import Laggards
from tests.simulation.workload import Workload
from tests.simulation.world import Settings, World
from volstore.registry.core import cluster_commands, state
from volstore.registry.core.store import logtime
from volstore.registry.core.store import outcomes as idempotency
from volstore.registry.server.leader import timekeeping


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that a run depends on. `seconds` of faults, then as long as recovery takes."""

    settings: Settings
    faults: tuple[Fault, ...]
    seconds: float
    scenario: Callable[[World, Plan], Result] | None = None
    """Replaces the usual clients, faults and recovery (`reads.py`)."""

    def shortened(self, seconds: float) -> Plan:
        """The same until then, when faults stop; whole where it isn't that long."""
        if seconds >= self.seconds:
            return self
        return replace(self, faults=tuple(fault for fault in self.faults if fault.at < seconds), seconds=seconds)


@dataclass(frozen=True, slots=True)
class Result:
    plan: Plan
    violation: tuple[str, str] | None
    seconds: float
    answered: int
    entries: int
    trace: list[str]
    counts: dict[str, int]
    woken: int
    """Blocking queries that ended because something changed."""
    hung_up: int


Choice = Callable[[Random], dict[str, float]]


def draw_plan(
    seed: int, *, seconds: float = 15.0, kinds: Choice = draw_kinds, changes: Mapping[str, Any] | None = None
) -> Plan:
    """A run as the seed has it, but for `changes` of its settings."""
    random = Random(seed)
    settings = Settings(
        seed=seed,
        nodes=random.choice((3, 3, 3, 5)),
        registry=random.random() < 0.4,
        clients=random.choice((2, 4, 8)),
        snapshot_entries=random.choice((20, 60, 200)),
        trailing_entries=random.choice((0, 5, 40)),
        segment_bytes=random.choice((2 << 10, 8 << 10, 64 << 10)),
        message_bytes=random.choice((300, 4 << 10, 64 << 10)),
        drift=random.choice((0.0, 0.001, 0.03)),
        think=random.choice((0.05, 0.15, 0.4)),
    )
    settings = replace(settings, **(changes or {}))
    if settings.registry and kinds is draw_kinds and seed > 1000 and seed % 4 == 1:  # No test has pinned such a seed.
        settings = replace(settings, shares_keys=True)
    if settings.registry and kinds is draw_kinds and seed > 10_000 and seed % 4 == 3:  # Nor such a seed.
        settings = replace(settings, lockers=4)
    names = [f"n{number + 1}" for number in range(settings.nodes)]
    faults = draw_schedule(random, names, seconds, kinds(random))
    if settings.registry and kinds is draw_kinds:
        faults += draw_schedule(Random(f"clocks {seed}"), names, seconds, dict.fromkeys(CLOCKS, 2.0))
    if kinds is draw_kinds:
        faults += draw_schedule(Random(f"connections {seed}"), names, seconds, dict.fromkeys(CONNECTIONS, 0.5))
        faults += draw_schedule(Random(f"moves {seed}"), names, seconds, dict.fromkeys(MOVES, 0.5))
        faults.sort(key=lambda fault: fault.at)
    return Plan(settings, tuple(faults), seconds)


@contextmanager
def _small_sizes(settings: Settings) -> Iterator[None]:
    """Constants that are made for real networks and real days are made small, so that their edges are met."""
    small = (
        (engine, "MAX_MESSAGE_BYTES", settings.message_bytes),
        (applier, "MARK_EVERY", settings.mark_every),
        (progress, "MOST_ROUNDS", settings.rounds_kept),
        # Longer than any client repeats a write.
        (idempotency, "KEPT_FOR", 20 * 10**9),
        (idempotency, "HELD_FOR", 10 * 10**9),
        (timekeeping, "TICK_EVERY", 10**9),
        (timekeeping, "LOOK_EVERY", 0.2),
        *((module, "MAX_STEP", 2 * 10**9) for module in (logtime, cluster_commands, state)),
    )
    before = [(module, name, getattr(module, name)) for module, name, _ in small]
    for module, name, value in small:
        setattr(module, name, value)
    try:
        yield
    finally:
        for module, name, value in before:
            setattr(module, name, value)


def run(plan: Plan, *, trace: bool = False) -> Result:
    """Let the plan happen. The same plan gives the same result, to the byte of its trace."""
    collecting = gc.isenabled()
    gc.disable()  # The moments of garbage collection mustn't depend on earlier runs.
    try:
        with _small_sizes(plan.settings), pytest.MonkeyPatch.context() as patch:
            if plan.settings.hole is not None:
                plan.settings.hole(patch)
            return _run(plan, patch, trace=trace)
    except Exception as error:
        error.add_note(f"a defect of the simulator, in the run of seed {plan.settings.seed}")
        raise
    finally:
        if collecting:
            gc.enable()


def _run(plan: Plan, patch: pytest.MonkeyPatch, *, trace: bool) -> Result:
    world = World(plan.settings, trace=trace)
    if plan.settings.shares_keys:
        world.keys.follow_the_seed(patch)
    try:
        return (plan.scenario or _lived)(world, plan)
    finally:
        for server in world.servers.values():
            if server.loop is not None:
                server.loop.kill()
        for guest in world.guests:
            guest.kill()
        world.root.kill()


def _lived(world: World, plan: Plan) -> Result:
    workload = Workload(world, Random(plan.settings.seed + 1))
    for server in world.servers.values():
        server.start()
    workload.start()
    world.spawn(Laggards(world).watch)
    for fault in plan.faults:
        world.root.call_at(fault.at, _begin, world, fault)
    world.scheduler.run(plan.seconds)
    if world.violation is None:
        world.spawn(lambda: _recover(world, workload))
        world.scheduler.run(plan.seconds + 120.0)
    if world.violation is None:
        workload.judge()
    return Result(
        plan,
        world.violation,
        world.scheduler.now,
        workload.answered + workload.watchers.answered,
        len(world.observer.committed),
        world.trace.lines,
        world.trace.counts,
        workload.watchers.woken,
        workload.watchers.hung_up,
    )


def _begin(world: World, fault: Fault) -> None:
    world.trace.note("FAULT", str(fault))

    async def happen() -> None:
        await (KINDS | STAGED | CLOCKS | CONNECTIONS | MOVES)[fault.kind](world, fault)
        world.trace.note("FAULT", f"over: {fault}")

    world.spawn(happen)


async def _recover(world: World, workload: Workload) -> None:
    """Faults stop: a leader and progress return within ten election time-outs, and all converge (liveness)."""
    await _calm(world)
    limit = 10 * world.timing.election_max
    began = world.scheduler.now
    await _within(world, limit, "a leader", lambda: world.leader() is not None)
    await _within(world, limit, "progress", lambda: world.last_applied_at > began)
    async with world.operating:  # the operator finishes the present change
        await _replace_lost(world)
    if world.settings.registry:
        await world.clocks.judge_at_peace(world.members())
    if world.settings.shares_keys:
        await world.keys.judge_at_peace()
    if world.settings.lockers:
        await _within(world, 30.0, "claim for each waiter", workload.lockers.all_served_from_now())
    workload.stopping = True
    await _within(world, 20.0, "end of all claims", lambda: not workload.lockers.running)
    await _within(world, 20.0, "one state on all", lambda: _converged(world))
    # A client that had just decided to ask may have done so a moment ago.
    await _within(world, 10.0, "end of all waits", lambda: not _waiting(world))
    _check_bounds(world)
    world.scheduler.stopped = True


async def _calm(world: World) -> None:
    """End all faults, and start all stopped servers."""
    world.trace.note("WORLD", "faults stop")
    world.calm = True
    wire = world.wire
    for one in world.servers:
        for other in world.servers:
            link = wire.link(one, other)
            while link.blocked:
                wire.unblock(one, other)
            link.slow, link.loss, link.bandwidth, link.far = 1.0, 0.0, 1e8, 0.0
    for server in list(world.servers.values()):
        server.speed.slow, server.speed.stalled_until = 1.0, 0.0
        server.storage.capacity, server.storage.power = 1 << 40, None
        server.storage.failures.clear()
        server.resume()
        server.start()
    if not world.observer.committed:
        # A cluster that never formed waits for each of its first disks; it has nothing to lose by a new beginning.
        for server in world.servers.values():
            server.kill()
            if server.state == "broken":
                server.wipe()
            server.state, server.wiped, server.damaged = "down", False, False
            server.start()
    # A supervisor may still wait before it starts one again, and the disk's owner before it tries again.
    until = world.scheduler.now + 4.0
    while world.scheduler.now < until:
        await asyncio.sleep(0.5)
        for server in list(world.servers.values()):
            server.start()
    await operator.find_again(world)


async def _within(world: World, limit: float, what: str, condition: Callable[[], bool]) -> None:
    until = world.scheduler.now + limit
    while not condition():
        if world.scheduler.now >= until:
            states = {s.name: (s.state, s.ready, s.leads, _position(s)) for s in world.servers.values()}
            world.violated("liveness", f"no {what} within {limit:g} s of calm: {states}")
            return
        await asyncio.sleep(0.05)


def _position(server: object) -> object:
    node = getattr(server, "node", None)
    engine = node.__dict__.get("engine") if node is not None else None
    if node is None or engine is None:
        return None
    return engine.term, engine.commit_index, node.applier.index, node.journal.last_index, node.persistence.fault


async def _replace_lost(world: World) -> None:
    """Members whose disks are lost make place for new ones."""
    for server in list(world.servers.values()):
        if server.wiped and server.up:
            server.retire("wiped")  # A disk that its members never saw waits to be added; its operator knows better.
        if server.state in ("wiped", "broken"):
            if not await operator.remove_named(world, server.name, 15.0):
                world.violated("liveness", f"{server.name}, whose disk is lost, can't be removed")
            elif not await operator.add_new(world, 15.0):
                world.violated("liveness", f"no member could be added in the place of {server.name}")


def _waiting(world: World) -> bool:
    return any(server.front is not None and server.ready and server.front.waiting for server in world.servers.values())


def _converged(world: World) -> bool:
    leader = world.leader()
    if leader is None or leader.node is None:
        return False
    members = [world.servers[m.name] for m in leader.node.engine.configuration.members]
    states = set()
    for server in members:
        if not server.ready or server.node is None:
            return False
        states.add((server.node.applier.index, server.node.state.digest(), server.node.journal.last_index))
    return len(states) == 1


def _check_bounds(world: World) -> None:
    """Check that logs, queues and tables are within their bounds, and that the state is valid."""
    settings = world.settings
    for server in world.servers.values():
        node = server.node
        if not server.ready or node is None:
            continue
        if server.front is not None and (left := server.front.left_over()):
            world.violated("bounded", f"{server.name} keeps {left} entries of waiters that are gone")
        length = node.journal.last_index - node.journal.base_index
        if length > 2 * settings.snapshot_entries + settings.trailing_entries + 50:
            world.violated("bounded", f"{server.name} keeps {length} log entries")
        if (flaw := world.flavour.flaw(server.machine)) is not None:
            world.violated("claims", f"on {server.name}: {flaw}")
        outcomes = sum(len(session.outcomes) for session in node.state._by_member.values())
        if outcomes > 200 + 20 * len(world.servers):
            world.violated("bounded", f"{server.name} remembers {outcomes} outcomes of its own nodes")
        waiting = (len(node.persistence._held), len(node.intake.proposals))
        if max(waiting) > 20:
            world.violated("bounded", f"{server.name} still holds (messages, proposals) {waiting} in calm")
