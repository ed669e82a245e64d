"""One run: hosts with agents, a registry, claimants and faults, all drawn from one seed."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from hashlib import sha256
from random import Random
from typing import NamedTuple
from unittest import mock

import msgspec
import structlog

from tests.hosts.node.simulation.computers import ATTACHING, PLAIN, SECRET, Computer, Drivers, HostSide, Memory, Storage
from tests.hosts.node.simulation.registry import Link
from tests.hosts.node.simulation.rules import Rules
from tests.registry.core.legacy.forms import as_released
from tests.registry.core.machine import SECOND, Machine, allocation, controller, drain_node, fingerprint, node, volume
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.hosts.node.parts import Part, WorkFeed
from volstore.hosts.node.reconcile import reconciler
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.registry.core.attachments.commands import CancelOperation, FenceNode
from volstore.registry.core.attachments.operations import LEASE
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations
from volstore.registry.core.claims.commands import ClaimKey, ClaimVolume, ReleaseClaim, SweepClaimsOfGoneAllocations
from volstore.registry.core.claims.holders import claims
from volstore.registry.core.claims.rows import READ, UNPUBLISHING, WRITE
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import ReportNode, SetNodeStatus
from volstore.registry.core.nodes.rows import Node, NodeInfo, calls_attribute, reported
from volstore.registry.core.restores.commands import (
    BeginRestore,
    ConfirmNodes,
    NoteRecovery,
    RestoreBackup,
    RestorePiece,
)
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.logtime import MAX_STEP
from volstore.registry.core.store.outcomes import Outcome
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.registration import Registration
from volstore.registry.core.volumes.rows import Capability, Volume

NAMES = ("h1", "h2", "h3")
TTL_SECONDS = 30.0
"""A node that wasn't heard for so long is down."""
QUIET_SECONDS = 3000.0
"""After the last fault, for the longest pauses between tries to end."""
WRITER = Capability("single-node-writer", "file-system")
READERS = Capability("multi-node-reader-only", "file-system")
SHARED = Capability("multi-node-multi-writer", "file-system")


class Kind(NamedTuple):
    """A registered volume."""

    disk: VolumeKey
    capabilities: tuple[Capability, ...]


VOLUMES = {
    "db": Kind(VolumeKey(ATTACHING, "disk1"), (WRITER,)),
    "db-too": Kind(VolumeKey(ATTACHING, "disk1"), (WRITER,)),
    "logs": Kind(VolumeKey(ATTACHING, "disk2"), (WRITER,)),
    "files": Kind(VolumeKey(PLAIN, "export1"), (WRITER,)),
    "site": Kind(VolumeKey(PLAIN, "export2"), (READERS, SHARED)),
}
"""Two of them are one disk."""


class Fate(NamedTuple):
    """How a driver's call ends: after so many seconds, with this code, and whether it was carried out."""

    seconds: float
    code: str
    effect: bool


class World:
    def __init__(
        self,
        seed: int,
        *,
        restores: bool = False,
        loses: bool = False,
        forgets: bool = False,
        level: int = LEVEL,
        calls: int = 1,
        show: Callable[[str], None] | None = None,
    ) -> None:
        """`restores`: the registry goes back to backups. `forgets`: an agent that is killed loses its records.
        `loses`: it goes back without knowing its later state. `level`: the cluster's feature level. `calls`: the most
        that a controller gets at once."""
        self.level = level
        self.calls = calls
        self.draw = Random(seed)
        self._show = show
        self.scheduler = Scheduler()
        self._outside = NodeLoop(self.scheduler, failed=self._failed)
        self.storage = Storage()
        self.rules = Rules(self)
        self.scheduler.busy = self.rules.busy
        self.computers = {name: Computer(self, name) for name in NAMES}
        self.links = {name: Link(self, computer) for name, computer in self.computers.items()}
        self.disks = list(dict.fromkeys(one.disk for one in VOLUMES.values()))
        self.single = list(dict.fromkeys(one.disk for one in VOLUMES.values() if one.capabilities == (WRITER,)))
        self.faulty = True
        self.restores = restores or loses
        self._loses = loses
        self._forgets = forgets
        self._backup: bytes | None = None
        self._machine = Machine(level).measured()
        self._measured_at = 0.0
        self._heard = dict.fromkeys(NAMES, 0.0)
        self._waiting: list[tuple[NodeLoop, asyncio.Event]] = []
        self._count = 0

    # For the parts.

    @property
    def state(self) -> State:
        return self._machine.state

    def volumes(self) -> Iterator[Volume]:
        return self.state.volumes(VolumeQuery())

    def note(self, who: str, what: str) -> None:
        if self._show is not None:
            self._show(f"{self.scheduler.now:9.3f} {who:4} {what}")

    def later(self, seconds: float, do: Callable[[], None]) -> None:
        self._outside.call_later(seconds, do)

    def log_now(self) -> int:
        return self.state.log_time + round((self.scheduler.now - self._measured_at) * SECOND)

    def do(self, command: Command) -> Outcome:
        outcome = self._machine.do(as_released(command, self.level))
        self.state.take_events()  # nobody else does, and they grow
        if not isinstance(command, Registration | RestorePiece):
            self.rules.no_secret(msgspec.json.encode(command), "a command")
        if self._show is not None and not isinstance(command, AdvanceTime):
            self.note("log", f"{outcome.index} {command!r:.300} {outcome.status} {outcome.text[:200]}")
        waiting, self._waiting = self._waiting, []
        for loop, event in waiting:
            loop.call_soon(event.set)
        return outcome

    async def changed(self, loop: object, seconds: float) -> None:
        """Until something was applied, at most so long."""
        event = asyncio.Event()
        assert isinstance(loop, NodeLoop)
        self._waiting.append((loop, event))
        try:
            async with asyncio.timeout(seconds):
                await event.wait()
        except TimeoutError:
            return

    def fate(self) -> Fate:
        draw = self.draw
        if not self.faulty:
            return Fate(0.05, "OK", True)
        seconds = draw.choice((0.01, 0.01, 0.1, 0.1, 1.0, draw.uniform(0, 300)))
        if draw.random() < 0.75:
            return Fate(seconds, "OK", True)
        code = draw.choice(("INTERNAL", "UNKNOWN", "UNAVAILABLE", "ABORTED", "FAILED_PRECONDITION", "NOT_FOUND"))
        return Fate(seconds, code, draw.random() < 0.5 and code in ("INTERNAL", "UNKNOWN", "UNAVAILABLE"))

    def _failed(self, error: BaseException) -> None:
        raise error

    # Agents.

    def start_agent(self, computer: Computer) -> None:
        if computer.loop is not None or not computer.on:
            return
        loop = NodeLoop(self.scheduler, offset=self.draw.uniform(0, 1000), failed=self._failed)
        computer.loop = loop
        self.rules.restarted(computer)

        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                raise error

        loop.call_soon(lambda: loop.create_task(self.serve(computer)).add_done_callback(ended))
        self.note(computer.name, "agent starts")

    async def serve(self, computer: Computer) -> None:
        await self.run_parts(computer, self.reconciler(computer, HostSide(computer)))

    async def run_parts(self, computer: Computer, agent: reconciler.Reconciler, *others: Part) -> None:
        parts = [agent, *others]
        feed = WorkFeed(self.links[computer.name], parts, agent.poll_pause, asyncio.get_running_loop().time)

        async def run(part: Part) -> None:
            # A kill closes only this outer coroutine. That drops the part's own at once, even if its clean-up awaits.
            await part.run()

        await asyncio.gather(*map(run, (*parts, feed)))

    def reconciler(self, computer: Computer, host: HostSide, **about_holds) -> reconciler.Reconciler:
        agent = reconciler.Reconciler(
            host,  # type: ignore[arg-type]  # these play the parts of real ones
            Memory(computer),  # type: ignore[arg-type]
            lambda on_change: Drivers(computer, on_change),  # type: ignore[arg-type, return-value]
            self.links[computer.name],
            boot_id=f"boot-{computer.boot}",
            clock=asyncio.get_running_loop().time,
            lease_clock=asyncio.get_running_loop().time,
            **about_holds,
        )
        computer.on_mounts = agent.reconcile
        return agent

    def kill_agent(self, computer: Computer) -> None:
        if computer.loop is not None:
            loop, computer.loop, computer.on_mounts = computer.loop, None, None
            for driver in computer.drivers.values():
                driver.on_change = None
            loop.kill()
            self.note(computer.name, "agent killed")

    # Duties of the cluster's members.

    def _measure(self) -> None:
        elapsed = self.scheduler.now - self._measured_at
        self.do(AdvanceTime(self.state.log_time, min(round(elapsed * SECOND), MAX_STEP)))
        self._measured_at = self.scheduler.now
        self.later(self.draw.choice((1.0, 5.0)), self._measure)

    def _hear(self) -> None:
        for name, computer in self.computers.items():
            known = self.state.node(name)
            if computer.loop is not None and not computer.loop.paused and not self.links[name].cut:
                self._heard[name] = self.scheduler.now
                told = self._told(computer)
                if known is None or not _says(known, told):
                    self.do(self._report_of(told))
            elif known is not None and known.status == "ready" and self.scheduler.now > self._heard[name] + TTL_SECONDS:
                self.do(SetNodeStatus(name, "down"))
        gone = [
            ClaimKey(volume.namespace, volume.id, claim.allocation_id, claim.node_id)
            for volume in self.volumes()
            for claim in claims(volume)
            if self.state.allocation(claim.allocation_id) is None and claim.state != UNPUBLISHING
        ]
        if gone:
            self.do(SweepClaimsOfGoneAllocations(tuple(gone)))
        self.later(5.0, self._hear)

    def _report_of(self, told: Node) -> Command:
        attributes = {calls_attribute(ATTACHING): str(self.calls)} if self.calls > 1 else {}
        return ReportNode(msgspec.structs.replace(reported(told), attributes=attributes), True)

    def _told(self, computer: Computer) -> Node:
        info = NodeInfo(id=computer.name)
        up = {plugin_id: driver.up for plugin_id, driver in computer.drivers.items()}
        return node(
            computer.name,
            node_plugins={id: fingerprint(healthy=healthy, node_info=info) for id, healthy in up.items()},
            controller_plugins={ATTACHING: controller(healthy=up[ATTACHING])},
        )

    # A run.

    def run(self, seconds: float) -> str:
        """The rule that was broken, "" if none was."""
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        with mock.patch.object(reconciler, "MountWatch", _NoWatch), mock.patch("sys.unraisablehook", _quietly):
            for computer in self.computers.values():
                self.start_agent(computer)
            self._hear()
            self._measure()
            self.do(
                RegisterVolumes(
                    tuple(
                        volume(
                            id,
                            plugin_id=kind.disk.plugin_id,
                            external_id=kind.disk.external_id,
                            access_mode="",
                            attachment_mode="",
                            requested_capabilities=kind.capabilities,
                            secrets={"password": SECRET},
                        )
                        for id, kind in VOLUMES.items()
                    )
                )
            )
            self._use()
            self._harm()
            self.scheduler.run(seconds)
            if not self.rules.broken:
                self._heal()
                self.scheduler.run(seconds + QUIET_SECONDS)
            if not self.rules.broken and not self.restores:  # an operator must sort out the rest
                self.rules.quiet()
            for computer in self.computers.values():
                self.kill_agent(computer)
        structlog.reset_defaults()
        return self.rules.broken

    def _use(self) -> None:
        """People and schedulers claim volumes, and give them back."""
        draw = self.draw
        if not self.faulty:
            return
        self.later(draw.choice((0.1, 1.0, 5.0, 30.0)), self._use)
        held = [
            (one, claim) for one in self.volumes() for claim in (*one.read_claims.values(), *one.write_claims.values())
        ]
        if held and draw.random() < 0.5:
            one, claim = draw.choice(held)
            row = self.state.allocation(claim.allocation_id)
            match draw.choice(("release", "release", "complete", "delete")):
                case "complete" if row is not None:
                    self.do(PutAllocations((allocation(row.id, node_id=row.node_id, client_status="complete"),)))
                case "delete" if row is not None:
                    self.do(DeleteAllocation(row.id))
                case _:
                    force = self.level >= 7 and draw.random() < 0.3  # the seeds of level 6 keep their stories
                    self.do(ReleaseClaim("default", one.id, claim.allocation_id, 3, force=force))
            return
        leaving = [(one, claim) for one in self.volumes() for claim in one.past_claims.values()]
        if self.level >= 9 and leaving and draw.random() < 0.3:
            one, claim = draw.choice(leaving)
            self.do(ClaimVolume("default", one.id, claim.allocation_id, draw.choice((READ, WRITE)), resume=True))
            return
        self._count += 1
        id = f"a{self._count}"
        self.do(PutAllocations((allocation(id, node_id=draw.choice(NAMES)),)))
        for _ in range(draw.choice((1, 1, 2))):
            self.do(ClaimVolume("default", draw.choice(list(VOLUMES)), id, draw.choice((READ, WRITE, WRITE))))

    def _harm(self) -> None:
        draw = self.draw
        if not self.faulty:
            return
        self.later(draw.choice((1.0, 10.0, 60.0)), self._harm)
        computer = self.computers[draw.choice(NAMES)]
        link, driver = self.links[computer.name], computer.drivers[draw.choice((ATTACHING, PLAIN))]
        seconds = draw.choice((0.1, 3.0, 40.0, 300.0))
        if self.restores and draw.random() < 0.05:
            self._restore_or_save()
            return
        match draw.choice(("kill", "pause", "driver", "cut", "power", "fence", "drain")):
            case "kill":
                self.kill_agent(computer)
                if self._forgets:
                    computer.record_files.clear()
                    computer.lost_records = True
                self.later(seconds, lambda: self.start_agent(computer))
            case "pause" if (loop := computer.loop) is not None:
                self.note(computer.name, f"agent stops for {seconds} s")
                loop.pause(freeze=False)
                self.later(seconds, loop.resume)
            case "driver":
                self.note(computer.name, f"driver {driver.id} dies for {seconds} s")
                driver.die()
                self.later(seconds, lambda: driver.start() if computer.on else None)
            case "cut":
                self.note(computer.name, f"cut off for {seconds} s")
                link.cut = True
                self.later(seconds, lambda: setattr(link, "cut", False))
            case "power" if computer.on:
                self._power_off(computer)
                self.later(seconds, lambda: self._power_on(computer))
            case "fence":
                self._fence(computer)
            case "drain":
                self.do(drain_node(computer.name, True))
                self.later(seconds, lambda: self._undrain(computer))

    def _restore_or_save(self) -> None:
        """An operator goes back to an earlier backup, and has hosts adopt what the registry doesn't list."""
        if self._backup is None:
            self.note("", "backup")
            self._backup = b"".join(self._machine.fsm.capture().chunks())
            return
        backup, self._backup = self._backup, None
        self.note("", "restored")
        last = RestoreBackup("r")
        if self._loses:
            self._machine.fsm.restore([backup])
            self.later(self.draw.choice((0.1, 30.0)), self._confirm)
            self.do(NoteRecovery())
            if self.draw.random() < 0.5:
                self._adopt()
                return
            last = RestoreBackup("r", foreign=True)
        self.do(BeginRestore("r", len(backup), sha256(backup).digest()))
        self.do(RestorePiece("r", 1, backup))
        self.do(last)
        self._adopt()

    def _confirm(self) -> None:
        self.do(ConfirmNodes())

    def _adopt(self) -> None:
        """As `Mounting.adopt`, for every host that can be asked."""
        again = False
        for computer in self.computers.values():
            host = self.state.attachments.host(computer.name)
            again = again or host is None or host.reported_index < self.state.attachments.restored_at
            for one in host.unexpected if host is not None else ():
                key = VolumeKey(one.plugin_id, one.external_id)
                id = next((id for id, kind in VOLUMES.items() if kind.disk == key), None)
                if id is None or computer.loop is None:
                    continue
                allocation_id = one.allocation_id or f"staged-{key.external_id}-{computer.name}"
                self.do(PutAllocations((allocation(allocation_id, node_id=computer.name),)))
                if self.do(ClaimVolume("default", id, allocation_id, WRITE)).status != 200:
                    self._give_up(key, computer.name)
                elif not one.allocation_id:
                    self.do(ReleaseClaim("default", id, allocation_id, 3))
                again = True
        if again:
            self.later(20.0, self._adopt)

    def _give_up(self, key: VolumeKey, node_id: str) -> None:
        """The operator ends claims from the backup that are outdated."""
        for row in self.state.attachments.of_volume(key.plugin_id, key.external_id):
            if row.node_id != node_id and not self.computers[row.node_id].has(key):
                for claim in row.claims:
                    self.do(ReleaseClaim("default", claim.volume_id, claim.allocation_id, 3))
            elif row.node_id == node_id and row.state == "detaching":
                self.do(CancelOperation(row.operation_id))

    def _undrain(self, computer: Computer) -> None:
        self.do(drain_node(computer.name, False))

    def _power_off(self, computer: Computer) -> None:
        self.note(computer.name, "power off")
        self.kill_agent(computer)
        computer.power_off()

    def _power_on(self, computer: Computer) -> None:
        if not computer.on:
            self.note(computer.name, "power on")
            computer.power_on()
            for driver in computer.drivers.values():
                driver.start()
            self.start_agent(computer)

    def _fence(self, computer: Computer) -> None:
        """An operator who sees to it first that a silent host writes nothing any more."""
        known = self.state.node(computer.name)
        if known is not None and known.status == "down":
            computer.isolated = True
            self.note(computer.name, "isolated and fenced")
            self.do(FenceNode(computer.name, True, "silent"))
            # The fence ends its calls, so it stays away until it can't begin one of them any more.
            self.later(LEASE / SECOND if self.level >= 9 else 60.0, lambda: self._unfence(computer))
            if self.level >= 9:
                self.rules.restarted(computer)

    def _unfence(self, computer: Computer) -> None:
        """As soon as the registry lets the host back, the storage does too."""
        host = self.state.attachments.host(computer.name)
        if host is not None and self._loses and not host.fenced and computer.isolated:
            self.do(FenceNode(computer.name, True, "again, as the guide says", force=True))
            host = self.state.attachments.host(computer.name)
        if host is not None and host.fenced and self.do(FenceNode(computer.name, False)).status != 200:
            self.later(60.0, lambda: self._unfence(computer))
            return
        self.note(computer.name, "back")
        computer.isolated = False
        self.rules.look()

    def _heal(self) -> None:
        self.note("", "from here on all is well")
        self.faulty = False
        for name, computer in self.computers.items():
            self.links[name].cut = False
            self._power_on(computer)
            for driver in computer.drivers.values():
                driver.start()
            if computer.loop is not None:
                computer.loop.resume()
            self.start_agent(computer)
            self.do(drain_node(name, False))
        if self._forgets:
            self.later(QUIET_SECONDS / 3, self._unmount_strays)

    def _unmount_strays(self) -> None:
        """A killed agent's call may take effect after its record is lost and a fence has ended its claim. Then nothing
        says which volume the mount shows. Health must list that mount, and the operator unmounts it by hand."""
        for name, computer in self.computers.items():
            host = self.state.attachments.host(name)
            unknown = {one.path for one in host.unexpected if not one.plugin_id} if host is not None else set()
            for point in sorted(computer.strays & unknown):
                self.note(name, f"{point} is unmounted by hand")
                computer.mounted([mount for mount in computer.mounts if mount.point != point])


def _says(known: Node, told: Node) -> bool:
    """Whether a report would tell nothing new."""
    return known.status == told.status and all(
        known.node_plugins[id].healthy == seen.healthy for id, seen in told.node_plugins.items()
    )


def _quietly(unraisable: object) -> None:
    """An agent that is killed is dropped wherever it waits, also where it cleans up."""


class _NoWatch:
    """Instead of the kernel's word: a computer tells its agent when mounts change."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change

    def __enter__(self) -> _NoWatch:
        return self

    def __exit__(self, *error: object) -> None:
        """There is nothing to end."""
