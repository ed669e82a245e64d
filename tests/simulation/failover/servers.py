"""The servers: each has its own loop and clock, and the real duties of a leader."""

import asyncio
from types import SimpleNamespace

from tests.simulation.loop import NodeLoop
from volstore.registry.http.errors import NoLeader
from volstore.registry.server.leader.duties import Leading
from volstore.registry.server.leader.heartbeats import Heartbeats, HeartbeatSettings
from volstore.registry.server.leader.timekeeping import LogClock, Timekeeper

SETTINGS = HeartbeatSettings()


class Server:
    """The process of a server on `host`, and the `Registry` of its duties."""

    def __init__(self, world, host):
        self.world, self.host = world, host
        self.loop = NodeLoop(world.scheduler, offset=world.random.uniform(0, 1e5), failed=world.crashed)
        self.clock = LogClock(self.loop.time, lambda: world.machine.clock)
        self.clock.follow(self.state)
        self.term = None
        """The term in which it believes that it leads."""
        beats = Heartbeats(SETTINGS, clock=self.loop.time, asleep_too=self.loop.time, state=lambda: self.state)
        both = {"term": lambda: self.term, "node_gc_threshold": 86_400.0, "failed": world.crashed}
        self.leading = Leading(self, beats, **both)
        self._timekeeper = Timekeeper(self, self.clock, **both)

    @property
    def answers(self):
        return self.host.server is self and not self.loop.paused and self.host.linked

    def learns(self, term):
        """It learns that only when it runs: a paused one first goes on with what it was doing."""

        def change():
            self.term = term
            self.leading.leadership_changed()
            self._timekeeper.leadership_changed()

        self.loop.call_later(0.01, change)

    def end(self):
        self.learns(None)
        self.loop.resume()

    def applied(self, events):
        if (self.state.log_time, self.state.timers.measured) != (self.clock.base, self.clock.measured):
            self.clock.follow(self.state)
        if self.term is not None:
            self.loop.call_soon(self.leading.applied, events)

    # Registry.

    @property
    def state(self):
        return self.world.machine.state

    def log_now(self):
        return self.clock.now(self.state)

    def cluster(self):
        servers = [
            SimpleNamespace(
                name=f"server-{host.name}",
                voter=True,
                machine=frozenset({host.boot_id}),
                answers=(host.server is not None and host.server.answers) or self.world.now < host.missed_at,
            )
            for host in self.world.members
        ]
        leader = self.world.leader if self.answers else None
        leading = next((view for view in servers if leader and view.name == f"server-{leader.host.name}"), None)
        return SimpleNamespace(name=f"server-{self.host.name}", servers=servers, leader=leading)

    async def barrier(self, *, stale=False, deadline):
        await asyncio.sleep(0.002)
        while not (self.answers and self.world.leads):
            if asyncio.get_running_loop().time() >= deadline:
                raise NoLeader
            await asyncio.sleep(0.25)

    async def submit(self, command, deadline):
        await self.clock.prepare(command, self, deadline)
        await self.barrier(deadline=deadline)
        return self.world.apply(command)
