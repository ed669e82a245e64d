"""The containers that an engine runs for a service: those of its Compose project, and those that use its paths.

They belong to the service although they aren't in its cgroup, so the turn stops, kills and freezes them together with
the command. They may also outlast the command, as with `docker compose up -d`. The service then runs until its own
containers have ended (members.py). A guest keeps nothing alive.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from volstore.hosts.run.containers.inspection import GRACE_SECONDS
from volstore.hosts.run.containers.members import FRESH_SECONDS, Members
from volstore.hosts.run.service import News, Service
from volstore.linux.engines import compose, containers
from volstore.linux.engines.containers import Container, Place, Running
from volstore.linux.mounts import mountinfo
from volstore.linux.process import proc_stat, processes
from volstore.linux.process.workload import Child
from volstore.terminal.output import complain

RESTART_SECONDS = 3.0
"""The containers have ended once none has run for so many seconds. A restart policy brings one back sooner."""
DAEMON_SECONDS = 2.0
"""If the command fails because Docker's daemon is stopping, the daemon is gone within so many seconds."""
_LOOK_SECONDS = 0.25
_LONGEST_PAUSE = 30.0


def ticks(seconds_ago: float = 0) -> int:
    """Return the time in the unit in which /proc gives the start of a process."""
    return int((time.clock_gettime(time.CLOCK_BOOTTIME) - seconds_ago) * os.sysconf("SC_CLK_TCK"))


def places_of(service: Service, directories: Mapping[str, str]) -> list[Place]:
    """Return the places of the service's volumes, which are mounted at these directories now."""
    table, now = mountinfo.read(), ticks()
    places = []
    for volume, directory in directories.items():
        is_shared = not service.paths[volume]
        if (mount := table.holding(directory)) is not None:
            root = Path(mount.root, Path(directory).relative_to(mount.point))
            places.append(Place(directory, (mount.device, str(root)), now, is_shared))
    return places


def send(command: Child, number: int) -> None:
    """Send a signal to the service's command.

    `docker compose` runs its plugin as a child, and older clients, such as 20.10, don't pass signals on to it. So
    the plugin gets the signal in its place. It must not get two, because Compose kills its containers at the second.
    """
    own = Path("/proc", str(command.pid))
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The command or the plugin has just ended.
        program, *words = (own / "cmdline").read_bytes().split(b"\0") if command.status is None else [b""]
        if program.rpartition(b"/")[2] == b"docker" and b"compose" in words:
            for process in processes.every():
                if proc_stat.parent_of(process) == command.pid:
                    os.kill(int(process.name), number)
                    return
    command.send(number)


class ServiceContainers:
    """The containers of one turn. Those in the turn's `cgroup` are left out, because they are part of the command.

    A volume without a path is in the node agent's own directory, which containers that name the volume get too. So such
    a place makes a container the service's only if containers `are_expected` of the command.
    """

    def __init__(
        self,
        places: list[Place],
        cgroup: Path | None,
        run: containers.Run,
        news: News,
        members: Members,
        *,
        are_expected: bool = True,
    ) -> None:
        self._news, self._members = news, members
        self._every_place, self._are_expected = places, are_expected
        self.places = [place for place in places if are_expected or not place.is_shared]
        self._cgroup = cgroup
        self._run = run
        self._clock = asyncio.get_running_loop().time
        self._frozen: dict[Container, Running] = {}
        self._unfrozen: set[Container] = set()
        """The containers that this user may not freeze, so that the warning is given once."""
        self._daemon: tuple[int, int] | None = None
        """The Docker daemon that has started the first container."""
        self.were_seen = False
        self.listed_at = 0
        """The tick at which the engine was last asked for the containers of the project."""
        self._began = self._first_seen = ticks()
        self._first: Running | None = None
        """The command's first container that writes, which was last seen to run at the tick `_first_seen`."""
        self._left: set[Container] = set()
        """The containers that the command has left running, as far as the kernel shows that."""

    def all(self) -> list[Running]:
        """Return the running containers, with those in the turn's cgroup."""
        return compose.running(self._news.project, *self.places, known=self._members.of_project | self._members.named)

    def writable_points(self, each: Running) -> set[str]:
        return {mount.point for mount in containers.mounts_of(each, self._every_place) if not mount.read_only}

    def can_write(self, container: Container) -> bool:
        return any(each.container == container and self.writable_points(each) for each in containers.every())

    def directories_in(self, each: Running) -> dict[str, tuple[str, Path]]:
        """Return for each of a container's mounts of a volume the directory at which the host has that volume, and the
        folder in it that is mounted."""
        return {
            one.point: (place.directory, Path(one.root).relative_to(place.origin[1]))
            for place in self._every_place
            for one in containers.mounts_of(each, [place])
        }

    def other_writers(self) -> list[Running]:
        """Return the containers that can write a volume, and aren't known to be the service's."""
        found = [each for each in containers.every() if self.writable_points(each)]
        own = {each.container for each in self.all()} if found else set()
        return [each for each in found if each.container not in own]

    def only_reads(self, each: Running) -> bool:
        """A container that was started on the bare directory is no reader, because it doesn't have the volume."""
        return {mount.read_only for mount in containers.mounts_of(each, self._every_place)} == {True}

    def in_the_way(self) -> list[Running]:
        """Return the containers that must be stopped before the command starts."""
        return [each for each in self.find() if not self.only_reads(each)]

    def find(self) -> list[Running]:
        found = [each for each in self.all() if not each.is_in(self._cgroup)]
        if not self.were_seen:
            # The daemon may have stopped since it started the container, so the one of the last search comes first.
            if not found or self._daemon is None:
                self._daemon = containers.docker_daemon()
            self.were_seen = bool(found)
        return found

    async def watch(self, found: Callable[[], Awaitable[None]]) -> None:
        """Wait for the service's first container, and then call `found`. Most services never have one, so the searches
        become rarer."""
        pause = _LOOK_SECONDS
        while not self.were_seen and not self.find():
            await asyncio.sleep(pause)
            pause = min(pause * 1.25, _LONGEST_PAUSE)
        await found()

    def note_start(self) -> None:
        self._first, self._first_seen = None, ticks()

    async def follow_first(self) -> None:
        """Follow the command's first container until the task is cancelled. A script may start another once that has
        ended, as after a migration. The service has ended if that container ends before the command."""
        pause = _LOOK_SECONDS
        while True:
            await asyncio.sleep(pause)
            if self._first is None or not self._first.lives:
                new = [each for each in self.all() if each.began >= self._first_seen and not self.only_reads(each)]
                self._first = min(new, key=lambda each: each.began, default=self._first)
            if self._first is not None and self._first.lives:
                self._first_seen, pause = ticks(), _LOOK_SECONDS
            else:
                pause = min(pause * 1.1, _LONGEST_PAUSE)

    def note_end(self, status: int) -> None:
        """Note which containers the command has left running, now that it has ended with this status."""
        first = self._first
        since = self._began if first is None or (status == 0 and first.lives) else self._first_seen
        new = [each for each in self.find() if each.began >= since]
        writers = [each for each in new if not self.only_reads(each)]
        self._left = {each.container for each in ([first, *writers] if first else writers or new)}

    def alive(self) -> list[Running]:
        """Return the running containers by which the service outlasts its command. A container that the engine hasn't
        been asked about may be a part of the project. A script's containers may have come too late for any question."""
        own = self._members.own
        if self._news.project is not None:
            return [each for each in self.find() if each.container in own or each.began >= self.listed_at]
        left = own if self._members.is_labelled and own else self._left
        return [each for each in self.find() if each.container in left]

    async def outlast(self, status: int) -> bool:
        """Return whether the service goes on in its containers, although its command has ended with this status.

        It does if the command has started them and succeeded, or has lost its connection to a daemon that restarts with
        live-restore. Unless containers are expected of the command, an old container proves nothing: it may be a mere
        companion, such as a backup's, of a program that has just ended.
        """
        if status < 0 or not (found := self.alive()):
            return False
        if status == 0 and (self._are_expected or any(each.began >= ticks(FRESH_SECONDS) for each in found)):
            return True
        deadline = self._clock() + DAEMON_SECONDS
        while containers.docker_daemon() == self._daemon:
            if self._daemon is None or self._clock() >= deadline:
                return False
            await asyncio.sleep(_LOOK_SECONDS)
        return True

    async def until_ended(self, is_being_changed: Callable[[], bool], patience: float) -> None:
        """Wait until none of the service's own containers runs, and the owner isn't about to bring any back. The owner
        is waited for at most `patience` seconds."""
        found: list[Running] = []
        seen_at = awaited_at = self._clock()
        if self._news.project is None:
            self._members.own |= {each.container for each in self.alive()}
        while self._clock() - awaited_at < RESTART_SECONDS:
            if any(each.lives for each in found) or (found := self.alive()):
                seen_at = awaited_at = self._clock()
            elif self._clock() - seen_at < patience and is_being_changed():
                awaited_at = self._clock()
            await asyncio.sleep(_LOOK_SECONDS)

    async def stop(self, found: list[Running], seconds: float, *options: str) -> None:
        """Stop containers in order, each with its own stop signal and time-out. Without its engine, a container gets
        SIGTERM."""
        left = await containers.ask_to_stop(found, self._run, seconds, *options)
        for container in left:
            with contextlib.suppress(PermissionError):  # The node agent kills the container when the hold ends.
                container.terminate()
        deadline = self._clock() + GRACE_SECONDS
        while any(each.lives for each in left) and self._clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_SECONDS / 5)

    async def kill(self, found: list[Running] | None = None) -> bool:
        """Kill these containers, or else all. Returns whether there were any."""
        await containers.kill(found := self.find() if found is None else found, self._run)
        return bool(found)

    def freeze(self) -> None:
        for running in self.find():
            try:
                if running.freeze():
                    self._frozen[running.container] = running
            except PermissionError:
                if running.container not in self._unfrozen:
                    self._unfrozen.add(running.container)
                    complain(f"Warning: the container {running} can't be frozen, because volstore run isn't root")

    async def keep_frozen(self) -> None:
        """Freeze each container that the engine starts, until the task is cancelled."""
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            self.freeze()

    def thaw(self) -> None:
        while self._frozen:
            self._frozen.popitem()[1].thaw()
