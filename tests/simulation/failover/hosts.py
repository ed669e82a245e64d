"""A host: its power, its link, what it can write to, its fence device, and its node agent."""

import asyncio
import contextlib
from itertools import count
from types import SimpleNamespace

import msgspec

from tests.registry.core.attachments.helpers import managed
from tests.registry.core.machine import allocation
from tests.simulation.failover.servers import SETTINGS, Server
from tests.simulation.loop import NodeLoop
from volstore.hosts.node import goodbye
from volstore.hosts.node.fencing import FenceWork
from volstore.hosts.node.plugins.fence_programs import FAILED, OFF, ON, STATUS, FenceResult
from volstore.hosts.node.registration import HeartbeatSender
from volstore.hosts.node.registry import Refused
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.fence_devices import ATTRIBUTE, GROUPS_ATTRIBUTE
from volstore.protocol.refusals import FAILING_OVER
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.protocol.work import Work
from volstore.registry.api.attachments.endpoints import ReadWork
from volstore.registry.api.claims.reasons import reason_of_conflict
from volstore.registry.core.attachments.commands import ReportAttachments, ReportOutcome
from volstore.registry.core.attachments.rows import TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import ReportCheck, ReportFence
from volstore.registry.core.failover.host_commands import ReportAgent
from volstore.registry.core.refused.commands import ReportRefusedUses
from volstore.registry.core.refused.rows import RefusedUse
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.http.errors import NoLeader
from volstore.registry.server.leader.duties import hear
from volstore.registry.server.leader.quorum import ANSWERS_WITHIN

WORKS, FAILS, HANGS, LATE, IDLE = "works", "fails", "hangs", "answers late", "does nothing"
"""A fence device's moods. IDLE: `off` succeeds without an effect."""


class Host:
    """`wants`: the volumes for which it runs a service. `mounted`: what it can write to, with the allocation."""

    def __init__(self, world, name, *, serves):
        self.world, self.name, self.serves = world, name, serves
        self.address = f"the address of {name}"
        self.wants, self.mounted = [], {}
        self.powered, self.linked, self.frozen = False, True, False
        self.boots, self.device = 0, WORKS
        self.suspended = self.stopped_in_order = self.booting = False
        self.is_guest = False
        """Its hypervisor calls it "off" while it is suspended."""
        self.outlets = {name: True}
        """Whether each of its power supplies has power."""
        self.agent = self.server = self.messenger = None
        self.has_no_link = False
        """Its services have told the servers that clients can't reach it."""
        self.troubled_at = 0.0
        """When it last had a fault of its own."""
        self.missed_at = 0.0
        """When the leader can first notice that a fence device has switched its server off."""

    @property
    def boot_id(self):
        """This is also the ID of the allocation of its holds."""
        return f"{self.name}-boot-{self.boots}{HOLD_SUFFIX}"

    @property
    def healthy(self):
        return self.powered and self.linked and not self.frozen and self.agent is not None

    def _loops(self):
        return [process.loop for process in (self.agent, self.server, self.messenger) if process is not None]

    def _changed(self, what):
        if self.messenger is not None and (self.frozen or not self.linked):
            self.stopped_in_order = False  # Its messenger can't reach the servers, which may have a majority.
        self.troubled_at = self.world.now
        self.world.say(f"{self.name} {what}")
        self.world.elect()

    def power_on(self, boot_seconds=0):
        if not self.powered:
            self.powered, self.booting, self.boots = True, True, self.boots + 1
            self.outlets = dict.fromkeys(self.outlets, True)
            self.world.later(boot_seconds, self._booted, self.boots) if boot_seconds else self._booted(self.boots)

    def _booted(self, boot):
        if self.powered and self.boots == boot:
            self.booting = False
            self.server = Server(self.world, self) if self.serves else None
            if self.server is not None and self.frozen:
                self.server.loop.pause(freeze=False)
            self.start_agent()

    def power_off(self):
        for process in filter(None, (self.agent, self.server, self.messenger)):
            process.end()
        self.messenger = None
        self.powered, self.frozen, self.mounted, self.agent, self.server = False, False, {}, None, None
        self.suspended = self.booting = False
        self.outlets = dict.fromkeys(self.outlets, False)
        self._changed("is off")

    def suspend(self, suspended):
        """It keeps its mounts, and writes again when it is resumed."""
        self.freeze(suspended)
        self.suspended = self.frozen and self.is_guest

    def link(self, up):
        self.linked = up
        self._changed("has its link" if up else "is cut off")

    def freeze(self, frozen):
        self.frozen = frozen and self.powered
        self.suspended = self.suspended and self.frozen
        for loop in self._loops():
            loop.pause(freeze=False) if frozen else loop.resume()
        self._changed("is frozen" if frozen else "thaws")

    def stop_agent(self):
        if self.agent is not None:
            self.agent.end()
            self.agent = None
            self._changed("has lost its agent")

    def stop_agent_in_order(self):
        if self.healthy:
            self.stop_agent()
            self.stopped_in_order = True
            if not self.world.operator(ReportAgent(self.name, "stopped")):
                self.messenger = Messenger(self)

    def start_agent(self):
        if self.powered and not self.booting and self.agent is None:
            if self.messenger is not None:
                self.messenger.end()
            self.stopped_in_order, self.messenger = False, None
            self.agent = self.world.agent_kind(self)
            if self.frozen:
                self.agent.loop.pause(freeze=False)
            self._changed(f"starts its agent in {self.boot_id}")


class Programs:
    """Simulated devices. The option `plug` names an outlet, whose name begins with that of its host. A device goes on
    when its caller is gone."""

    def __init__(self, caller):
        self._caller = caller

    async def run(self, switch, action, seconds):
        world, outlet = self._caller.world, switch.options["plug"]
        host = world.hosts[outlet.partition("/")[0]]
        mood = host.device if self._caller.linked else FAILS
        if mood == FAILS or "dead" in switch.options:
            await asyncio.sleep(0.5)
            return FenceResult(FAILED, "no answer")
        if "wrong" in switch.options:  # It is the outlet of another machine, which is off.
            await asyncio.sleep(0.2)
            return FenceResult(OFF)
        already = action == OFF and host.suspended
        if action == OFF and mood != IDLE and not already:
            if host.server is not None and host.server.answers:
                host.missed_at = world.now + ANSWERS_WITHIN
            world.switch_off(host, world.random.uniform(0, seconds) if mood == HANGS else 0.1, outlet)
        if action == ON:
            host.suspend(False) if host.suspended else host.power_on(boot_seconds=3)
        if mood == HANGS and (action != STATUS or world.random.random() < 0.2):
            await asyncio.sleep(seconds)
            return FenceResult(FAILED, "it hangs", unanswered=True)
        await asyncio.sleep(0.2)
        status = ON if host.outlets[outlet] and not host.suspended else OFF
        if mood == LATE:
            await asyncio.sleep(world.random.uniform(0.5, 0.95) * seconds)
        return FenceResult(status if action == STATUS else action, already=already)


class Agent:
    """A node agent, and the `Registry` of its real parts. Its services are as under `volstore run`."""

    def __init__(self, host):
        self.host, self.world = host, host.world
        self.loop = NodeLoop(self.world.scheduler, offset=self.world.random.uniform(0, 1e5), failed=self.world.crashed)
        self.identity = SimpleNamespace(id=host.name)
        self._at = self.world.random.randrange(len(self.world.members))
        self._news = None
        self._begin()

    def _begin(self):
        self._heartbeats = HeartbeatSender(self, lambda error: None)
        self._fencing = FenceWork(self, Programs(self), self._heartbeats.hurry, self.loop.time)
        self._tasks = list(map(self.loop.create_task, (self._heartbeats.run(), self._fencing.run(), self._run())))

    @property
    def linked(self):
        return self.host.agent is self and self.host.linked

    def end(self):
        """Its tasks reach nothing while they end."""
        for task in self._tasks:
            task.cancel()
        self.loop.resume()

    # The way to the servers.

    async def _ask(self, do, seconds):
        """As the client: each member in turn. One that is gone doesn't answer, and sends no reset."""
        members = self.world.members
        for _ in members:
            at = self._at
            server, deadline = members[at].server, self.loop.time() + seconds
            if self.linked and server is not None and server.answers:
                with contextlib.suppress(NoLeader):
                    return await do(server, deadline)
            await asyncio.sleep(max(0, deadline - self.loop.time()))
            if at == self._at:
                self._at = (at + 1) % len(members)
        raise RegistryUnavailable("no member answers")

    async def _commit(self, command, seconds=3.0):
        async def submit(server, deadline):
            await server.clock.prepare(command, server, deadline)
            await server.barrier(deadline=deadline)
            if not self.linked:
                raise NoLeader
            return self.world.apply(command)

        return await self._ask(submit, seconds)

    async def heartbeat(self, seconds):
        async def send(server, deadline):
            async def ask(question, deadline):
                while True:
                    await server.barrier(deadline=deadline)
                    if (answer := self.world.leader.leading.answer(question)) is not None:
                        self.world.rules.heard(self.host)
                        return answer
                    await asyncio.sleep(0.1)

            return (await hear(self.host.name, ask, server, deadline)).ttl / 1e9

        return await self._ask(send, seconds)

    async def poll(self, index):
        asked_at = self.loop.time()

        async def read(server, deadline):
            await server.barrier(deadline=deadline)
            query = ReadWork(self.host.name, asked_at, self.loop.time, server.log_now)
            return msgspec.json.decode((await query.answer(server.state, None)).json.raw, type=Work)

        while self.world.state.attachments.host(self.host.name).work_index <= index:
            self._news = self.loop.create_future()
            await self._news
        return await self._ask(read, 2.0)

    def wake(self):
        if self._news is not None and not self._news.done():
            self._news.set_result(None)

    async def done(self, method, path, body, seconds):
        if path.endswith("/outcome"):
            id = path.split("/")[3]
            command = ReportFence(id, body["Attempt"], body["Result"], body["Message"], body["Unanswered"])
        elif path.endswith("/agent-state"):
            command = ReportAgent(self.host.name, body["State"])
        else:
            command = ReportCheck(self.host.name, body["NodeID"], body["Revision"], body["Result"], "", body["Again"])
        if (outcome := await self._commit(command, seconds)).status != 200:
            raise Refused(outcome.status, outcome.text)

    # Mounts and services.

    async def _run(self):
        report = managed(self.host.name, attaches=self.world.attaches)
        node = msgspec.structs.replace(report.node, attributes={ATTRIBUTE: "/usr/sbin", GROUPS_ATTRIBUTE: "true"})
        while True:
            with contextlib.suppress(RegistryUnavailable):
                await self._commit(msgspec.structs.replace(report, node=node))
                break
        state, index = self.world.state, 0
        self._heartbeats.registered(SETTINGS.timing(state, self.host.name, state.node_count()).ttl)
        self.world.rules.heard(self.host)
        if self.world.of_containers:
            self._tasks.append(self.loop.create_task(self._start_containers()))
        for failures in count():
            try:
                sent_at = self.loop.time()
                work = await self.poll(index)
                await self._fencing.take_work(work, sent_at + work.held_ns / 1e9)
                await self._follow(work)
                index = work.index
            except RegistryUnavailable:
                await asyncio.sleep(min(failures, 1))

    async def _start_containers(self):
        """A container that is refused because a dead host has its volume is reported, and waits for the failover."""
        host, own, world, reported = self.host, self.host.boot_id, self.world, None
        while True:
            with contextlib.suppress(RegistryUnavailable):
                waiting = []
                for id in host.wants:
                    if id in world.of_containers and id not in host.mounted:
                        await self._commit(PutAllocationsAnywhere((allocation(own, node_id=host.name),)))
                        outcome = await self._commit(claim := ClaimVolume("default", id, own, WRITE))
                        reason = world.state.outcomes.reason_of(outcome)
                        if outcome.status == 409 and reason_of_conflict(world.state, claim, reason) == FAILING_OVER:
                            waiting.append(RefusedUse("default", id, awaits_failover=True))
                if waiting or waiting != reported:
                    await self._commit(ReportRefusedUses(host.name, own, tuple(waiting)))
                    reported = waiting
            await asyncio.sleep(1 if reported else 4)

    async def _follow(self, work):
        host, own = self.host, self.host.boot_id
        for gone in work.revoked:
            host.mounted.pop(gone.external_id.removeprefix("ext-"), None)
        for one in work.attachments:
            for claim in one.claims:
                if claim.released:
                    if host.mounted.get(claim.volume_id) == claim.allocation_id:
                        del host.mounted[claim.volume_id]
                elif claim.allocation_id != own:  # a hold ends with its boot
                    await self._commit(ReleaseClaim("default", claim.volume_id, claim.allocation_id, 3))
                elif one.state == "attached" and claim.volume_id not in host.mounted:
                    self.world.rules.mounts(host, claim.volume_id, work.index)
                    host.mounted[claim.volume_id] = own
        volumes = tuple(
            VolumeState("p", f"ext-{id}", True, (TargetState(user, "published"),)) for id, user in host.mounted.items()
        )
        await self._commit(ReportAttachments(host.name, host.boot_id, work.index, volumes))
        for call in work.operations:
            await self._commit(ReportOutcome(call.id, call.attempt, "OK"))
        queued = {one.volume_id: one for one in work.standbys if one.run_id == own}
        for id in host.wants:
            if id in self.world.of_containers:
                continue
            if id not in queued:
                await self._commit(JoinQueue("default", id, host.name, host.boot_id, own))
            elif queued[id].state == "called":
                await self._commit(PutAllocationsAnywhere((allocation(own, node_id=host.name),)))
                if (await self._commit(ClaimVolume("default", id, own, WRITE))).status != 200:
                    raise RegistryUnavailable("not yet")


class Messenger(Agent):
    """The process that a node agent leaves behind if no server has heard of its stop."""

    def _begin(self):
        self._tasks = [self.loop.create_task(goodbye.keep_telling(self, "stopped"))]

    @property
    def linked(self):
        return self.host.messenger is self and self.host.linked
