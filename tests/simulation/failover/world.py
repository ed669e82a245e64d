"""One run: a fleet, the faults that a seed draws, and a quiet time after them."""

from __future__ import annotations

import contextlib
import logging
import random

import structlog

from tests.core.attachments.test_attachments import managed
from tests.core.machine import Machine, volume
from tests.simulation.failover.hosts import FAILS, HANGS, IDLE, LATE, WORKS, Host
from tests.simulation.failover.rules import Rules
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.core.attachments.commands import FenceNodeV3, ReportAttachmentsV2
from volstore.core.failover.commands import PauseFailover, PutFenceDevice, SetFailover
from volstore.core.nodes.commands import SetNodeStatus

SETTLING, FAULTY, QUIET = 15.0, 400.0, 150.0
"""Seconds before, with and after the faults."""
MOODS = (WORKS, WORKS, WORKS, FAILS, HANGS, LATE, LATE, IDLE)
"""What fence devices do, by how often."""


class World:
    """Hosts h0, h1, …, of which the first `servers` are servers too. Each volume has a service on three hosts; the
    last volume is manual. `show` gets a line for everything that happens."""

    def __init__(self, seed, *, hosts=None, servers=None, attaches=None, moods=MOODS, show=None):
        self._moods = moods
        self.random, self.scheduler, self._show = random.Random(seed), Scheduler(), show
        self.broken = None
        self._loop = NodeLoop(self.scheduler, failed=self.crashed)
        count, servers = hosts or self.random.choice((3, 4, 7, 7)), servers or self.random.choice((1, 3, 3, 3))
        self.attaches = self.random.random() < 0.5 if attaches is None else attaches
        self.hosts = {f"h{n}": Host(self, f"h{n}", serves=n < servers) for n in range(count)}
        self.members = [host for host in self.hosts.values() if host.serves]
        self.leader, self._term, self._electing = None, 0, False
        self.machine, self.rules = Machine().measured(), Rules(self)
        self.volumes = [f"v{n}" for n in range(count)]
        self.automatic = set(self.volumes[:-1])
        for name in self.hosts:
            self.machine.done(managed(name, attaches=self.attaches))
            self.machine.done(PutFenceDevice(name, "fence_simulated"))
        for number, id in enumerate(self.volumes):
            self.machine.register(volume(id, access_mode="single-node-writer"))
            self.machine.done(SetFailover("default", id, "automatic" if id in self.automatic else "manual"))
            self.hosts[f"h{number}"].wants.append(id)
        self._loop.call_soon(self._begin)

    def _begin(self):
        for host in self.hosts.values():
            host.power_on()
        self.later(5, self._add_standbys)

    def _add_standbys(self):
        """Once each host has its own volume. The last automatic one of a large fleet has no standby."""
        hosts = list(self.hosts.values())
        for number, id in enumerate(self.volumes):
            for step in (1, 2) if number != 5 else ():
                hosts[(number + step) % len(hosts)].wants.append(id)
        for host in hosts:
            host.stop_agent()
            host.start_agent()

    @property
    def now(self):
        return self.scheduler.now

    @property
    def state(self):
        return self.machine.state

    def say(self, text):
        if self._show is not None:
            self._show(f"{self.now:8.2f}  {text}")

    def crashed(self, error):
        self.broken = self.broken or error
        self.scheduler.stopped = True

    def later(self, seconds, do, *arguments):
        self._loop.call_later(seconds, do, *arguments)

    def writer(self, volume):
        return next((host for host in self.hosts.values() if volume in host.mounted), None)

    # The log.

    def _voters(self):
        voters = [host.server for host in self.members if host.server is not None and host.server.answers]
        return voters if 2 * len(voters) > len(self.members) else []

    @property
    def leads(self):
        return self.leader in self._voters()

    def elect(self):
        """A leader without a majority steps down. The only member stays the leader while it is paused."""
        if self.leader is not None and not self.leads and (len(self.members) > 1 or not self.leader.loop.paused):
            self.leader.learns(None)
            self.leader = None
        if self.leader is None and not self._electing:
            self._electing = True
            self.later(self.random.uniform(0.15, 1.0), self._count_votes)

    def _count_votes(self):
        self._electing = False
        if voters := self._voters():
            self.leader, self._term = self.random.choice(voters), self._term + 1
            self.leader.learns(self._term)
            self.say(f"{self.leader.host.name} leads")

    def apply(self, command):
        had, outcome = self.rules.holders(), self.machine.do(command)
        if not isinstance(command, ReportAttachmentsV2):
            self.say(f"    {outcome.index}: {str(command)[:110]} {outcome.text}")
        if outcome.status == 200:
            self.rules.applied(command, had)
        events = self.machine.fsm.take_events()
        for host in self.hosts.values():
            if host.server is not None:
                host.server.applied(events)
            if host.agent is not None and self.state.attachments.host(host.name).work_index == outcome.index:
                host.agent.wake()
        return outcome

    def operator(self, command):
        return self.leads and self.apply(command).status == 200

    def switch_off(self, host, seconds):
        """A fence device does so. Somebody switches the host on again, sometimes at once."""

        def switch():
            self.rules.loses_power(host)
            host.power_off()
            self.later(self.random.choice((1, 5, 40)), host.power_on)

        self.rules.switches(host, seconds)
        self.later(seconds, switch)

    # Faults.

    def _strike(self, host, seconds):
        """One of a host's own faults."""
        begin, end = self.random.choice(
            (
                (host.power_off, host.power_on),
                (lambda: host.link(False), lambda: host.link(True)),
                (lambda: host.freeze(True), lambda: host.freeze(False)),
                (host.stop_agent, host.start_agent),
            )
        )
        begin()
        self.later(seconds, end)

    def _draw_fault(self):
        draw, hosts = self.random, list(self.hosts.values())
        seconds = draw.choice((3, 10, 14, 16, 20, 25, 30, 40, 90)) * draw.uniform(0.9, 1.1)
        kind = draw.choice(("one", "one", "one", "two", "many", "leader", "quorum", "server", "pause", "word"))
        self.say(f"fault: {kind}, for {seconds:.0f} s")
        for host in hosts:
            host.device = draw.choice(self._moods)
        if kind in ("one", "two", "many"):
            for host in draw.sample(hosts, {"one": 1, "two": 2, "many": 3}[kind]):
                self.later(draw.uniform(0, 0.2), self._strike, host, seconds)
        elif kind == "leader" and self.leader is not None:
            self._strike(self.leader.host, seconds)
        elif kind == "quorum":
            for host in draw.sample(self.members, len(self.members) // 2 + 1):
                self.pause_server(host, seconds)
        elif kind == "server" and self.leader is not None:
            self.pause_server(self.leader.host, seconds)
        elif kind == "pause" and self.operator(PauseFailover(True)):
            self._strike(draw.choice(hosts), seconds)
            self.later(seconds, self._insist, PauseFailover(False))
        elif kind == "word":
            self._operators_word(draw.choice(hosts))
        if self.now < SETTLING + FAULTY - 100:
            self.later(draw.uniform(5, 45), self._draw_fault)

    def pause_server(self, host, seconds):
        """Its host is healthy, and its node agent goes on."""

        def resume(server):
            if not host.frozen:
                server.loop.resume()
                self.elect()

        if host.server is not None:
            host.server.loop.pause(freeze=False)
            self.elect()
            self.later(seconds, resume, host.server)

    def _operators_word(self, host):
        """A fence of a host that is truly off, or a wrong "down"."""
        if host.powered:
            self.operator(SetNodeStatus(host.name, "down"))
        elif self.operator(FenceNodeV3(host.name, True, "by hand")):
            self.later(30, self._insist, FenceNodeV3(host.name, False))

    def _insist(self, command):
        if not self.operator(command):
            self.later(5, self._insist, command)

    def _mend(self):
        for host in self.hosts.values():
            host.device = WORKS

    # Runs.

    @contextlib.contextmanager
    def running(self):
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        try:
            self.pass_(SETTLING)
            yield self
        finally:
            for host in self.hosts.values():
                host.power_off()
            self._loop.kill()
            self.scheduler.stopped = False
            self.scheduler.run(self.now + 1)
            structlog.reset_defaults()

    def pass_(self, seconds):
        """Raises Broken, and any error of the product."""
        self.scheduler.run(self.now + seconds)
        if self.broken is not None:
            raise self.broken

    def run(self):
        with self.running():
            self._draw_fault()
            self.pass_(FAULTY)
            self._mend()
            self.pass_(QUIET)
            self.rules.at_rest()
            self.pass_(0)
        return self
