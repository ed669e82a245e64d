"""Sick hosts: a host loses its way to the storage, or the storage itself is away, or a service fails its checks.

The holders follow the times of `volstore run`, and can never let go of a volume whose storage is dead. The standbys
look at the storage with the node agent's own `Witness`.
"""

from collections import Counter
from types import SimpleNamespace

from tests.simulation.failover.hosts import WORKS
from tests.simulation.failover.rules import Rules
from tests.simulation.failover.world import FAULTY, PLAIN, SETTLING, World
from volstore.hosts.node.frontends.service_reports import Witness
from volstore.protocol.service_events import AILING, ENDED, FAILED, KEPT, RECOVERED, STUCK, WELL
from volstore.registry.api.standbys import service_work
from volstore.registry.core.standbys.services import ReportService

DOUBTS, STOPS, IS_STUCK = 10, 20, 27
"""Seconds after its storage has died at which a holder does so."""
HEARD_WITHIN = 3
FAULTS = ("path", "path", "outage", "outage", "checks", "server")


class SickRules(Rules):
    def __init__(self, world):
        super().__init__(world)
        self._failures = Counter()

    def applied(self, command, had):
        """An exit that nobody asked for is a failure while a standby waits, and only WELL ends the count."""
        super().applied(command, had)
        if not isinstance(command, ReportService) or command.event not in (FAILED, ENDED, WELL):
            return
        standbys, volume = self.world.state.standbys, command.volume_id
        nodes, counted = {row.node_id for row in standbys.of_volume("default", volume)}, self._failures
        failures = service.failures if (service := standbys.service(("default", volume))) else 0
        if command.node_id in nodes and len(nodes) > 1:
            expected = 0 if command.event == WELL else counted[volume] + 1
            self._demand(failures == expected, f"count: {volume} has {failures} failures instead of {expected}")
        counted[volume] = failures

    def _begun(self, host):
        """Of the other rules, those for an operator's request apply: the host may well be heard."""
        world = self.world
        self._demand(world.cut_until[host.name] > world.now - HEARD_WITHIN, f"well: {host.name} is fenced")
        self._demand(set(host.mounted) & world.automatic or not host.powered, f"manual: {host.name} is fenced")
        self._demand(3 * len(self._in_a_row) < len(world.hosts), f"in a row: {host.name} after {self._in_a_row}")
        self._requested.add(host.name)
        super()._begun(host)
        self._requested.discard(host.name)


class _Witness(Witness):
    """It is its own `ServiceReports` and `Supervisor`."""

    def __init__(self, agent):
        super().__init__(None, self, self._listed, self)
        self._agent, self._world, self._name = agent, agent.world, agent.host.name

    def _listed(self):
        state = self._world.state
        rows = state.standbys.on_node(self._name)
        return {(row.namespace, row.volume_id): SimpleNamespace(service=service_work(state, row)) for row in rows}

    def start(self, work):
        self._agent._tasks.append(self._agent.loop.create_task(work))

    async def attempt(self, key, event, **more):
        return self._world.operator(ReportService(*key, self._name, event, sickness=more["Sickness"]))

    async def _reaches(self, sickness):
        return self._world.now >= max(self._world.outage_until, self._world.cut_until[self._name])


class SickWorld(World):
    """`cut_until`: when each host's own way to the storage is back. `outage_until`: when the storage itself is."""

    def __init__(self, seed, *, faults=FAULTS, **more):
        super().__init__(seed, moods=(WORKS,), devices=(PLAIN,), faults=faults, **more)
        self.rules = SickRules(self)
        self.cut_until, self.outage_until = dict.fromkeys(self.hosts, -99.0), 0.0
        self._hangs_until = dict.fromkeys(self.hosts, 0.0)
        self._dead_since, self._stopped, self._told, self._witnesses = {}, set(), {}, {}
        self.later(1, self._tick)

    def cut_path(self, host, seconds):
        self.cut_until[host.name] = max(self.cut_until[host.name], self.now + seconds)

    def take_storage(self, seconds):
        """A client that has waited long tries again only after a long pause."""
        self.outage_until = self.now + seconds
        for name in self.hosts:
            self._hangs_until[name] = self.outage_until + self.random.uniform(0, min(seconds, 60))

    def _draw_fault(self):
        kind, seconds = self.random.choice(self._faults), self.random.choice((5, 15, 28, 35, 50, 90))
        host = self.random.choice(list(self.hosts.values()))
        self.say(f"fault: {kind}, for {seconds} s")
        if kind == "path":
            self.cut_path(host, seconds)
        elif kind == "outage":
            self.take_storage(seconds)
        elif kind == "server" and self.leader is not None:
            self.pause_server(self.leader.host, 3)
        for volume in host.wants if kind == "checks" else ():
            for event in self.random.choices((FAILED, ENDED, KEPT, WELL), k=5):
                self.operator(ReportService("default", volume, host.name, event, "its check failed"))
        if self.now < SETTLING + FAULTY - 100:
            self.later(2 * seconds + self.random.uniform(5, 20), self._draw_fault)

    def _tick(self):
        for host in self.hosts.values():
            if host.agent is not None:
                if host.agent not in self._witnesses:
                    self._witnesses[host.agent] = _Witness(host.agent)
                host.agent.loop.call_soon(self._witnesses[host.agent].follow)
                for volume in list(host.mounted):
                    self._hold(host, volume)
        self.later(1, self._tick)

    def _hold(self, host, volume):
        run, event = (host.boot_id, volume), RECOVERED
        if self.now >= max(self.cut_until[host.name], self._hangs_until[host.name]):
            self._dead_since.pop(run, None)
            self._stopped.discard(run)
        elif (age := self.now - self._dead_since.setdefault(run, self.now)) >= DOUBTS:
            row = self.state.standbys.get("default", volume, host.name)
            # Every other service is stopped by its health check, whether or not a standby could take over.
            if age >= STOPS and (self.volumes.index(volume) % 2 or (row and service_work(self.state, row).relief)):
                self._stopped.add(run)
            event = STUCK if run in self._stopped and age >= IS_STUCK else AILING
        report = ReportService("default", volume, host.name, event, "its storage doesn't answer")
        if event != self._told.get(run, RECOVERED) and self.operator(report):
            self._told[run] = event
