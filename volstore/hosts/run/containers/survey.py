"""Follows what the engine says about the service's containers during a turn, and keeps the news about them up to date.

/proc shows which containers run (running.py). Only the engine knows their images, whether one was replaced on
purpose or has crashed, and how long each may take to stop. This file gathers those facts. members.py says which
containers are the service's, troubles.py says what is wrong with them, and placement.py says where their data lies.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from volstore.hosts.run.checks import patience
from volstore.hosts.run.containers import clients, compose, images, placement, troubles
from volstore.hosts.run.containers.elsewhere import SHORTEST_PAUSE, Elsewhere
from volstore.hosts.run.containers.engines import ASK_SECONDS, Engines
from volstore.hosts.run.containers.expectations import Expectations
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.members import FRESH_SECONDS, Members
from volstore.hosts.run.containers.plans import mounts_of
from volstore.hosts.run.containers.running import ServiceContainers, ticks
from volstore.hosts.run.containers.troubles import UP_SECONDS, Life
from volstore.hosts.run.service import News, Service
from volstore.linux.engines import containers
from volstore.linux.engines.compose import PROJECT_LABEL, Project
from volstore.linux.engines.containers import DOCKER, Container
from volstore.linux.process.workload import ExitError

LOOK_SECONDS = 5.0
_ROUNDS = 3
_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"


@dataclass
class _Record:
    """What this turn has learned about one container."""

    facts: Facts
    is_own: bool = False
    renewed_at: float = -math.inf
    """When somebody made or restarted the container. What a restart policy does doesn't count."""
    crashes: list[float] = field(default_factory=list)
    shown: dict[str, str] | None = None
    """The container's entry in placement's `View.shown`, once the kernel has shown the container."""
    filled: set[str] = field(default_factory=set)
    """The names of its unnamed volumes that have files."""


class Survey:
    """The survey of one turn, whose command runs in `cgroup`. `changed` is called when the project has changed, or
    `find_named` has found a container."""

    def __init__(
        self,
        service: Service,
        news: News,
        engines: Engines,
        running: ServiceContainers,
        members: Members,
        directories: Mapping[str, str],
        *,
        find_named: Callable[[], Awaitable[None]],
        changed: Callable[[], Awaitable[None]],
        cgroup: Path | None,
    ) -> None:
        self._service, self._news, self._engines = service, news, engines
        self._running, self._members, self._cgroup = running, members, cgroup
        self._volumes = {directory: volume for volume, directory in directories.items()}
        self._find_named, self._changed = find_named, changed
        self._expectations = Expectations(service, news, members)
        self.elsewhere = Elsewhere(service, news, engines, members, lambda: [record.facts for record in self._own])
        self._late_at = math.inf
        """Since when the containers have had the time to show where they keep their data."""
        self._clock = asyncio.get_running_loop().time
        self._began, self._began_at, self._first_tick = time.time(), self._clock(), ticks()
        self._lock = asyncio.Lock()
        self._is_known = True
        """Whether the engine has answered at the last look."""
        self._records: dict[Container, _Record] = {}
        """The own containers that exist now, and the other containers of the project."""
        self._parts: dict[str, _Record] = {}
        """The latest own container of each declared part. A container that is gone, as after a prune, stays here until
        another container replaces it."""
        self._has_files = False
        self._troubled_at = math.inf

    @property
    def _known(self) -> list[Facts]:
        return [record.facts for record in self._records.values()]

    @property
    def _own(self) -> list[_Record]:
        return [record for record in self._records.values() if record.is_own]

    @property
    def grace_seconds(self) -> float:
        """How long the containers may take to stop, one after the other."""
        return sum(each.grace_seconds for each in self._known)

    @property
    def without_grace(self) -> set[Container]:
        """The command's containers that have no time to stop of their own, and so get the service's."""
        return {each.container for each in self._known if not (each.has_own_grace or self._news.project)}

    @property
    def renewed_at(self) -> float:
        """When somebody last replaced or restarted a container that hasn't ended since."""
        lasting = (record for record in self._own if record.facts.status not in ("exited", "dead"))
        return max((record.renewed_at for record in lasting), default=-math.inf)

    async def stop_crashing(self) -> None:
        """Stop the containers that their restart policy keeps bringing back. Between two tries they have no process, so
        only the engine can find them. Docker may refuse to change the policy of such a container until it is
        stopped, so the policies are changed once more."""
        for container in [each.container for each in self._known if each.restarts or each.exit_code]:
            with contextlib.suppress(OSError):  # A waiting run stops the container if it comes back.
                await self._engines.ask(container.engine, "stop", container.id)
        await self._tame_policies()

    def is_being_changed(self) -> bool:
        """Return whether the owner's `docker compose` is at work on the project."""
        project, since = self._news.project, max(self._first_tick, ticks(patience(self._service.health)))
        labelled = (record.facts.labels.get(_DIRECTORY_LABEL) for record in self._parts.values())
        directory = next(filter(None, labelled), "")
        return project is not None and compose.is_at_work(project.name, directory or str(Path.cwd()), since)

    async def watch(self) -> None:
        """Look at the containers regularly, and more often at first, until the task is cancelled."""
        pause, told = 1.0, (self._news.project, 0)
        while True:
            await asyncio.sleep(pause)
            pause = min(pause * 1.25, LOOK_SECONDS)
            await self.look()
            if not self._records and self._expectations.volumes:
                self._expectations.watch_script(clients.running_in(self._cgroup), has_guests=bool(self._running.all()))
            if (present := (self._news.project, len(self._members.named))) != told:
                told = present
                await self._changed()

    async def until_mounted(self) -> None:
        """Wait until the containers have the last holder's volumes, but not for a command that is merely slow."""
        until = self._clock() + FRESH_SECONDS
        while self._expectations.volumes and self._is_known and (self._news.unfit or self._clock() < until):
            await asyncio.sleep(UP_SECONDS / 4)
            await self.look()

    async def until_up(self) -> None:
        """Wait until the project's containers have started, and none of them crashes."""
        while self._service.compose is not None and self._news.project is not None:
            await self.look()
            lives = list(map(self._life_of, self._own))
            if not self._is_known or (lives and all(troubles.is_up(life, time.time()) for life in lives)):
                return
            await asyncio.sleep(min(LOOK_SECONDS, max(UP_SECONDS / 2, (self._clock() - self._began_at) / 10)))

    def note_restart(self) -> None:
        """Judge the containers again, because the command restarts after a maintenance."""
        self._news.verdict, self._news.is_settled = None, False
        if self._news.project is None:  # The owner may have put other images into the script.
            self._parts = {}

    async def look(self, seconds: float = ASK_SECONDS) -> None:
        """Ask the engine now. If it doesn't answer in time, its last answer stays."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds), self._lock:
                for _ in range(_ROUNDS):  # A question may fail while the engine replaces a container.
                    with contextlib.suppress(OSError):
                        await self._find_named()
                        if self._members.named or self._news.project or self._running.were_seen or self._engines.own:
                            await self._gather()
                            self._tell()
                            await self._tame_policies()
                        return
        self._is_known = False

    # Gathering the facts.

    async def _gather(self) -> None:
        """Bring the records up to date. Raises OSError."""
        news, asked_at = self._news, ticks()
        every = await self._find()
        await self._follow_compose_file(every)
        own = self._members.own_among(every)
        found = list(filter(self._is_of_turn, every)) if news.project else own
        self._records = {each.container: await self._record_of(each, is_own=each in own) for each in found}
        self._members.of_project = set(self._records) if news.project else set()
        self._running.listed_at, self._is_known = asked_at, True
        self._note_mounts()
        # A container of an earlier turn may merely be waiting for another container.
        waiting = [_Record(each) for each in own if news.record.holders_images.get(each.image) == each.image_id]
        earlier = self._parts if self._members.are_declared or not own else {}
        latest = {self._part_of(record.facts): record for record in (*waiting, *earlier.values(), *self._own)}
        self._parts = {part: each for part, each in latest.items() if not news.parts or part in news.parts}
        await self._look_for_files()

    def _part_of(self, each: Facts) -> str:
        """A script's containers may get a new name at each start."""
        is_named = self._news.project is not None or self._members.is_labelled
        return each.part if is_named else images.repository(each.image)

    async def _find(self) -> list[Facts]:
        """Return the containers of the project, even if they are stopped, or else those that use a volume."""
        if self._news.project is None:
            found = await self._engines.inspect([each.container for each in self._running.all()])
            if new := [each for each in found if each.started >= self._began and not self._members.are_complete]:
                await self._adopt_project(new)
            if self._news.project is None:
                return found
        return await self._engines.members(self._news.project, "--all")

    async def _adopt_project(self, found: list[Facts]) -> None:
        """Take the project from the label of the first containers, as is needed if a script runs Compose. A project
        that was running before the turn is somebody else's, even if one of its containers looks into the volume."""
        project = Project(found[0].labels.get(PROJECT_LABEL, ""), compose.parts_in(self._service.command))
        if not self._members.is_labelled and all(project.has(each.labels) and not each.is_one_off for each in found):
            members = await self._engines.members(project)
            if self._service.compose or all(each.started >= self._began for each in members):
                self._news.note_project(project)

    async def _follow_compose_file(self, every: Sequence[Facts]) -> None:
        """Read the Compose file again when a part has gone or an unknown part has come. Only the file tells the owner's
        change of the project from a prune, or from a container of another profile."""
        news, before, present = self._news, {each.part for each in self._known}, {each.part for each in every}
        come = {each.part for each in every if self._is_of_turn(each)} - before - set(news.parts)
        if news.parts and (come or before - present):
            with contextlib.suppress(OSError):  # The parts stay as they were while the owner is editing the file.
                news.parts = (await self._engines.read_project()).parts
        elif news.project is not None and self._members.are_complete:  # A script may start its parts in stages.
            for each in (one for one in every if one.part in come):
                with contextlib.suppress(OSError):  # The file may need the script's variables.
                    self._members.own |= {each.container} if await self._engines.is_declared(each) else set()

    def _is_of_turn(self, each: Facts) -> bool:
        return each.is_alive or each.container in self._records or max(each.created, each.started) >= self._began

    async def _record_of(self, each: Facts, *, is_own: bool) -> _Record:
        """Return a container's record with these new facts. A worker that exits with 0 to be restarted has no crashes.
        Raises OSError."""
        now, old = self._clock(), self._records.get(each.container)
        record = replace(old, facts=each, is_own=is_own) if old else _Record(each, is_own)
        restarts = each.restarts - (old.facts.restarts if old else 0)
        if old is None or (old.facts.started != each.started and restarts <= 0):
            date = each.created if each.restarts else max(each.created, each.started)
            record.renewed_at = now - max(0, time.time() - date)
        is_orderly = restarts < 0 or (each.status == "restarting" and not each.exit_code)
        if restarts > 0 and not is_orderly:
            with contextlib.suppress(ExitError):  # An engine that has no events leaves the restart a crash.
                since = old.facts.started if old else each.created
                is_orderly = await self._engines.has_ended_well(each.container, since)
        record.crashes = [] if is_orderly else troubles.crashes_after(record.crashes, restarts, now)
        return record

    def _note_mounts(self) -> None:
        """Ask the kernel what each new container has of the volumes."""
        new = {id: each for id, each in self._records.items() if each.facts.status == "running" and each.shown is None}
        for running in containers.every() if new else ():
            if (record := new.get(running.container)) is not None:
                shown = self._running.directories_in(running).items()
                record.shown = {at: str(self._volumes[place] / part) for at, (place, part) in shown}

    async def _look_for_files(self) -> None:
        """Look into the containers' unnamed volumes, and into the service's volumes, until they have files. A volume of
        the service that can't be searched isn't known to be empty."""
        for record in (each for each in self._own if each.shown is not None):
            for mount in placement.for_data(record.facts):
                if mount["Name"] not in record.filled and await self._engines.has_files(mount["Source"]):
                    record.filled.add(mount["Name"])
        if self._own and self._news.is_service and not self._has_files:
            self._has_files = await self._engines.has_files(*self._volumes) is not False

    # Telling what they mean.

    def _tell(self) -> None:
        news, now, own, is_changing = self._news, self._clock(), self._own, self.is_being_changed()
        if own:
            parts = [record.facts for record in (*self._parts.values(), *own)]
            news.used = {each.image: each.image_id for each in parts}
            if now - self._began_at < FRESH_SECONDS and news.used.items() <= news.record.holders_images.items():
                news.used = news.record.holders_images  # The other containers may not have been made yet.
            news.mounts = {at: what for each in parts for at, what in self._data_of(each).items()}
            news.containers = [(record.facts, record.shown) for record in own if record.shown is not None]
        trouble = next(filter(None, (troubles.trouble_of(self._life_of(record)) for record in own)), "")
        self._troubled_at = min(self._troubled_at, now) if trouble else math.inf
        news.crashing = "" if is_changing and now - self._troubled_at < patience(self._service.health) else trouble
        self._tell_of_project()
        self.elsewhere.tell()
        if not is_changing:
            self._tell_of_data()
        news.wake()

    def _life_of(self, record: _Record) -> Life:
        return Life(record.facts, [self._clock() - at for at in record.crashes], bool(self._data_of(record.facts)))

    def _data_of(self, each: Facts) -> dict[str, str]:
        """Return what a project's container can write of the volumes. Compose binds its secrets too, but read-only."""
        binds = {one["Destination"]: one["Source"] for one in each.mounts if one.get("RW") and not one.get("Name")}
        return mounts_of(each.part, binds, self._service.paths) if self._news.project else {}

    def _tell_of_project(self) -> None:
        """Note which further volumes the project has, and where the node agent finds Docker's records of it."""
        news, found = self._news, self._known
        if news.project is not None and found:
            mounts = [mount for each in found for mount in each.mounts if mount.get("Driver") == "volstore"]
            volumes = {mount["Name"].removesuffix(".read-only") for mount in mounts} - self._service.paths.keys()
            news.project = news.project._replace(volumes=tuple(sorted(volumes)))
            if found[0].container.engine == DOCKER and (file := Path(found[0].hostname_file)).match("containers/*/*"):
                news.project = news.project._replace(records=str(file.parents[1]))

    def _tell_of_data(self) -> None:
        """Judge where the data lies. A project's part still counts when its container is waiting or gone."""
        news, own, date = self._news, self._own, time.time()
        parts = self._parts.values() if news.project else ()
        records = {each.facts.container: each for each in (*own, *parts) if own}.values()
        is_final = self._expectations.judge(
            [each.facts for each in records],
            {each.facts.container: each.shown for each in records if each.shown is not None},
            {name for each in records for name in each.filled},
        )
        ages = [abs(date - max(self._began, each.facts.created)) for each in own if each.facts.is_alive]
        is_late = max(ages, default=0) >= placement.FILLING_SECONDS
        news.is_empty = news.is_service and not self._has_files and is_late
        self._late_at = min(self._late_at, self._clock()) if is_late else math.inf
        is_open = any(each.facts.status == "created" for each in own)
        is_open |= news.is_service and self.elsewhere.looked_at < self._late_at - 2 * SHORTEST_PAUSE
        news.is_settled = is_final and is_late and not is_open

    async def _tame_policies(self) -> None:
        """Change `restart: always` to `unless-stopped`. The only difference is that Docker, when it starts, brings back
        a container of the first kind even if it was stopped, and by then this host may be a standby, or run a later
        container of the service."""
        for each in self._known:
            is_plain = self._news.project or each.writes_path(self._service.paths)
            # The barrier wouldn't recognize a stopped container that reaches the volume through a link or the like.
            is_hidden = not is_plain and each.policy not in ("", "no") and self._running.can_write(each.container)
            if is_hidden or (is_plain and each.policy == "always" and each.container.engine == DOCKER):
                policy = "no" if is_hidden else "unless-stopped"
                with contextlib.suppress(OSError):  # A container that is just restarting gets it at the next look.
                    await self._engines.ask(each.container.engine, "update", f"--restart={policy}", each.container.id)
