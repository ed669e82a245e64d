"""Clones boot beside their hosts, while those hosts and the servers fail.

The node agent's `Admission`, the servers' check of each request and their commands are real.
"""

import asyncio
import contextlib

from tests.simulation.failover.hosts import Agent, Host
from tests.simulation.failover.rules import Rules
from tests.simulation.failover.world import FAULTY, World
from volstore.hosts.node.admission import Admission
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.boots import BOOT_HEADER, header_of
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.registry.api.nodes.boots import verdict_on
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.boots import IntroduceBoot
from volstore.registry.http.auth import boots as gate
from volstore.registry.http.errors import ApiError

EPISODE = 150.0
"""A clone runs for about so many seconds. All other faults are over long before it is switched off."""
TROUBLES = ("none", "none", "none", "stopped", "cut off", "paused", "reset")


class NamingAgent(Agent):
    """A node agent whose requests name its boot."""

    def _begin(self):
        self._admission, self._boot_id = Admission(self._introduce), self.host.boot_id
        super()._begin()

    def _check(self):
        gate.check_boot(self.world.state, header_of(self.host.name, self._boot_id)[BOOT_HEADER])

    async def _introduce(self, answers, waited):
        async def introduce(server, deadline):
            await server.barrier(deadline=deadline)
            if not self.linked:
                raise RegistryUnavailable("it is cut off")
            self.world.apply(IntroduceBoot(self.host.name, self._boot_id, self.host.address, answers, waited))
            return verdict_on(server.state, self.host.name, self._boot_id, self.world.leader.host.name)

        return await super()._ask(introduce, 5.0)

    async def _ask(self, do, seconds):
        async def checked(server, deadline):
            self._check()
            return await do(server, deadline)

        while not self._admission.refusal:
            with contextlib.suppress(ApiError):
                return await super()._ask(checked, seconds)
            await self._admission.settle()
        self.withdraw()
        await asyncio.sleep(1)
        raise RegistryUnavailable(self._admission.refusal)

    def withdraw(self):
        self.host.mounted.clear()

    async def poll(self, index):
        work = await super().poll(index)
        try:
            self._check()
        except ApiError:
            return await self.poll(0)
        return work


class Clone(Host):
    def __init__(self, original, number, address):
        super().__init__(original.world, original.name, serves=False)
        self.wants, self.address, self._number = original.wants, address, number

    @property
    def boot_id(self):
        return f"{self.name}-clone-{self._number}{HOLD_SUFFIX}"


class ClonesRules(Rules):
    def __init__(self, world):
        super().__init__(world)
        self._admitted, self.replaced = {}, set()
        self.must_stay = {}
        """For a host that nothing keeps from answering, or whose node agent was stopped with volumes, its boot."""

    def applied(self, command, had):
        if isinstance(command, ReportAttachments):
            first = self.must_stay.get(command.node_id, command.boot_id)
            self._demand(first == command.boot_id, f"first come: {command.boot_id} reports in place of {first}")
        super().applied(command, had)
        if isinstance(command, IntroduceBoot) and (row := self.world.state.boots.get(command.node_id)):
            before, self._admitted[row.node_id] = self._admitted.get(row.node_id), row.boot_id
            if before not in (None, row.boot_id):
                self._demand(row.node_id not in self.must_stay, f"first come: {row.boot_id} has replaced {before}")
                self._demand(row.boot_id not in self.replaced, f"alternate: {row.boot_id} is admitted again")
                self.replaced.add(before)

    def mounts(self, host, volume, work_index):
        """A boot that was replaced can write until it hears of that, as after a wrong fence."""
        self.world.say(f"{host.boot_id} mounts {volume}")
        machines = (one for one in self.world.machines if one.boot_id not in self.replaced)
        others = [one.boot_id for one in machines if volume in one.mounted]
        self._demand(not others, f"two writers: {host.boot_id} mounts {volume}, which {others} can write")

    def _left(self, command, volume, host, user):
        if host.boot_id not in self.replaced:
            super()._left(command, volume, host, user)

    def both_are_heard(self, *machines):
        for one in machines:
            self._demand(not (one.mounted and one.boot_id in self.replaced), f"withdrawal: {one.boot_id} still writes")


class NamingWorld(World):
    """The usual faults and fences, with node agents whose boots must be admitted."""

    agent_kind = NamingAgent


class ClonesWorld(NamingWorld):
    def __init__(self, seed, *, troubles=TROUBLES, **more):
        super().__init__(seed, **{"hosts": 5, **more})
        self.rules, self.clones, self._troubles = ClonesRules(self), [], troubles
        for id in self.volumes:  # Only a host with a fence device may mount an automatic volume.
            self.machine.done(SetFailover("default", id, "manual"))

    @property
    def machines(self):
        return [*self.hosts.values(), *self.clones]

    def _equip(self, host, kind):
        return []

    def _mend(self):
        """Each episode ends its own faults."""

    def apply(self, command):
        outcome = super().apply(command)
        for clone in self.clones:
            if clone.agent is not None and self.state.attachments.host(clone.name).work_index >= outcome.index:
                clone.agent.wake()
        return outcome

    def _draw_fault(self):
        draw = self.random
        host = draw.choice([host for host in self.hosts.values() if not host.serves])
        trouble, seconds = draw.choice(self._troubles), draw.choice((5, 20, 60))
        has_own_address = trouble == "stopped" or draw.random() < 0.6
        clone = Clone(host, len(self.clones), "another address" if has_own_address else host.address)
        self.clones.append(clone)
        self.say(f"fault: a clone of {host.name} at {clone.address}; trouble of the host: {trouble}, {seconds} s")
        if trouble == "none" or (trouble == "stopped" and host.mounted):
            self.rules.must_stay[host.name] = host.boot_id
        begin, end = {
            "none": (lambda: None, lambda: None),
            "stopped": (host.stop_agent_in_order, host.start_agent),
            "cut off": (lambda: host.link(False), lambda: host.link(True)),
            "paused": (lambda: host.freeze(True), lambda: host.freeze(False)),
            "reset": (host.power_off, host.power_on),
        }[trouble]
        begin()
        self.later(seconds, end)
        self.later(boots_in := draw.uniform(0, 40), clone.power_on)
        if draw.random() < 0.5:  # The leader fails while the clone waits.
            self.later(boots_in + draw.uniform(0, 3), self._pause_leader, draw.choice((2, 15)))
        self.later(EPISODE, self._cure, host, clone)

    def _pause_leader(self, seconds):
        if self.leader is not None:
            self.pause_server(self.leader.host, seconds)

    def _cure(self, host, clone):
        """The owner switches the clone off, and reboots a host that has lost."""
        self.rules.both_are_heard(host, clone)
        self.rules.must_stay.clear()
        clone.power_off()
        if self.state.boots.get(host.name).boot_id != host.boot_id:
            host.power_off()
            host.power_on()
        if self.now < FAULTY - 50:
            self.later(50, self._draw_fault)
