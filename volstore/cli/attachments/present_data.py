"""`volstore service install` brings the data of an application that has run on this host to the service's volumes.

The application's containers show where that data lies. An owner may remove them before the next try, so each install
that finds such places notes them on the host. hosts/layout/former.py decides what goes where, and copying.py copies.
"""

import contextlib
import json
import os
import re
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from volstore.common.private_files import replace_private
from volstore.common.text import bytes_text
from volstore.hosts.layout import declarations, former, rules
from volstore.hosts.layout.copying import Copy, has_files, size_of
from volstore.hosts.layout.declarations import BIND, MEMORY, Mount, Part
from volstore.hosts.layout.former import ON_VOLUME, UNREADABLE, Former, Transfer
from volstore.hosts.layout.rules import Flaw, Layout
from volstore.hosts.run.containers import images
from volstore.hosts.run.containers.elsewhere import data_in
from volstore.hosts.run.containers.inspection import Facts, facts_in
from volstore.hosts.run.containers.placement import is_scratch
from volstore.hosts.run.containers.taken_name import START_LABEL
from volstore.hosts.run.service import NOTES, Service
from volstore.linux.engines import layers
from volstore.linux.engines.compose import PROJECT_LABEL, Project
from volstore.linux.process.workload import ExitError
from volstore.protocol.volume_users import listed
from volstore.terminal.node_socket import Taken, answer
from volstore.terminal.output import Failed, FailedInLines, complain, echo
from volstore.terminal.questions import confirm


class Application:
    """What this host has of the application that a service's command starts. With `is_new`, the host has no unit for
    the service yet. `run` returns a program's output. The methods raise OSError and Failed."""

    def __init__(
        self, service: Service, layout: Layout, unit_name: str, run: Callable[[Sequence[str]], str], *, is_new: bool
    ) -> None:
        self._service, self._layout, self._run, self._is_new = service, layout, run, is_new
        self._engine, self._note = layout.engine, NOTES / f"{unit_name}.json"
        self._renaming = self._note.with_suffix(".renaming")
        """This file exists while a whole copy is put into its place. The originals may be gone by then."""
        self._parts = [part for part in layout.parts if part.image]
        self._noted: dict[str, dict[str, str]] = {}
        with contextlib.suppress(FileNotFoundError):
            self._noted = json.loads(self._note.read_bytes()) if is_new else {}
        self._layers: dict[str, set[str]] = {}
        self._shown: dict[str, Any] = {}
        for id in self._ask("ps", "--all", "--quiet", "--no-trunc").split() if self._parts else ():
            try:
                self._shown[id] = json.loads(self._ask("container", "inspect", id))[0]
            except ExitError:
                self._ask("version")  # If the engine answers, the container is damaged, or has just been removed.
        self.containers = [(part, each) for part in self._parts for each in self._containers_of(part)]
        """The existing containers of each part, oldest first."""

    def _ask(self, *words: str) -> str:
        return self._run([self._engine, *words])

    def _every(self) -> list[Facts]:
        return sorted((facts_in(self._engine, shown) for shown in self._shown.values()), key=lambda one: one.created)

    def _containers_of(self, part: Part) -> list[Facts]:
        """A container with another name is the part's if it has the part's image, and a place that is noted for it."""
        project, noted = Project(self._layout.project, (part.name,)), set(self._noted.get(part.name, {}).values())
        every = [each for each in self._every() if not each.is_one_off]
        named = [each for each in every if each.name == part.container_name or project.has(each.labels)]
        if not (self._is_new or part.name or part.container_name):
            return [each for each in every if START_LABEL in each.labels and each.writes_path(self._service.paths)][-1:]
        alike = (each for each in every if images.repository(each.image) == images.repository(part.image))
        return named or [each for each in alike if noted.intersection(self._data_of(each).values())]

    def _path_of(self, mount: Mount, mount_point: str = "") -> str:
        """Return where a mount's files lie on this host, or "" if there is no such place."""
        volume = self._layout.volumes.get(mount.source, mount.volume)
        if volume.driver == "volstore" or rules.seat_of(self._layout, mount):
            return ON_VOLUME
        if path := mount.source if mount.kind == BIND else rules.bound_folder(volume):
            path = os.path.realpath(path)
            return ON_VOLUME if rules.lies_on_a_volume(self._layout, PurePosixPath(path)) else path
        is_plain = volume.driver in ("", "local", "local-persist") and "device" not in volume.options
        return "" if mount.kind == MEMORY else (mount_point or volume.path) if is_plain else UNREADABLE

    def _places_of(self, each: Facts) -> dict[PurePosixPath, str]:
        places = {}
        for shown in each.mounts:
            mount = declarations.mount_of_container(shown)
            if mount.kind == declarations.VOLUME and mount.source and mount.volume.driver != "volstore":
                volume = declarations.volume_of(json.loads(self._ask("volume", "inspect", "--", mount.source))[0])
                mount = mount._replace(volume=volume)
            if path := self._path_of(mount, shown.get("Source", "")):
                places[mount.target] = path
        return places

    def _data_of(self, each: Facts) -> dict[str, str]:
        """Return the host's path for each of a container's mounts whose data would stay on this host."""
        mounts = [(declarations.mount_of_container(shown), shown.get("Source", "")) for shown in each.mounts]
        staying = ((mount, path) for mount, path in mounts if rules.would_stay(self._layout, mount))
        return {str(mount.target): os.path.realpath(path) for mount, path in staying if os.path.isdir(path)}  # noqa: PTH112

    def _former(self, part: Part, *, has_stopped: bool = False) -> Former:
        """Describe a part by its newest container, and by the note where no container has data on this host."""
        noted = {PurePosixPath(at): path for at, path in self._noted.get(part.name, {}).items()}
        if not (found := [each for its_part, each in self.containers if its_part is part]):
            return Former(noted)
        each, id = found[-1], found[-1].container.id
        places = {at: noted.get(at, path) if path == ON_VOLUME else path for at, path in self._places_of(each).items()}
        possible = former.transfers_of(self._layout, part, Former(places, id, may_write=True))
        layer = self._layers.setdefault(id, set())
        if any(one.container for one in possible) or (self._is_new and not has_stopped):
            pid = 0 if has_stopped and not each.is_removed else self._shown[id]["State"].get("Pid", 0)
            mount_points = [one["Destination"] for one in each.mounts]
            layer.update(layers.files_in(self._ask("diff", id), mount_points, pid, each.created))
        return Former(places, id, sorted(layer), may_write=self._is_new and each.is_alive and not has_stopped)

    def note_places(self) -> None:
        """Note the places that the containers have, and those that the declarations still name."""
        noted = {}
        for part in self._parts:
            staying = (mount for mount in part.mounts if rules.would_stay(self._layout, mount))
            places = self._noted.get(part.name, {}) | {str(mount.target): self._path_of(mount) for mount in staying}
            for each in (each for its_part, each in self.containers if its_part is part):
                places |= {str(at): path for at, path in self._places_of(each).items() if path != ON_VOLUME}
            noted[part.name] = {at: path for at, path in places.items() if os.path.exists(path)}  # noqa: PTH110
        if self._is_new and any(noted.values()):
            NOTES.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_private(self._note, json.dumps(self._noted | noted).encode())

    def forget_places(self) -> None:
        self._note.unlink(missing_ok=True)

    def _unmounted(self, part: Part, each: Facts, place: str) -> Flaw:
        return Flaw(
            f"the container {each.name} has files at {place}, where the service would have no mount",
            f"add {rules.new_bind(self._layout, part, PurePosixPath(place))}. If the service needs none of those "
            f"files, run `{self._engine} rm -f {each.name}`, which leaves its volumes and binds",
        )

    def flaws(self) -> Iterator[Flaw]:
        """Yield what the containers have that no copy would bring to the service."""
        for part, each in self.containers if self._is_new else ():
            data = self._data_of(each)
            layer = [file for file in self._former(part).layer if not is_scratch(file)]
            lost = [at for at in former.without_mount(part, list(data)) if has_files(data[at])]
            for place in (*lost, *layers.places_of(former.without_mount(part, layer))):
                yield self._unmounted(part, each, place)
            name = self._shown[each.container.id]["Config"].get("Hostname")
            if name and name != part.host_name and any(_is_named_in(name, Path(path)) for path in data.values()):
                yield Flaw(
                    f"the container {each.name} has files that are named after its host name {name}",
                    f"{rules.naming(part, name)}, on each host",
                )
        for part in self._parts if self._is_new and not self.containers else ():
            alike = (each for each in self._every() if images.short_name(each.image) == images.short_name(part.image))
            for each in () if part.name or part.container_name else alike:
                if any(map(has_files, self._data_of(each).values())):
                    yield Flaw(
                        f"the container {each.name} has the service's image, and data on this host",
                        f"add `--name {each.name}` if the service needs that data, and otherwise another --name",
                    )

    def _transfers(self, *, has_stopped: bool = False) -> list[Transfer]:
        formers = ((part, self._former(part, has_stopped=has_stopped)) for part in self._parts)
        found = [each for part, its_former in formers for each in former.transfers_of(self._layout, part, its_former)]
        return former.each_once([one for one in found if one.container or one.source == UNREADABLE or _is_data(one)])

    def _unplaced(self) -> list[str]:
        """Return the folders and volumes with files that a project seems to have had until `docker compose down`."""
        layout, mounts = self._layout, [mount for part in self._parts for mount in part.mounts]
        if not (self._is_new and layout.project):
            return []
        known = {part.name: set(self._former(part).places.values()) - {ON_VOLUME} for part in self._parts}
        unknown = (mount for part in self._parts if not known[part.name] for mount in part.mounts)
        seats = list(filter(None, (rules.seat_of(layout, mount) for mount in unknown)))
        if not seats:
            return []
        names = self._ask("volume", "ls", "--quiet", f"--filter=label={PROJECT_LABEL}={layout.project}").split()
        shown = json.loads(self._ask("volume", "inspect", "--", *names)) if names else []
        paths = [one["Mountpoint"] for one in shown if one["Driver"] == "local"]
        paths += [os.path.realpath(folder.name) for _, folder in seats if folder.name]
        return sorted(filter(has_files, set(paths).difference(map(self._path_of, mounts), *known.values())))

    def bring(self, socket_path: Path, *, yes: bool, is_serving: bool) -> bool:
        """Copy the data to the volumes, and return whether there was any. `is_serving` says that the service runs on
        this host, and would move if its containers stopped."""
        transfers, unplaced = self._transfers(), self._unplaced()
        if not (transfers or unplaced or self._renaming.exists()):
            return False
        volumes = dict.fromkeys([*self._service.paths, *(each.volume for each in transfers)])
        with contextlib.ExitStack() as stack:
            try:
                copy = Copy({id: stack.enter_context(_held(socket_path, self._service, id)) for id in volumes})
            except Taken as error:
                if not self._is_new:  # The service is stopped, and a maintenance would mount its volumes here.
                    raise self._needs_maintenance(transfers) from None
                self._pass_over(transfers, f"the volume is in use: {error.message.removeprefix('Error: ')}")
                return False
            copy.finish()
            self._renaming.unlink(missing_ok=True)
            if not (transfers or unplaced):
                return True
            whole = [Transfer(volume, PurePosixPath(), "") for volume in volumes] if unplaced else transfers
            if occupied := list(filter(copy.is_occupied, whole)):
                why = f"{listed([self._place_of(each) for each in occupied])} already has data"
                self._pass_over(transfers if self._is_new else occupied, why)
                if self._is_new or not (transfers := [each for each in transfers if each not in occupied]):
                    return False
            self._check(transfers, unplaced, is_serving=is_serving)
            confirm(self._question(transfers), yes=yes)
            if yes:
                echo("\n".join(self._question(transfers).splitlines()[:-1]))
            self._copy(copy, transfers, occupied)
        return True

    def _place_of(self, transfer: Transfer) -> str:
        return str(Path(self._service.paths.get(transfer.volume) or f"volume {transfer.volume}", transfer.folder))

    def _source_of(self, transfer: Transfer) -> str:
        name = next((each.name for _, each in self.containers if each.container.id == transfer.container), "")
        return f"{transfer.source} of the container {name}" if name else transfer.source

    def _without_copy(self) -> str:
        """Return the command after which an install copies nothing."""
        names = " ".join(dict.fromkeys(each.name for _, each in self.containers))
        return f"{self._engine} rm -f {names}; " * bool(names) + f"rm -f {self._note}"

    def _pass_over(self, transfers: Sequence[Transfer], why: str) -> None:
        """Only the owner knows which of two sets of data is the right one. An install that finds no container of the
        application only warns, because a standby's folders may be a mere copy of the holder's."""
        text = f"{listed([self._source_of(each) for each in transfers])} can't be copied, because {why}"
        if transfers and self._is_new and self.containers:
            raise FailedInLines(
                f"Error: the service isn't installed, and nothing was changed: {text}.\n"
                f"If the volume has the right data, run `{self._without_copy()}`, which leaves the volumes and binds "
                "of those containers, and repeat this install.\n"
                "If this host has the right data, uninstall the service on the other hosts, and repeat this install "
                "with a new, empty volume."
            )
        if transfers:
            complain(f"Warning: {text}. The service uses the volume's data")

    def _check(self, transfers: Sequence[Transfer], unplaced: Sequence[str], *, is_serving: bool) -> None:
        if unplaced:
            raise Failed(
                f"Error: the service isn't installed, because it would start without the files in {listed(unplaced)}, "
                "and the project has no container that shows where they belong. Put the former mounts back into the "
                "Compose file, and repeat this install, which then says what to change. If the service needs none of "
                "those files, rename the folders, and remove the volumes"
            )
        if unreadable := [self._place_of(each) for each in transfers if each.source == UNREADABLE]:
            raise Failed(
                f"Error: the service isn't installed, because the data for {listed(unreadable)} lies in a volume that "
                f"only {self._engine} can mount. Keep that volume in the service, or copy its files yourself"
            )
        if is_serving:
            raise self._needs_maintenance(transfers)

    def _needs_maintenance(self, transfers: Sequence[Transfer]) -> Failed:
        return Failed(
            f"Error: nothing was changed, because {listed([self._source_of(each) for each in transfers])} can only be "
            f"copied during a maintenance. Run `{self._service.command_for('maintain')}`, repeat this install here and "
            f"on the standbys, and run `{self._service.command_for('start')}`"
        )

    def _question(self, transfers: Sequence[Transfer]) -> str:
        lines = ["The service needs data that lies on this host, which this install copies with its owners and modes:"]
        for each in transfers:
            size = "" if each.container else f" ({bytes_text(size_of(each))})"
            lines.append(f"- {self._source_of(each)}{size} to {self._place_of(each)}")
        if running := [each.name for _, each in self.containers if each.is_alive]:
            lines.append(f"For that it stops {listed(running)}.")
        lines.append("The originals stay, except in a container's own layer and in an unnamed volume under --rm.")
        afresh = f" To start empty instead, answer no, and run `{self._without_copy()}`." * self._is_new
        return "\n".join([*lines, f"Copy the data?{afresh}"])

    def _copy(self, copy: Copy, transfers: Sequence[Transfer], occupied: Sequence[Transfer]) -> None:
        """A container whose stop would delete its data is paused instead, so its copy is as good as what a power cut
        leaves. A failure brings the containers back, unless --rm has removed them."""
        running = [each for each in self._every() if each.is_alive and any(each == one for _, one in self.containers)]
        in_layer = {each.container for each in transfers}
        paused = [one for one in running if one.is_removed and (one.unnamed_volumes or one.container.id in in_layer)]
        try:
            with contextlib.ExitStack() as undoing:
                if not self._is_new:  # A service that has run may go on without the new folders.
                    undoing.callback(copy.end)
                copy.begin(transfers)
                for each in reversed(running):  # A container may need those that were made before it.
                    verb, back = ("pause", "unpause") if each in paused else ("stop", "start")
                    undoing.callback(self._try, f"{each.name} doesn't run again", back, each.container.id)
                    self._halt(verb, each)
                transfers = [each for each in self._transfers(has_stopped=True) if each not in occupied]
                if any(map(copy.is_occupied, transfers)):
                    raise OSError("a container has written files at its stop for which the volume has data already")
                copy.fill(self._engine, transfers)
                undoing.pop_all()
        except OSError as error:
            raise Failed(
                f"Error: the data wasn't copied, so the service isn't installed: {error}. The originals are unchanged. "
                "If the volume is too small, enlarge it with volstore volume expand. Then repeat this install"
            ) from None
        for _, each in self.containers:
            if each.policy == "always" and (self._data_of(each) or each.container.id in in_layer):
                self._try(f"a boot may start {each.name} on the originals", "update", "--restart=no", each.container.id)
        NOTES.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_private(self._renaming, b"")
        copy.commit(transfers)
        self._renaming.unlink()
        for each in paused:
            self._try(f"{each.name} is still paused", "rm", "-f", each.container.id)
        echo("The data is copied. Delete the originals once the service works")

    def _halt(self, verb: str, each: Facts) -> None:
        """Stop or pause a container. Raises Failed if its stop has written data that no copy would bring along."""
        id, is_checked = each.container.id, self._is_new and not each.is_removed
        earlier = self._ask("diff", id) if is_checked else ""
        self._ask(verb, id)
        fresh = data_in(self._ask("diff", id), each, earlier=earlier) if is_checked else []
        part = next(part for part, one in self.containers if one == each)
        for place in layers.places_of(former.without_mount(part, fresh)):
            what, cure, *_ = self._unmounted(part, each, place)
            raise Failed(f"Error: the service isn't installed, because after its stop {what}. Cure: {cure}")

    def _try(self, otherwise: str, *words: str) -> None:
        try:
            self._ask(*words)
        except OSError as error:
            complain(f"Warning: {otherwise}, because {error}")


def _is_data(transfer: Transfer) -> bool:
    """A container may have put a link into its folder, which must not lead the copy to other files of the host."""
    return os.path.realpath(transfer.source) == transfer.source and has_files(transfer.source)


def _is_named_in(host_name: str, folder: Path) -> bool:
    word = re.compile(rf"(?<![^\W_]){re.escape(host_name)}(?![^\W_])")
    is_random = re.fullmatch("[0-9a-f]{12}", host_name)
    names = (path for pattern in ("*", "*/*") for path in folder.glob(pattern) if is_random or path.is_dir())
    return any(word.search(path.name) for path in names)


@contextlib.contextmanager
def _held(socket_path: Path, service: Service, volume: str) -> Iterator[str]:
    """Mount a volume, and yield its directory. The node agent also ends the hold when this process dies."""
    names = {"Kind": "run", "ID": str(uuid.uuid4()), "Namespace": service.namespace, "Volume": volume}
    directory = answer(socket_path, {"Do": "hold", **names, **service.first_use})
    try:
        yield directory
    finally:
        answer(socket_path, {"Do": "end-hold", **names, "AtOnce": True})
