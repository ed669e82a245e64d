"""Follows what the engine says about the service's containers during a turn.

/proc shows which containers run (containers.py). Only the engine knows their images, whether one was replaced on
purpose or has crashed, and how long each may take to stop.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from volstore.linux.engines import containers
from volstore.linux.engines.compose import PROJECT_LABEL, SERVICE_LABEL, Project
from volstore.linux.engines.containers import DOCKER, Container
from volstore.run import clients, compose, images, placement
from volstore.run.containers import FRESH_SECONDS, ServiceContainers, ticks
from volstore.run.engines import ASK_SECONDS, Engines, Facts
from volstore.run.plans import mounts_of
from volstore.run.service import News, Service

LOOK_SECONDS = 5.0
CRASHES, CRASH_SECONDS, STEADY_SECONDS = 3, 600.0, 60.0
"""A container keeps crashing after CRASHES restarts within CRASH_SECONDS, until it has run for STEADY_SECONDS."""
UP_SECONDS = 1.0
"""A container counts as started once it has run for so many seconds."""
WORK_SECONDS = 300.0
"""A Compose command of the owner is waited for at most so many seconds, or for --health-start-period."""
CLIENT_SECONDS = 30.0
"""A script's `docker run` of an image that is here has started its container after so many seconds."""
_ROUNDS = 3
_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"


def _described(each: Facts, mount: Mapping[str, Any]) -> str:
    if mount in each.unnamed_volumes:
        return f"the unnamed volume at {mount['Destination']}"
    return f"the volume {mount['Name']}" if mount.get("Name") else f"the folder {mount['Source']}"


class Survey:
    """Keeps the news about the containers of one turn up to date. `changed` is called when the project has changed,
    or `find_named` has found a container. The command runs in `cgroup`, and its containers must mount the volumes in
    `expected`, as the last holder's did."""

    def __init__(
        self,
        service: Service,
        news: News,
        engines: Engines,
        running: ServiceContainers,
        directories: Mapping[str, str],
        find_named: Callable[[], Awaitable[None]],
        changed: Callable[[], Awaitable[None]],
        cgroup: Path | None,
        expected: Collection[str],
    ) -> None:
        self._service, self._news, self._engines, self._running = service, news, engines, running
        self._find_named, self._changed = find_named, changed
        self._clock = asyncio.get_running_loop().time
        self._began, self._began_at, self._first_tick = time.time(), self._clock(), ticks()
        self._lock = asyncio.Lock()
        self._known: dict[Container, Facts] = {}
        self._is_known = True
        """Whether the engine has answered at the last look."""
        self._first: set[str] = set()
        """The names of the containers that came with the command, if they form no project. Later ones are guests."""
        self._first_since = self._began
        self._first_until = math.inf if engines.own else self._clock() + FRESH_SECONDS
        self._using: dict[str, Facts] = {}
        """The containers whose images are reported, by name. One that Compose is just replacing stays among them."""
        self._crashes: dict[Container, list[float]] = {}
        self._left_behind: dict[Container, list[str]] = {}
        self._volumes = {directory: volume for volume, directory in directories.items()}
        self._points: dict[Container, dict[str, str]] = {}
        self._is_single = bool(images.named_in(service.command))
        """Whether the command is a `docker run` or `podman run`."""
        self._cgroup, self._expected = cgroup, sorted(expected)
        self._clients: dict[tuple[str, ...], float] = {}
        self._found_at = -math.inf
        self._sources: dict[str, str] = {}
        """For the paths in the containers, the volume or the folder in it, as in an inventory's `mounts`."""
        self._places = {at[1:]: source for at, source in news.places.items() if at[:1] == ":"}
        """The same for the last holder, unless it ran a project."""
        self._images = set(news.holders_images.values())
        self._filled: set[str] = set()
        self._directory = ""
        self.renewed_at = -math.inf
        """When somebody last replaced or restarted a container. What a restart policy does doesn't count."""

    @property
    def grace_seconds(self) -> float:
        """How long the containers may take to stop, one after the other."""
        return sum(each.grace_seconds for each in self._known.values())

    @property
    def without_grace(self) -> set[Container]:
        """The command's containers that have no time to stop of their own, and so get the service's."""
        return {id for id, each in self._known.items() if not (each.has_own_grace or self._news.project)}

    async def stop_crashing(self) -> None:
        """Stop the containers that their restart policy keeps bringing back. Between two tries they have no process, so
        only the engine can find them. Docker may refuse to change the policy of such a container until it is
        stopped, so the policies are changed once more."""
        for container in [each.container for each in self._known.values() if each.restarts or each.exit_code]:
            with contextlib.suppress(OSError):  # A waiting run stops the container if it comes back.
                await self._engines.ask(container.engine, "stop", container.id)
        await self._tame_policies()

    def is_being_changed(self) -> bool:
        """Return whether the owner's `docker compose` is at work on the project."""
        project, health = self._news.project, self._service.health
        since = max(self._first_tick, ticks(max(WORK_SECONDS, health.start_period if health else 0)))
        return project is not None and compose.is_at_work(project.name, self._directory or str(Path.cwd()), since)

    async def watch(self) -> None:
        """Look at the containers regularly, and more often at first, until the task is cancelled."""
        pause, told = 1.0, (self._news.project, 0)
        while True:
            await asyncio.sleep(pause)
            pause = min(pause * 1.25, LOOK_SECONDS)
            await self.look()
            self._watch_script()
            if (present := (self._news.project, len(self._running.named))) != told:
                told = present
                await self._changed()

    async def until_mounted(self) -> None:
        """Wait until the containers have the last holder's volumes, but not for a command that is merely slow."""
        until = self._clock() + FRESH_SECONDS
        while self._expected and self._is_known and (self._news.unfit or self._clock() < until):
            await asyncio.sleep(UP_SECONDS / 4)
            await self.look()

    async def until_up(self) -> None:
        """Wait until the project's containers have started, and none of them crashes."""
        while self._service.compose is not None and self._news.project is not None:
            await self.look()
            if not self._is_known or (self._known and all(map(self._is_up, self._known.values()))):
                return
            await asyncio.sleep(min(LOOK_SECONDS, max(UP_SECONDS / 2, (self._clock() - self._began_at) / 10)))

    def _is_up(self, each: Facts) -> bool:
        if each.status in ("running", "paused"):
            return abs(time.time() - each.started) >= UP_SECONDS * (10 if self._crashes.get(each.container) else 1)
        return each.status != "created" and not each.exit_code

    async def look(self, seconds: float = ASK_SECONDS) -> None:
        """Ask the engine now. If it doesn't answer in time, its last answer stays."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds), self._lock:
                for _ in range(_ROUNDS):  # The question fails if a container is removed at that moment.
                    with contextlib.suppress(OSError):
                        await self._find_named()
                        if self._running.named or self._news.project or self._running.were_seen or self._engines.own:
                            asked_at = ticks()
                            await self._look_for_files()
                            self._note(await self._find())
                            self._running.labelled_at = asked_at
                            await self._tame_policies()
                        return
        self._is_known = False

    async def _find(self) -> list[Facts]:
        """Return the service's containers. Those of a project may have been stopped before this turn."""
        if self._news.project is None:
            found = await self._engines.inspect([each.container for each in self._running.all()])
            new = list(filter(self._may_be_first, found))
            if new and self._clock() < self._first_until:
                self._first_until = min(self._first_until, self._clock() + FRESH_SECONDS)
                self._first |= {each.name for each in new}
                await self._adopt_project(new)
            if self._news.project is None:
                return [each for each in found if each.name in self._first]
        return await self._engines.members(self._news.project, "--all")

    async def _look_for_files(self) -> None:
        """Note which of the unnamed volumes that are in doubt have files."""
        for each in self._known.values():
            for mount in placement.in_doubt(each, self._points.get(each.container, ())):
                with contextlib.suppress(OSError):  # Only root may read the engine's volumes.
                    search = ["find", mount["Source"], "!", "-type", "d", "-print", "-quit"]
                    if mount["Name"] not in self._filled and await self._engines.run(search):
                        self._filled.add(mount["Name"])

    def note_restart(self) -> None:
        """Take the next containers for the command's, which starts again after a maintenance."""
        self._first, self._first_since = set(), time.time()
        self._first_until = math.inf if self._engines.own else self._clock() + FRESH_SECONDS
        self._news.verdict = None

    def _may_be_first(self, each: Facts) -> bool:
        """A `docker run` starts only one container, so any further container is a guest."""
        return each.started >= self._first_since and not (self._first and self._is_single)

    def _is_of_turn(self, each: Facts) -> bool:
        is_alive = each.status in ("running", "paused", "restarting")
        return is_alive or each.container in self._known or max(each.created, each.started) >= self._began

    async def _adopt_project(self, found: list[Facts]) -> None:
        """Take the project from the label of the first containers, as is needed if a script runs Compose. A project
        that was running before the turn is somebody else's, even if one of its containers looks into the volume."""
        project = Project(found[0].labels.get(PROJECT_LABEL, ""), compose.parts_in(self._service.command))
        if all(project.has(each.labels) and not each.is_one_off for each in found):
            members = await self._engines.members(project)
            if self._service.compose or all(each.started >= self._began for each in members):
                self._news.note_project(project)

    def _note(self, every: list[Facts]) -> None:
        news, now, found = self._news, self._clock(), list(filter(self._is_of_turn, every))
        self._crashes = {each.container: self._crashes_of(each) for each in found}
        for each in found:
            old = self._known.get(each.container)
            if old is None or (old.started != each.started and each.restarts <= old.restarts):
                date = each.created if each.restarts else max(each.created, each.started)
                self.renewed_at = max(self.renewed_at, now - max(0, time.time() - date))
            self._directory = each.labels.get(_DIRECTORY_LABEL, self._directory)
        self._known, self._is_known = {each.container: each for each in found}, True
        is_changing = self.is_being_changed()
        if found:
            # An image that is left out looks replaced, although its container may merely be waiting for another one.
            using = [each for each in every if each in found or news.holders_images.get(each.image) == each.image_id]
            self._using = (self._using if is_changing else {}) | {each.name: each for each in using}
            news.used = {each.image: each.image_id for each in (*self._using.values(), *found)}
            if now - self._began_at < FRESH_SECONDS and news.used.items() <= news.holders_images.items():
                news.used = news.holders_images  # The other containers may not have been made yet.
            news.mounts = {at: what for each in self._using.values() for at, what in self._data_of(each).items()}
        news.crashing = "" if is_changing else next(filter(None, map(self._trouble_of, found)), "")
        self._note_mounts(found)
        if not is_changing:
            self._judge(every)
        self._running.labelled = set(self._known) if news.project else set()
        news.wake()

    def _data_of(self, each: Facts) -> dict[str, str]:
        """Return what a project's container can write of the volumes. Compose binds its secrets too, but read-only."""
        binds = {one["Destination"]: one["Source"] for one in each.mounts if one.get("RW") and not one.get("Name")}
        return mounts_of(each.labels.get(SERVICE_LABEL, ""), binds, self._service.paths) if self._news.project else {}

    def _crashes_of(self, each: Facts) -> list[float]:
        """Return the times of a container's recent crashes. A worker that exits with 0 to be restarted has none."""
        old, now = self._known.get(each.container), self._clock()
        new = each.restarts - (old.restarts if old else 0)
        if new < 0 or (each.status == "restarting" and not each.exit_code):
            return []
        times = [*self._crashes.get(each.container, ()), *[now] * min(new, CRASHES)]
        return [at for at in times[-CRASHES:] if now - at < CRASH_SECONDS]

    def _trouble_of(self, each: Facts) -> str:
        crashes = self._crashes[each.container]
        if each.status in ("exited", "dead"):
            if not each.exit_code and each.policy in ("always", "unless-stopped") and self._data_of(each):
                return f"its container {each.name} was stopped"
            return f"its container {each.name} has exited with {each.exit_code}" if each.exit_code else ""
        if len(crashes) >= CRASHES and (each.status == "restarting" or self._clock() - crashes[-1] < STEADY_SECONDS):
            return f"its container {each.name} keeps crashing"
        return f"its container {each.name} is unhealthy" if each.is_unhealthy and each.status == "running" else ""

    def _note_mounts(self, found: list[Facts]) -> None:
        news = self._news
        new = {each.container for each in found if each.status == "running"} - self._left_behind.keys()
        for running in containers.every() if new else ():
            if running.container in new:
                shown = self._running.directories_in(running)
                self._points[running.container] = {at: self._volumes[place] for at, (place, _) in shown.items()}
                self._sources |= {at: str(self._volumes[place] / part) for at, (place, part) in shown.items()}
                points = containers.points_on_host(running, self._running.places)
                mounts = self._known[running.container].mounts
                self._left_behind[running.container] = [
                    _described(self._known[running.container], mount)
                    for mount in mounts
                    if mount.get("RW") and str(Path(mount["Destination"])) in points and self._stays(mount)
                ]
        if found:
            self._left_behind = {key: some for key, some in self._left_behind.items() if key in self._known}
        news.left_behind = sorted({each for some in self._left_behind.values() for each in some})
        if news.project is not None and found:
            mounts = [mount for each in found for mount in each.mounts if mount.get("Driver") == "volstore"]
            volumes = {mount["Name"].removesuffix(".read-only") for mount in mounts} - self._service.paths.keys()
            news.project = news.project._replace(volumes=tuple(sorted(volumes)))
            if found[0].container.engine == DOCKER and (file := Path(found[0].hostname_file)).match("containers/*/*"):
                news.project = news.project._replace(records=str(file.parents[1]))

    def _judge(self, found: list[Facts]) -> None:
        """A script may use a volume itself, and so may a hook or Compose, so no container needs to mount that. But a
        script's first containers must have what the last holder's had."""
        service, news, now = self._service, self._news, self._clock()
        others = " ".join([service.on_start, service.on_stop, *(service.compose.prefix if service.compose else ())])
        is_plain = (service.compose or self._is_single) and "VOLSTORE_PATH" not in others
        is_late = now > self._first_until
        paths = {id: path for id, path in service.paths.items() if is_plain and not (path and path in others)}
        paths |= {id: service.paths[id] for id in self._expected if is_late}
        self._points = {id: shown for id, shown in self._points.items() if id in self._known or not found}
        verdict = placement.judge(paths, found, self._points)
        if verdict == placement.Verdict() and self._is_single and self._expected and not service.may_differ:
            verdict = placement.compare(found[0], self._expected, self._sources, self._places, self._images)
        if verdict == placement.Verdict():
            use = placement.judge_declared(found, self._points, self._filled, time.time())
            verdict = use or (verdict if self._expected else None)  # A move doesn't wait for that.
        news.verdict = verdict or news.verdict
        if news.verdict is None:
            news.used = {} if self._expected else news.used
            return
        places = {f":{at}": id for shown in self._points.values() for at, id in shown.items()}
        # What a project reports of its mounts doesn't say whether a local volume hid a part of them.
        lacking = {id for id in news.verdict.lacking if news.project is None or id not in places.values()}
        self._found_at = now if found else self._found_at
        if news.project is None and news.is_service:
            # A script that goes on without containers has needed them only for a while, as for a migration.
            is_lasting = self._is_single or now - self._found_at < 2 * LOOK_SECONDS
            news.mounts = {at: self._sources[at[1:]] for at in places if is_lasting and not news.verdict.misplaced}
        self._expected = [id for id in self._expected if id in lacking or not (is_plain or id in places.values())]
        if self._expected and (news.unfit or not is_late):
            news.used = {}  # The servers must go on comparing with the last holder that had the volumes.
            if lost := lacking.intersection(self._expected):
                self._give_up(min(lost))

    def _watch_script(self) -> None:
        """Nothing marks the container of a script that mounts no volume, so its client must stand for it. Without such
        a client the script may merely be slow, which is only reported."""
        news, now = self._news, self._clock()
        if not self._expected or self._is_single or self._known:
            return
        if self._running.all():  # These containers have come too late to count as the command's.
            self._clients = {}
            self._expected, news.verdict = ([], None) if now > self._first_until else (self._expected, None)
            return
        here = {images.short_name(name) for name in news.holders_images if news.images.get(name)}
        serving = (one for one in clients.running_in(self._cgroup) if images.short_name(*images.named_in(one)) in here)
        self._clients = {words: self._clients.get(words, now) for words in serving}
        if now - min(self._clients.values(), default=now) >= CLIENT_SECONDS:
            self._give_up(self._expected[0])
        elif now - self._began_at >= FRESH_SECONDS:
            text = f"no container mounts volume {self._expected[0]}, although the last holder's containers did"
            news.verdict = placement.Verdict(f"{text}. Save the data of the script's container, and mend the script")
            news.wake()

    def _give_up(self, volume: str) -> None:
        self._news.unfit = (
            f"its containers lack volume {volume} where the last holder's had it: mend the command or script there, "
            "and repeat volstore service install. If another path or folder is meant, add --may-differ"
        )
        self._news.wake()

    def _stays(self, mount: Mapping[str, Any]) -> bool:
        """Return whether a mount from this host's disks is for data. A single file is a setting or a socket, and a
        parent of the service's paths is there for their sake."""
        if mount.get("Name"):
            return mount.get("Driver") == "local"
        is_parent = any(Path(place.directory).is_relative_to(mount["Source"]) for place in self._running.places)
        return not is_parent and os.path.isdir(mount["Source"])  # noqa: PTH112  # Path.is_dir may raise.

    async def _tame_policies(self) -> None:
        """Change `restart: always` to `unless-stopped`. The only difference is that Docker, when it starts, brings back
        a container of the first kind even if it was stopped, and by then this host may be a standby, or run a later
        container of the service."""
        for each in self._known.values():
            is_plain = self._news.project or each.writes_path(self._service.paths)
            # The barrier wouldn't recognize a stopped container that reaches the volume through a link or the like.
            is_hidden = not is_plain and each.policy not in ("", "no") and self._running.can_write(each.container)
            if is_hidden or (is_plain and each.policy == "always" and each.container.engine == DOCKER):
                policy = "no" if is_hidden else "unless-stopped"
                with contextlib.suppress(OSError):  # A container that is just restarting gets it at the next look.
                    await self._engines.ask(each.container.engine, "update", f"--restart={policy}", each.container.id)
