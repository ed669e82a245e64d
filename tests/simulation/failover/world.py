"""One run: a fleet, the faults that a seed draws, and a quiet time after them."""

import contextlib
import logging
import random
from hashlib import sha256

import structlog

from tests.registry.core.attachments.helpers import managed
from tests.registry.core.machine import Machine, allocation, set_device, volume
from tests.simulation.failover.hosts import FAILS, HANGS, IDLE, LATE, WORKS, Agent, Host
from tests.simulation.failover.rules import Rules
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import PauseFailover, ResumeAfterRestore, SetFailover
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.failover.host_commands import RequestPowerOff
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.legacy.commands import PutFenceDevice
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.standbys.rows import Standing
from volstore.registry.core.standbys.standing import ReportStanding
from volstore.registry.core.store import levels

SETTLING, FAULTY, QUIET = 15.0, 400.0, 250.0
"""Seconds before, with and after the faults."""
MOODS = (WORKS, WORKS, WORKS, FAILS, HANGS, LATE, LATE, IDLE)
"""What fence devices do, by how often."""
PLAIN, GUEST, TWO_SUPPLIES, FALLBACK, RESTARTS = "plain", "guest", "two supplies", "fallback", "switches on again"
DEVICES = (PLAIN, GUEST, GUEST, TWO_SUPPLIES, FALLBACK, RESTARTS)
MODES = (
    "single-node-writer",
    "single-node-single-writer",
    "single-node-multi-writer",
    "multi-node-single-writer",
    "multi-node-multi-writer",
)
FAULTS = (
    *("one", "one", "one", "two", "many", "leader", "quorum", "server", "pause", "word"),
    *("twin", "restore", "cold start", "rollout", "request", "move"),
)
RARE_FAULTS = ("unheard stop", "wrong plug", "no link", "second writer")
"""Faults that a world has only if it asks for them."""


class World:
    """Hosts h0, h1, …, of which the first `servers` are servers too. Each volume has a service on three hosts; the
    last volume is manual. `show` gets a line for everything that happens. `containers`: the services of volumes for
    one writing node are containers that a scheduler starts again and again, and no standbys."""

    agent_kind = Agent

    def __init__(
        self,
        seed,
        *,
        hosts=None,
        servers=None,
        attaches=None,
        moods=MOODS,
        devices=DEVICES,
        faults=FAULTS,
        show=None,
        containers=False,
    ):
        self._moods, self._faults, self._backup = moods, faults, None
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
        self._devices = {name: self._equip(host, self.random.choice(devices)) for name, host in self.hosts.items()}
        for commands in self._devices.values():
            for command in commands:
                self.machine.done(command)
        for number, id in enumerate(self.volumes):
            self.machine.register(volume(id, access_mode=self.random.choice(MODES)))
            self.machine.done(SetFailover("default", id, "automatic" if id in self.automatic else "manual"))
            self.hosts[f"h{number}"].wants.append(id)
        for_one_node = {id for id in self.volumes if self.machine.volume(id).access_mode.startswith("single-node")}
        self.of_containers = for_one_node | self.automatic if containers else set()
        self._loop.call_soon(self._begin)

    def _equip(self, host, kind):
        """The commands that set its devices. Those with several steps get short limits, so that runs stay short."""
        limits = {} if kind == PLAIN else {"off_seconds": 20, "status_seconds": 8}

        def switch(outlet, program="fence_apc", **options):
            return Switch(program=program, options={"plug": outlet, **options}, **limits)

        name = host.name
        if kind == GUEST:
            host.is_guest = True
            return [SetFenceDevice(name, switch(name, "fence_vmware_rest"))]
        if kind == TWO_SUPPLIES:
            host.outlets[f"{name}/2"] = True
            return [SetFenceDevice(name, switch(name)), SetFenceDevice(name, switch(f"{name}/2"), 1)]
        if kind == FALLBACK:
            return [SetFenceDevice(name, switch(name, dead="1")), SetFenceDevice(name, switch(name), 2)]
        return [SetFenceDevice(name, switch(name), power_on=kind == RESTARTS)]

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
    def machines(self):
        return list(self.hosts.values())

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
            self._tell_followers()
        if self.leader is None and not self._electing:
            self._electing = True
            self.later(self.random.uniform(0.15, 1.0), self._count_votes)

    def _tell_followers(self):
        for host in self.members:
            if host.server not in (None, self.leader):
                host.server.learns(None)

    def _count_votes(self):
        self._electing = False
        if voters := self._voters():
            self.leader, self._term = self.random.choice(voters), self._term + 1
            self.leader.learns(self._term)
            self._tell_followers()
            self.say(f"{self.leader.host.name} leads")

    def apply(self, command):
        had, outcome = self.rules.holders(), self.machine.do(command)
        if not isinstance(command, ReportAttachments):
            self.say(f"    {outcome.index}: {str(command)[:110]} {outcome.text}")
        if outcome.status == 200:
            self.rules.applied(command, had)
        events = self.machine.fsm.take_events()
        for host in self.hosts.values():
            if host.server is not None:
                host.server.applied(events)
            if host.agent is not None and self.state.attachments.host(host.name).work_index >= outcome.index:
                host.agent.wake()
        return outcome

    def operator(self, command):
        return self.leads and self.apply(command).status == 200

    def switch_off(self, host, seconds, outlet):
        """A fence device does so. Somebody switches the host on again, sometimes at once."""

        def switch():
            self.rules.loses_power(host)
            host.outlets[outlet] = False
            if not any(host.outlets.values()):
                host.power_off()
                self.later(self.random.choice((1, 5, 40, 40, 100)), host.power_on)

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
                (lambda: host.suspend(True), lambda: host.suspend(False)),
                (host.stop_agent, host.start_agent),
                (host.stop_agent_in_order, host.start_agent),
            )
        )
        begin()
        self.later(seconds, end)

    def _draw_fault(self):
        draw, hosts = self.random, list(self.hosts.values())
        seconds = draw.choice((3, 10, 14, 16, 20, 25, 30, 40, 90)) * draw.uniform(0.9, 1.1)
        kind = draw.choice(self._faults)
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
        elif kind == "twin":
            self._paste_device(*draw.sample(hosts, 2), seconds)
        elif kind == "restore":
            self._restore()
        elif kind == "cold start":
            self.cold_start({host.name: draw.choice((1, 5, 10, 60)) for host in hosts})
        elif kind == "rollout":
            for number, host in enumerate(draw.sample(hosts, 3)):
                self.later(25 * number, host.stop_agent)
                self.later(100, host.start_agent)
        elif kind == "request":
            self.operator(RequestPowerOff(draw.choice(hosts).name))
        elif kind == "move" and (holder := self.writer(id := draw.choice(self.volumes))):
            self.operator(ReleaseClaim("default", id, holder.boot_id, 3))
        elif kind in RARE_FAULTS and all(host.healthy for host in hosts):
            begin = {
                "unheard stop": self._stop_unheard,
                "wrong plug": self._set_wrong_plug,
                "no link": self._lose_link,
                "second writer": self._mount_by_hand,
            }
            begin[kind](draw.choice(hosts), seconds)
        if draw.random() < 0.2:
            self._backup = b"".join(self.machine.fsm.capture().chunks())
        if self.now < SETTLING + FAULTY - 100:
            self.later(draw.uniform(5, 45), self._draw_fault)

    def _stop_unheard(self, host, seconds):
        """A node agent is stopped in order while the servers are away, and stays stopped long after their return."""
        for member in self.members:
            self.pause_server(member, seconds)
        host.stop_agent_in_order()
        self.later(seconds + 40, host.start_agent)

    def _mount_by_hand(self, host, seconds):
        """Somebody tries to mount the manual volume beside its service. Only the volume's queue speaks against that."""
        if self.writer(id := self.volumes[-1]) not in (None, host):
            self.operator(PutAllocationsAnywhere((allocation(host.boot_id, node_id=host.name),)))
            self.operator(ClaimVolume("default", id, host.boot_id, WRITE))

    def _set_wrong_plug(self, host, seconds):
        """A running host gets a device that calls it off, and is cut off soon after the device's first check."""

        def cut_after_the_check():
            device = self.state.failover.devices.get(host.name)
            if "wrong" not in device.options:
                return
            if any(check.result == "off" for check in device.checks):
                self.later(self.random.uniform(0.5, 9), host.link, False)
                self.later(10 + seconds, host.link, True)
                self.later(15 + seconds, self._set_devices, host.name)
            else:
                self.later(0.1, cut_after_the_check)

        is_calm = all(self.now - other.troubled_at > 10 for other in self.hosts.values())
        switch = Switch(program="fence_apc", options={"plug": host.name, "wrong": "1"})
        if is_calm and self.operator(SetFenceDevice(host.name, switch)):
            cut_after_the_check()

    def _lose_link(self, host, seconds):
        """The host's runs report that the network of their addresses has no link, and a volume is given up."""

        def tell(obstacle):
            host.has_no_link = False
            for id in host.wants:
                self.apply(ReportStanding("default", id, host.name, host.boot_id, Standing(obstacle=obstacle)))
            host.has_no_link = bool(obstacle)

        tell("eth1 has no link")
        self.later(seconds, tell, "")
        if holder := self.writer(id := self.random.choice(host.wants)):
            self.operator(ReleaseClaim("default", id, holder.boot_id, 3))

    def _paste_device(self, host, other, seconds):
        """The host gets another host's device, as only 0.2.0 could store that. The host then fails."""
        switch = self._devices[other.name][-1].switch
        if self.operator(PutFenceDevice(host.name, switch.program, switch.options)):
            self._strike(host, seconds)
            self.later(seconds, self._set_devices, host.name)

    def _set_devices(self, *names):
        """All at once, with no twin in the way."""
        if not self.leads:
            self.later(5, self._set_devices, *names)
            return
        for name in names:
            self.apply(set_device(name, "fence_apc", {"plug": name, "dead": "1"}))
        for name in names:
            for command in self._devices[name]:
                self.apply(command)

    def _restore(self):
        """The operator checks the devices afterwards, and resumes failover."""
        if (data := self._backup) is not None and self.operator(BeginRestore("r", len(data), sha256(data).digest())):
            self.apply(RestorePiece("r", 1, data))
            if self.operator(RestoreBackup("r")):
                self._set_devices(*self.hosts)
                self.later(10, self._insist, ResumeAfterRestore())

    def cold_start(self, boot_seconds):
        """All hosts lose power together, and need different times to boot."""
        self.rules.cold_start()
        for host in self.hosts.values():
            host.power_off()
            self.later(10, host.power_on, boot_seconds[host.name])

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
        """A fence of a host that is truly off, or a wrong "down". A hasty operator also takes a stopped node agent for
        a dead host, but adds force only if the host is off."""
        is_stopped = self.state.failover.agent_is_stopped(host.name)
        is_guarded = is_stopped and self.state.has(levels.STOPPED_AGENTS_ARE_NO_DEAD_HOSTS)
        if host.powered:
            self.operator(SetNodeStatus(host.name, "down"))
            if is_guarded and self.state.failover.agent_is_stopped(host.name):
                self.operator(FenceNode(host.name, True, "in haste"))
        elif self.operator(FenceNode(host.name, True, "by hand", force=is_guarded)):
            self.later(30, self._insist, FenceNode(host.name, False))

    def _insist(self, command):
        if not self.operator(command):
            self.later(5, self._insist, command)

    def _mend(self):
        for host in self.hosts.values():
            host.device = WORKS
        self._set_devices(*self.hosts)

    # Runs.

    @contextlib.contextmanager
    def running(self):
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        try:
            self.pass_(SETTLING)
            yield self
        finally:
            for host in self.machines:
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
