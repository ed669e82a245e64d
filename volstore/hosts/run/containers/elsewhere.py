"""Finds data that no declaration shows, and that a move would leave behind: files in the own layer of a service's
container, and the data of containers that a part has started through the engine's socket, with the project's label.

Such data refuses a planned move, and never stops the service. The engine may take seconds to compare a layer with its
image, so this has a task of its own, for which no start and no failover waits.

A layer is disposable, but data that health has named is never deleted unsaved. A project gets new containers when it
returns to a host, so that host marks the containers with such data, and saves their layers as images first.
"""

import asyncio
import json
import re
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from urllib.parse import quote

from volstore.common.private_files import replace_private
from volstore.hosts.run.containers import placement
from volstore.hosts.run.containers.engines import Engines
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.members import Members
from volstore.hosts.run.service import NOTES, News, Service
from volstore.linux.engines import containers, layers
from volstore.linux.engines.compose import ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL
from volstore.linux.engines.containers import Container
from volstore.protocol.work import IN_LAYER, LONGEST_ITEM
from volstore.terminal.output import complain

SHORTEST_PAUSE, LONGEST_PAUSE, _IDLE_PER_BUSY = 3.0, 60.0, 20
"""The pause between two looks is so many times as long as a look, within these limits."""
_DIFF_SECONDS, _SAVE_SECONDS = 120.0, 3600.0


def is_accepted(file: str, findings: Collection[str]) -> bool:
    """An accepted folder at the container's top, such as /app, stands only for its own files, because a database may
    yet appear in a folder below it."""
    places = (Path(at) for one in findings if one.startswith(IN_LAYER) for at in re.split(" (?=/)", one)[1:])
    path = Path(file)
    return any(at in (path, path.parent) or (at.parent.name and path.is_relative_to(at)) for at in places)


def _mark_of(service: Service) -> Path:
    """This file lists the marked containers, also after a boot."""
    return NOTES / quote(f"{service.namespace}:{service.volume}.layers", safe=":")


class Elsewhere:
    """The looks of one turn. `own` returns the service's own containers."""

    def __init__(
        self, service: Service, news: News, engines: Engines, members: Members, own: Callable[[], Sequence[Facts]]
    ) -> None:
        self._service, self._news, self._engines, self._members, self._own = service, news, engines, members, own
        self._clock = asyncio.get_running_loop().time
        self.looked_at = self._clock()
        """When the last finished look began."""
        self._others: dict[Container, Facts] = {}
        """The further containers that have the project's label."""
        self._has_stopped = False
        self._marked: list[Container] | None = None
        self._diffs: dict[Container, str] = {}
        self._files: dict[Container, list[str]] = {}

    async def watch(self) -> None:
        """Look regularly, until the task is cancelled."""
        pause, has_failed = SHORTEST_PAUSE, False
        while self._news.is_service:
            await asyncio.sleep(pause)
            began = self._clock()
            try:
                await self._look()
            except OSError as error:  # The last answer stays.
                if not has_failed:
                    complain(f"Warning: the layers of the service's containers can't be checked: {error}")
                has_failed = True
            self.looked_at = began
            self.tell()
            longest = LONGEST_PAUSE if self._news.is_settled else SHORTEST_PAUSE
            pause = max(SHORTEST_PAUSE, min((self._clock() - began) * _IDLE_PER_BUSY, longest))

    async def _look(self) -> None:
        own, project = self._own(), self._news.project
        if own and project is not None:
            label = f"--filter=label={PROJECT_LABEL}={project.name}"
            found = set(await self._engines.listed(own[0].container.engine, "--all", label))
            running = {each.container for each in containers.every()} & found
            new = await self._engines.inspect(running - self._others.keys() - {each.container for each in own})
            self._others = {id: each for id, each in self._others.items() if id in found}
            self._others |= {each.container: each for each in new}
            # An image that Compose has built passes both labels on to a container that may be somebody else's.
            self._members.named |= {each.container for each in self._started() if SERVICE_LABEL not in each.labels}
        every = {each.container: each for each in (*own, *self._started())}
        for running_one in (each for each in (containers.every() if every else ()) if each.container in every):
            diff, each = await self._diff_of(running_one.container), every[running_one.container]
            if running_one.lives:
                self._diffs[each.container] = diff
                self._files[each.container] = data_in(diff, each, running_one.members[0][1])

    def _started(self) -> list[Facts]:
        """Return the project's containers that Compose hasn't made."""
        return [each for each in self._others.values() if ONE_OFF_LABEL not in each.labels]

    async def _diff_of(self, container: Container) -> str:
        return await self._engines.ask(container.engine, "diff", container.id, seconds=_DIFF_SECONDS)

    async def look_after_stop(self) -> None:
        """Name what a planned move leaves behind after all: files of the last seconds, and those that a program such
        as Redis writes only when it stops. Raises OSError."""
        for each in (one for one in self._own() if one.container in self._diffs and not one.is_removed):
            diff = await self._diff_of(each.container)
            self._files[each.container] += data_in(diff, each, earlier=self._diffs[each.container])
            self._has_stopped = True
            self.tell()

    def tell(self) -> None:
        """Put the verdict on the places that the owner hasn't accepted into the news."""
        news, found = self._news, list[tuple[Facts, str, list[str]]]()
        for each in (*self._own(), *(started := self._started())):
            mounts = self._staying_in(each) if each in started else []
            files = [one for one in self._files.get(each.container, ()) if not is_accepted(one, news.record.accepted)]
            mounts = [at for at in mounts if not is_accepted(at, news.record.accepted)]
            if places := sorted({*layers.places_of(files), *mounts}):
                found.append((each, (*files, *places)[0], places))
        # If the images were reported again after another finding, they would outlast the owner's acceptance.
        news.in_layer, news.kept = None, "" if news.is_settled else news.kept
        if found and news.is_service:
            (each, file, places), every = found[0], sorted({at for *_, some in found for at in some})
            finding = f"{IN_LAYER} {' '.join(every)} /"[: LONGEST_ITEM + 1].rpartition(" /")[0]
            text = self._advice(each, file, places[0], is_started=each in started)
            text += f". Further such places: {' '.join(at for at in every if at != places[0])}" * bool(every[1:])
            lies_in = f"{each.container.engine} container {each.container.id[:12]} at {places[0]}" * self._has_stopped
            news.in_layer = placement.Verdict(text, would_delete=True, finding=finding, lies_in=lies_in)
        marked = [each.container for each, *_ in found if each not in started]
        if news.project and self._files and self._marked != marked:
            self._marked, mark = marked, _mark_of(self._service)
            try:
                if marked:
                    NOTES.mkdir(mode=0o700, parents=True, exist_ok=True)
                    replace_private(mark, json.dumps(marked).encode())
                else:
                    mark.unlink(missing_ok=True)
            except OSError as error:
                complain(f"Warning: a later start may delete the files in the containers' layers unsaved: {error}")
        news.wake()

    def _staying_in(self, each: Facts) -> list[str]:
        """Return where a container has a writable local volume, or a folder of the host."""
        exempt = [*filter(None, self._service.paths.values()), "/dev", "/proc", "/sys"]
        return [
            mount["Destination"]
            for mount in each.mounts
            if mount.get("RW") and mount.get("Source") and mount.get("Driver") in (None, "", "local")
            if not any(map(placement.is_scratch, (mount["Source"], mount["Destination"])))
            if not any(map(Path(mount["Source"]).is_relative_to, exempt))
        ]

    def _advice(self, each: Facts, file: str, place: str, *, is_started: bool) -> str:
        service, save = self._service, f"`{each.container.engine} cp {each.name}:{place} DIRECTORY`"
        if is_started:
            return (
                f"the container {each.name} has the project's label but isn't in the Compose file, and keeps {file} on "
                f"the host. Save that data with {save}, and declare that container with a bind from the volume"
            )
        folder = Path(service.paths[service.volume] or "$VOLSTORE_PATH", each.part + place.replace("/", "-"))
        maintain = service.command_for("maintain")
        cure = f"Then run `{maintain}`, and repeat the install on this host, which copies the files"
        if not (service.compose or self._members.is_labelled):
            cure = f"Before that, save the files with {save}"
        return (
            f"the container {each.name} has written {file} in its own layer. To keep that data, bind {folder}:{place} "
            f"on each host. {cure}. For a cache or log, use a tmpfs"
        )


async def keep_while_waiting(service: Service, news: News, engines: Engines) -> None:
    """A standby saves its outdated layers at once, so that its next start needn't."""
    await news.until(lambda: news.has_old_layers)
    if failure := await keep_old_layers(service, news, engines):
        complain(f"Warning: {failure}")


async def keep_old_layers(service: Service, news: News, engines: Engines) -> str:
    """Save the marked layers if they are outdated, and return the failure, or "". An image loses the project's label,
    so that no container of it is taken for a part."""
    mark, saved, label = _mark_of(service), [], f"--change=LABEL {PROJECT_LABEL}=none"
    try:
        marked = json.loads(mark.read_bytes()) if news.has_old_layers and mark.exists() else []
        found = await engines.inspect([Container(*one) for one in marked])
        for each in (one for one in found if not (one.exit_code and one.was_brief)):
            saved.append(image := f"volstore-kept:{each.name[:100]}-{each.started:.0f}")
            if not await engines.image_ids(engine := each.container.engine, [image]):
                await engines.run([engine, "commit", label, each.container.id, image], _SAVE_SECONDS)
            news.kept = f"{engine} image{'s' * bool(saved[1:])} {', '.join(saved)}"
            news.wake()
        if marked:
            mark.unlink()
    except OSError as error:
        return f"the files in its old containers can't be saved; free disk space, or remove those containers: {error}"
    return ""


def data_in(diff: str, each: Facts, pid: int = 0, earlier: str = "") -> list[str]:
    """Return the files with data in a container's layer, apart from those in an `earlier` diff. `pid` is one of its
    processes, or 0 if it has stopped."""
    files = layers.files_in(diff, [mount["Destination"] for mount in each.mounts], pid, each.created)
    return [file for file in sorted({*files} - layers.changes_in(earlier).keys()) if not placement.is_scratch(file)]
