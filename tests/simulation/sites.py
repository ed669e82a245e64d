"""Runs with two sites: learners that stay, switches, takeovers, retirements, and the way back.

The other runs' observer knows one cluster with one log, so these runs have laws of their own:

- A server that has heard of its successor, or of a rival, acknowledges no later write of its former cluster.
- No two clusters acknowledge writes once the sites have been able to reach each other for `_GRACE` seconds.
- A server that starts while it can reach its successor acknowledges nothing.
- A successor has all that a survivor had applied, and a cluster loses none of its own acknowledged writes.
- After the way back, all five servers hold one state, and the first site has the votes.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random

import pytest

from cluster.api import Applied, LogError, Member
from cluster.log import ReplicatedLog
from cluster.member.succession import Standing, Succession
from cluster.member.takeover import Takeover
from cluster.options import Options
from tests.simulation.holes import Hole
from tests.simulation.run import Plan, Result
from tests.simulation.server import Lost, Server
from tests.simulation.world import Settings, World

FIRST, SECOND = ("n1", "n2", "n3"), ("n4", "n5")
_GRACE = 6.0
"""A call that began during the cut takes 2 s, the next begins 1 s later, and a member may then have to pass it on."""
_LONGEST = 400.0
_FAILURES = (Lost, LogError)


def draw_sites(seed: int, mistake: Hole | None = None) -> Plan:
    return Plan(Settings(seed, hole=mistake, snapshot_entries=40, think=0.4), (), _LONGEST, _lived)


class _Blind:
    """Stands in for the observer and for its parts."""

    def __getattr__(self, name: str) -> _Blind:
        return self

    def __call__(self, *_: object) -> None:
        pass


def _lived(world: World, plan: Plan) -> Result:
    story = _Story(world, Random(f"sites {plan.settings.seed}"))
    with pytest.MonkeyPatch.context() as patch:
        story.watch(patch)
        world.spawn(story.tell)
        world.scheduler.run(plan.seconds)
    if not story.is_told:
        world.violated("the way back", f"the story is stuck at: {story.step}")
    trace = world.trace
    return Result(plan, world.violation, world.scheduler.now, len(story.written), 0, trace.lines, trace.counts, 0, 0)


def _cluster(server: Server) -> str:
    return server.log.lineage[0]


def _in(log: ReplicatedLog, seconds: float) -> float:
    return log._local.loop.time() + seconds


class _Story:
    def __init__(self, world: World, random: Random) -> None:
        self.world, self.random, self.is_told, self.step = world, random, False, ""
        self.written: dict[str, str] = {}
        """The cluster that has acknowledged each key."""
        self.inherited: dict[str, set[str]] = {}
        """For each successor, the keys that its survivors had applied."""
        self.told: dict[tuple[str, str], float] = {}
        """Since when each server must acknowledge nothing as a member of each cluster."""
        self.whole_since: float | None = None
        self.serving = ""
        self.joins: dict[str, str] = {}
        self.cuts: list[tuple[str, str]] = []

    def watch(self, patch: pytest.MonkeyPatch) -> None:
        world, options, hear, begin = self.world, self.world.options, Succession.hear, Takeover._begin

        def with_cluster(server: Server) -> Options:
            made = options(server)
            return replace(made, cluster_id=self.joins.get(server.name, made.cluster_id))

        def heard(succession: Succession, said: Standing) -> None:
            mine, theirs = succession.who, said.successor
            is_fellow = succession._host.engine.configuration.member(said.name) is not None
            if is_fellow and theirs is not None and theirs.replaces(mine.cluster_id):
                self.told.setdefault((mine.name, mine.cluster_id), world.scheduler.now)
            hear(succession, said)

        def begun(takeover: Takeover, names: list[str], first: bytes) -> None:
            had = {key for name in names for key in world.servers[name].machine.values}
            begin(takeover, names, first)
            self.inherited[takeover._host.engine.configuration.descent.cluster_id] = had

        patch.setattr(world, "observer", _Blind())
        patch.setattr(world, "options", with_cluster)
        patch.setattr(Succession, "hear", heard)
        patch.setattr(Takeover, "_begin", begun)

    # Clients.

    async def _clients(self) -> None:
        random = Random(self.random.random())
        while not self.is_told:
            await asyncio.sleep(random.expovariate(5 / self.world.settings.think))
            self.world.spawn(partial(self._write, random.choice(self.world.members())))

    async def _write(self, server: Server) -> None:
        world, began = self.world, self.world.scheduler.now
        key = f"{server.name} at {began}"

        async def work(log: ReplicatedLog) -> None:
            outcome = await log.propose(world.flavour.command(key, ("write", 1), key, began), _in(log, 2.0))
            if not isinstance(outcome, Applied):
                return
            cluster = self.written[key] = log.lineage[0]
            if self.told.get((server.name, cluster), began) < began:
                world.violated("retired is retired", f"{server.name} acknowledges a write of the replaced {cluster}")
            if self.whole_since is not None and began > self.whole_since + _GRACE:
                self.serving = self.serving or cluster
                if cluster != self.serving:
                    world.violated("one cluster", f"{cluster} acknowledges a write beside {self.serving}")

        with suppress(Lost):
            await server.ask(work)

    # The owner.

    async def tell(self) -> None:
        world, random = self.world, self.random
        for name in SECOND:
            world.add_server()
            for other in FIRST:
                world.wire.link(name, other).far = world.wire.link(other, name).far = 0.025
        for server in world.servers.values():
            server.start()
        world.spawn(self._clients)
        for name in SECOND:
            await self._join(name)
        if random.random() < 0.4:
            await self._switch(SECOND)
            await self._switch(FIRST)
        await asyncio.sleep(random.uniform(0.5, 3))
        await self._lose_the_first_site()
        await self._make_whole()
        if random.random() < 0.25 and (retired := [s for s in world.members() if s.log.is_stopped]):
            self.whole_since, self.serving = None, ""
            await self._until("an override", partial(self._take_over, random.choice(retired), override=True))
            await self._make_whole()
        await self._go_home()

    async def _until(self, step: str, done: Callable[[], Awaitable[bool]]) -> None:
        self.step = step
        while not await done():  # noqa: ASYNC110  # The owner tries again.
            await asyncio.sleep(0.3)
        self.world.trace.note("OWNER", step)

    async def _at_leader(self, step: str, work: Callable[[ReplicatedLog], Awaitable[object]]) -> None:
        async def done() -> bool:
            with suppress(*_FAILURES):
                return (leader := self.world.leader()) is not None and await leader.ask(work) is None
            return False

        await self._until(step, done)

    async def _join(self, name: str) -> None:
        server = self.world.servers[name]

        async def work(log: ReplicatedLog) -> None:
            if not server.ready:
                raise LogError("it is still starting")
            await log.add_member(Member(name, server.address, server.node.incarnation, stays=True), _in(log, 3))

        await self._at_leader("a join", work)

    async def _switch(self, voters: tuple[str, ...]) -> None:
        self.world.spawn(partial(self._interrupt, (*FIRST, *SECOND), 0.6))
        await self._at_leader("a switch", lambda log: log.switch(voters, _in(log, 3)))

    async def _interrupt(self, names: tuple[str, ...], within: float) -> None:
        """Perhaps take the power from one of these servers for a moment."""
        random = self.random
        if random.random() < 0.5:
            server, away = self.world.servers[random.choice(names)], random.uniform(0.1, 2)
            await asyncio.sleep(random.uniform(0, within))
            server.crash()
            await asyncio.sleep(away)
            server.start()

    def _cut(self, ones: tuple[str, ...], others: tuple[str, ...]) -> None:
        for cut in [cut for one in ones for other in others for cut in ((one, other), (other, one))]:
            self.cuts.append(cut)
            self.world.wire.block(*cut)

    async def _lose_the_first_site(self) -> None:
        world, random = self.world, self.random
        loss = random.choice(("power", "power", "majority", "link", "two links"))
        lost = FIRST[:2] if loss == "majority" else FIRST
        await asyncio.sleep(3.0)  # An interruption of the last switch is over by then.
        if loss in ("power", "majority"):
            for name in lost:
                world.servers[name].crash()
        else:
            self._cut(FIRST, SECOND)
        if loss == "two links":
            self._cut(("n4",), ("n5",))
        await asyncio.sleep(random.uniform(0.0, 2.0))
        is_early = loss in ("power", "majority") and random.random() < 0.4
        for name in lost if is_early else ():
            world.root.call_later(random.uniform(0.0, 4.0), world.servers[name].start)
        world.spawn(partial(self._interrupt, SECOND, 5.0))
        asked = SECOND if loss == "two links" or random.random() < 0.3 else (random.choice(SECOND),)
        await asyncio.gather(*(self._until("a takeover", partial(self._promote, name)) for name in asked))
        await asyncio.sleep(random.uniform(7.0, 9.0))
        if loss == "power" and not is_early:
            await self._return(random.choice(("plainly", "one is reachable", "unseen")))

    async def _return(self, how: str) -> None:
        world, servers = self.world, self.world.servers
        world.trace.note("OWNER", f"the site returns: {how}")
        if how == "one is reachable":
            self._cut(FIRST[1:], SECOND)
        for name in SECOND if how == "unseen" else ():
            servers[name].crash()
        for name in FIRST:
            servers[name].start()
        if how == "plainly":
            self.told |= {(name, world.cluster): world.scheduler.now for name in FIRST}
        if how == "one is reachable":
            self.whole_since = world.scheduler.now
        await asyncio.sleep(_GRACE + 2)

    async def _promote(self, name: str) -> bool:
        """Whether the server has a leader now, perhaps because the first site has returned in time."""
        server = self.world.servers[name]
        if server.ready and (server.log.is_stopped or server.node.engine.leader is not None):
            return server.log.is_stopped or await self._acknowledges(server)
        return await self._take_over(server)

    async def _acknowledges(self, server: Server) -> bool:
        before = len(self.written)
        await self._write(server)
        return any(key.startswith(server.name) for key in list(self.written)[before:])

    async def _take_over(self, server: Server, *, override: bool = False) -> bool:
        try:
            found = await server.ask(lambda log: log.survivors())
            if found.obstacle:
                return False
            other = server.log.status().stopped_by if override else None
            overrides, names = other.descent.cluster_id if other else "", [one.name for one in found.answering]
            latest = self.world.servers[names[0]]
            await latest.ask(lambda log: log.take_over(found.cluster_id, names, overrides, b"", _in(log, 5)))
        except _FAILURES:
            return False
        return True

    async def _make_whole(self) -> None:
        """Heal all, and do what health asks for until one cluster serves."""
        world = self.world
        while self.cuts:
            world.wire.unblock(*self.cuts.pop())
        for server in world.members():
            server.start()
        self.whole_since = self.whole_since or world.scheduler.now
        await asyncio.sleep(_GRACE + 2)
        if world.leader() is None:
            self.whole_since, self.serving = None, ""
            latest = max(world.members(), key=lambda server: len(server.log.lineage[1]))
            step = "a choice between rivals" if latest.log.is_stopped else "a further takeover"
            await self._until(step, partial(self._take_over, latest, override=True))
            await self._make_whole()

    async def _go_home(self) -> None:
        world = self.world
        final = _cluster(world.leader())
        for server in [server for server in world.members() if _cluster(server) != final]:
            if not server.log.is_stopped:
                world.violated("one cluster", f"{server.name} is neither retired nor a member of {final}")
            await self._at_leader("a removal", partial(self._remove, server.name))
            server.kill()
            server.renew()
            self.joins[server.name] = final
            server.start()
            await self._join(server.name)
        await self._switch(FIRST)
        await asyncio.sleep(4.0)
        self.is_told = True
        await asyncio.sleep(8.0)
        self._judge(final)
        world.scheduler.stopped = True

    @staticmethod
    async def _remove(name: str, log: ReplicatedLog) -> None:
        if any(seen.member.name == name for seen in log.status().members):
            await log.remove_member(name, _in(log, 3))

    def _judge(self, final: str) -> None:
        world, leader = self.world, self.world.leader()
        due = {key for key, cluster in self.written.items() if cluster == final} | self.inherited.get(final, set())
        if lost := due - leader.machine.values.keys():
            world.violated("nothing is lost", f"{final} lacks {sorted(lost)[:3]}")
        if len({world.servers[name].machine.digest() for name in (*FIRST, *SECOND)}) > 1:
            world.violated("the way back", "the servers hold different states")
        status = leader.log.status()
        if sorted(leader.node.engine.configuration.voters) != list(FIRST) or not all(f.settled for f in status.former):
            world.violated("the way back", f"the configuration is {leader.node.engine.configuration}")
