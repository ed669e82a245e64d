"""The simulated hosts with holds: containers, fstab paths and commands that come, go and die at any moment."""

import asyncio
import gc
from collections.abc import AsyncGenerator, Callable, Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import msgspec

from tests.hosts.node.simulation.computers import PATHS, Computer, HostSide
from tests.hosts.node.simulation.rules import Rules
from tests.hosts.node.simulation.world import NAMES, VOLUMES, Fate, World, _quietly
from tests.registry.core.machine import allocation
from volstore.hosts.node.frontends.claiming import Claiming, OwnAllocations, RequestFailed, Update, WantedMount
from volstore.hosts.node.frontends.mounting import Mounting, Unmounts
from volstore.hosts.node.holds.hold_store import CONTAINER, FSTAB, RUN, Hold, HoldKey
from volstore.hosts.node.holds.hold_table import HoldTable
from volstore.hosts.node.holds.hold_users import Process
from volstore.hosts.node.holds.holds import Holds
from volstore.hosts.node.holds.left_containers import LeftContainers
from volstore.hosts.node.host.host import HostRefused
from volstore.hosts.node.host.users import OtherUse
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.registry import Refused as RequestRefused
from volstore.hosts.node.work import is_hold
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, READY_TO_FREE, WRITE
from volstore.registry.health.wording import for_people


@dataclass(eq=False)
class User:
    """`target`: the driver's mount that it has, once it has started."""

    key: HoldKey
    process: Process
    path: str
    target: str = ""


@dataclass
class Site:
    """What holds add to a computer. `files` survive a boot. `claimed`: the allocations claimed since the boot."""

    users: list[User] = field(default_factory=list)
    processes: set[Process] = field(default_factory=set)
    binds: dict[str, tuple[str, str]] = field(default_factory=dict)
    claimed: set[str] = field(default_factory=set)
    files: dict[HoldKey, bytes] = field(default_factory=dict)
    holds: Holds | None = None
    mounting: Mounting | None = None
    closing: bool = False


class Files:
    """As `HoldStore`."""

    def __init__(self, site: Site) -> None:
        self._files = site.files

    def load(self) -> list[Hold]:
        return [msgspec.json.decode(data, type=Hold) for data in self._files.values()]

    def write(self, hold: Hold) -> None:
        self._files[hold.key] = msgspec.json.encode(hold)

    def remove(self, key: HoldKey) -> None:
        self._files.pop(key, None)


class Paths(HostSide):
    """As `HoldPaths`, and as a `Host` on which users keep a volume from leaving."""

    def __init__(self, computer: Computer, site: Site) -> None:
        super().__init__(computer)
        self._site = site

    async def other_mount(
        self, key: VolumeKey, item: str, path: str, *, idle: bool, last: bool, subdirectory: str
    ) -> OtherUse | None:
        target = PATHS.target(key, item)
        used = (await self.count_users([target]))[target] or ("", target) in self._site.binds.values()
        return OtherUse("it is also mounted elsewhere") if used else None

    def shows(self, path: str, origin: tuple[str, str]) -> bool:
        return self._site.binds.get(path) == origin

    def lives(self, owner: Process | None) -> bool:
        return owner in self._site.processes

    async def count_users(self, targets: Collection[str]) -> dict[str, int]:
        used = [user.target for user in self._site.users if user.key.kind == CONTAINER]
        return {target: used.count(target) for target in targets}

    def is_read_only(self, target: str) -> bool:
        """The simulated drivers make no writer's mount read-only."""
        return False

    async def origin(self, target: str, directory: str) -> tuple[str, str]:
        await asyncio.sleep(0.01)
        if not self.table().at(target):
            raise HostRefused("nothing is mounted there")
        return "", target

    async def check_place(self, path: str, *, empty: bool) -> bool:
        await asyncio.sleep(0.01)
        if path in self._site.binds:
            raise HostRefused("something else is mounted there")
        return False

    async def bind(self, target: str, directory: str, path: str, *, read_only: bool) -> None:
        self._site.binds[path] = await self.origin(target, directory)

    async def unbind(self, target: str, path: str, origin: tuple[str, str], **how: bool) -> None:
        await asyncio.sleep(0.01)
        if self.shows(path, origin):
            if any(user.path == path and user.target for user in self._site.users):
                raise HostRefused("it is busy")
            del self._site.binds[path]

    async def give_back(self, path: str, *, made: bool) -> None:
        """Mount points aren't simulated."""

    async def is_path_blocked(self, path: str) -> bool:
        return False

    async def kill_containers(self, hold: Hold) -> bool:
        """The simulated runs have no containers."""
        return False


class Requests:
    """As `Registry`, for the requests of `Claiming`."""

    def __init__(self, world: HoldsWorld, computer: Computer) -> None:
        self.identity = SimpleNamespace(id=computer.name)
        self._world = world
        self._computer = computer

    async def done(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        world, name = self._world, self._computer.name
        if method == "GET":
            return SimpleNamespace(json=[])
        if path == "/v1/allocations":
            (one,) = body["Allocations"]
            status = {"client_status": one["ClientStatus"], "desired_status": one["DesiredStatus"]}
            command = PutAllocations((allocation(one["ID"], node_id=name, job_id=one["JobID"], **status),))
        elif body["Mode"] == "release":
            world.rules.releases(self._computer, body["AllocationID"])
            command = ReleaseClaim("default", path.split("/")[-2], body["AllocationID"], READY_TO_FREE)
        else:
            id, mode = body["AllocationID"], READ if body["Mode"] == "read" else WRITE
            world.sites[name].claimed.add(id)
            modes = body["AccessMode"], body["AttachmentMode"]
            command = ClaimVolume("default", path.split("/")[-2], id, mode, name, "", *modes, True, body["Resume"])
        applied = await world.links[name]._send(command)
        if applied.status >= 300:
            raise RequestRefused(applied.status, for_people(world.state, applied.text))
        return SimpleNamespace(number=lambda header: applied.index)


class HoldRules(Rules):
    _world: HoldsWorld

    def begins(self, computer: Computer, name: str, key: VolumeKey, request: Any, timeout_seconds: float) -> None:
        super().begins(computer, name, key, request, timeout_seconds)
        if name == "NodePublishVolume":
            claimed = self._world.sites[computer.name].claimed | self._world.permanent
            if request["target_path"] not in (PATHS.target(key, id) for id in claimed):
                self._break("nothing of a hold is mounted after a boot", f"{key.external_id} on {computer.name}")
        if name == "NodeUnpublishVolume":
            site, host = self._world.sites[computer.name], self._world.state.attachments.host(computer.name)
            for user in [user for user in site.users if user.target == request["target_path"]]:
                if not host.revoked:
                    self._break("only a fence unmounts under a user", f"{user.key} on {computer.name}")
                self._world.die(site, user)

    def releases(self, computer: Computer, allocation_id: str) -> None:
        site = self._world.sites[computer.name]
        for user in site.users:
            if user.target == PATHS.target(VOLUMES[user.key.volume].disk, allocation_id) and not site.closing:
                self._break("no release under a user", f"{user.key} on {computer.name}")

    def handed_out(self, computer: Computer, volume: str, target: str) -> None:
        if not target.startswith(PATHS.volume(VOLUMES[volume].disk)) or not HostSide(computer).table().at(target):
            self._break("a user gets its volume", f"{volume} isn't at {target} on {computer.name}")

    def quiet(self) -> None:
        """All users have died without a word by then."""
        super().quiet()
        for row in self._world.state.attachments.rows:
            if left := [claim.allocation_id for claim in row.claims if is_hold(claim.allocation_id)]:
                self._break("each claim has a hold or a permanent mount", f"{left} on {row.node_id}")
        for name, site in self._world.sites.items():
            if site.files or site.binds:
                self._break("a hold ends with its user", f"{[*site.files, *site.binds]} on {name}")


def story(seed: int, seconds: float) -> tuple[str, int]:
    """The rule that was broken, or "", and how many users got their volume."""
    # The world keeps killed agents. Their clean-up fails, and would make an event loop if there were none.
    with mock.patch("sys.unraisablehook", _quietly), asyncio.Runner():
        world = HoldsWorld(seed)
        result = world.run(seconds), world.started
        del world
        while gc.collect():  # their clean-up makes more garbage
            pass
    return result


class HoldsWorld(World):
    def __init__(self, seed: int, **options: Any) -> None:
        super().__init__(seed, **options)
        self.rules: HoldRules = HoldRules(self)
        self.scheduler.busy = self.rules.busy
        self.sites = {name: Site() for name in NAMES}
        self.permanent: set[str] = set()
        self.started = 0

    def fate(self) -> Fate:
        """Mostly the drivers work, or few users would ever start."""
        return super().fate() if self.draw.random() < 0.1 else Fate(0.05, "OK", True)

    async def serve(self, computer: Computer) -> None:
        site, boot_id = self.sites[computer.name], f"boot-{computer.boot}"
        requests, paths = Requests(self, computer), Paths(computer, site)
        allocations = OwnAllocations(requests, computer.name, boot_id)
        table = HoldTable()
        agent = self.reconciler(computer, paths, has_ended=allocations.has_ended, held_by=table.held_by)
        claiming = Claiming(requests, allocations, lambda: "")
        unmounts = Unmounts(Path("/nonexistent"), allocations)  # it is for mounts with a path
        site.mounting = Mounting(agent, claiming, unmounts, table.wanted_by, lambda key: False)
        site.holds = Holds(
            agent, site.mounting, claiming, table, Files(site), paths, boot_id, LeftContainers(Path("/nonexistent"))
        )
        await self.run_parts(computer, agent, site.mounting, site.holds)

    def kill_agent(self, computer: Computer) -> None:
        super().kill_agent(computer)
        site = self.sites[computer.name]
        site.holds = site.mounting = None
        for user in [user for user in site.users if not user.target]:
            self.die(site, user)

    def _power_off(self, computer: Computer) -> None:
        super()._power_off(computer)
        self.sites[computer.name] = Site(files=self.sites[computer.name].files)

    def _ask(self, computer: Computer, steps: AsyncGenerator[Update], then: Callable[[str | None], None]) -> None:
        """A request to the agent, whose client may hang up. `then` gets the last text, or None."""

        async def follow() -> None:
            last = None
            try:
                async with asyncio.timeout(self.draw.choice((0.05, 1.0, 500.0, 500.0, 500.0))):
                    async for step in steps:
                        last = step.text
            except (RequestFailed, TimeoutError) as error:
                self.note(computer.name, f"request failed: {error}")
                last = None
            then(last)

        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                raise error

        loop = computer.loop
        loop.call_soon(lambda: loop.create_task(follow()).add_done_callback(ended))

    def _use(self) -> None:
        draw = self.draw
        if not self.faulty:
            return
        self.later(draw.choice((0.01, 0.1, 1.0, 5.0, 5.0, 20.0)), self._use)
        computer = self.computers[draw.choice(NAMES)]
        site, volume = self.sites[computer.name], draw.choice(list(VOLUMES))
        if site.holds is None or site.mounting is None or site.closing:
            return
        wanted = WantedMount(
            namespace="default", volume=volume, path="", read_only=draw.random() < 0.2, job="mount", wait=60
        )
        match draw.choices((CONTAINER, FSTAB, RUN, "mount", "unmount", "shutdown"), (20, 10, 10, 1, 5, 1))[0]:
            case "mount":
                self.permanent.add(site.holds.claiming.allocations.id(wanted))
                self._ask(computer, site.mounting.mount(wanted), lambda last: None)
            case "unmount":
                self._ask(computer, site.mounting.unmount(volume, "default", force=False, wait=60), lambda last: None)
            case "shutdown":
                self._shut_down(computer, site)
            case kind:
                self._start(computer, site, kind, wanted)

    def _start(self, computer: Computer, site: Site, kind: str, wanted: WantedMount) -> None:
        self._count += 1
        path = "" if kind == CONTAINER else self.draw.choice(("/srv/a", "/srv/b", "/srv/c"))
        id = {CONTAINER: self.draw.choice(("same", str(self._count))), FSTAB: path, RUN: str(self._count)}[kind]
        user = User(HoldKey(kind, id, "default", wanted.volume), Process(self._count, 0), path)
        if any(path and other.path == path for other in site.users):
            return
        site.users.append(user)
        site.processes.add(user.process)
        holds = site.holds

        def taken(last: str | None) -> None:
            if last is None or user not in site.users:
                self.die(site, user)
                return
            user.target = holds.get(user.key).target
            self.rules.handed_out(computer, wanted.volume, user.target)
            self.note(computer.name, f"{user.key} starts")
            self.started += 1
            if kind == FSTAB:
                site.binds[path] = "", user.target
                site.processes.discard(user.process)
            self.later(self.draw.choice((0.1, 2.0, 10.0, 100.0)), lambda: self._stop(computer, site, user))

        wanted = replace(wanted, path=path, read_only=wanted.read_only and kind != CONTAINER)
        self._ask(
            computer, holds.taking.take(user.key, wanted, owner=None if kind == CONTAINER else user.process), taken
        )

    def _stop(self, computer: Computer, site: Site, user: User) -> None:
        if user not in site.users:
            return
        self.note(computer.name, f"{user.key} stops")
        self.die(site, user)
        if site.holds is not None and self.draw.random() < 0.8:
            steps = site.holds.ending.end_and_wait(user.key, at_once=user.key.kind == RUN, wait=60)
            self._ask(computer, steps, lambda last: None)

    def die(self, site: Site, user: User) -> None:
        if user in site.users:
            site.users.remove(user)
            site.processes.discard(user.process)
            if user.key.kind == FSTAB and user.target:
                site.binds.pop(user.path, None)

    def _shut_down(self, computer: Computer, site: Site) -> None:
        def off(last: str | None) -> None:
            self.later(0.1, lambda: self._power_off(computer) if self.faulty else None)
            self.later(30.0, lambda: self._power_on(computer))

        site.closing = True
        self._ask(computer, site.holds.releases.release_all(25), off)

    def _heal(self) -> None:
        super()._heal()
        for site in self.sites.values():
            for user in list(site.users):
                self.die(site, user)
