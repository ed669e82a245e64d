"""Keeps a copy on disk of the volume names and the classes of one namespace, and keeps the copy up to date.

Docker creates an empty local volume for any name that the plugin doesn't confirm. So the plugin must know the names
while the servers are away, also right after a boot.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

import msgspec
import structlog

from volstore.client import Answer
from volstore.common.private_files import replace_private
from volstore.hosts.node.registry import ANSWER_SECONDS, POLL_SECONDS, Refused, Registry
from volstore.hosts.node.work import RegistryUnavailable

PAUSE_SECONDS = 5.0
"""The shortest time between two polls. Each new volume in the namespace ends the poll of every node, so polls without a
pause would flood the servers."""
REFUSED_SECONDS = 30.0
"""How much longer to pause after the servers have refused a poll. Only a person can cure that."""

log = structlog.get_logger()


class VolumeClass(msgspec.Struct, frozen=True, rename="pascal"):
    name: str
    prefix: str = ""
    delete_on_remove: bool = False


class VolumeOrder(msgspec.Struct, frozen=True):
    """What an engine has asked a new volume to be made from. `size` is in bytes, and 0 means the class's default.
    `options` are those of `WantedMount`."""

    volume_class: str
    size: int = 0
    options: tuple[tuple[str, str], ...] = ()


class _Copy(msgspec.Struct):
    """The content of the file.

    - `volumes` is None until the servers have listed the names for the first time.
    - `ordered` has the volumes that an engine here has created, and that the servers don't list yet.
    - `of_podman` has the names that podman keeps in its own database.
    """

    volumes: set[str] | None = None
    classes: list[VolumeClass] = []
    ordered: dict[str, VolumeOrder] = {}
    of_podman: set[str] = set()


class VolumeNames:
    """The copy of the names. The servers have the truth, so an unreadable file counts as missing, and a failed write is
    only logged."""

    def __init__(self, registry: Registry, namespace: str, state_dir: Path) -> None:
        self._registry = registry
        self.namespace = namespace
        self._file = state_dir / f"names-{namespace}.json"
        self._copy = self._load()
        self._index = self._classes_index = 0
        self._creating: dict[str, str] = {}
        self.refusal = ""
        """Why the servers refuse to list the volumes, or "" if they don't refuse."""

    def _load(self) -> _Copy:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=_Copy)
        except FileNotFoundError:
            return _Copy()
        except (OSError, msgspec.DecodeError) as error:
            log.warning("names_unreadable", file=str(self._file), reason=str(error))
            return _Copy()

    def _save(self) -> None:
        try:
            replace_private(self._file, msgspec.json.encode(self._copy))
        except OSError as error:
            log.warning("names_not_written", file=str(self._file), reason=error.strerror)

    # These methods read the copy.

    @property
    def is_known(self) -> bool:
        """Whether a name that is missing from the copy can be taken not to exist. That also holds if the servers refuse
        the list, because a node that may not list volumes may not mount them either."""
        return self._copy.volumes is not None or bool(self.refusal)

    @property
    def classes(self) -> list[VolumeClass]:
        return self._copy.classes

    def __contains__(self, name: str) -> bool:
        return name in (self._copy.volumes or ()) or name in self._copy.ordered

    def is_listed(self, name: str) -> bool:
        """Return whether the servers list the volume. A volume that was only ordered from here doesn't count."""
        return name in (self._copy.volumes or ())

    def all(self) -> set[str]:
        return {*(self._copy.volumes or ()), *self._copy.ordered}

    def ordered(self, name: str) -> VolumeOrder | None:
        return self._copy.ordered.get(name)

    def being_created(self, name: str) -> VolumeOrder | None:
        """Return the order for a volume that anybody in the cluster is creating, according to the servers' last
        answer."""
        return VolumeOrder(self._creating[name]) if name in self._creating else None

    def class_by_prefix(self, name: str) -> str:
        return next(
            (candidate.name for candidate in self.classes if candidate.prefix and name.startswith(candidate.prefix)), ""
        )

    def podman_has(self, name: str) -> bool:
        return name in self._copy.of_podman

    # These methods note what the engines have done.

    def note_order(self, name: str, order: VolumeOrder) -> None:
        if name not in (self._copy.volumes or ()):
            self._copy.ordered[name] = order
            self._save()

    def note_podman(self, names: Iterable[str], *, only: bool = False) -> None:
        """Note that podman has these names. With `only`, it has no others."""
        now = {*names} if only else {*self._copy.of_podman, *names}
        if now != self._copy.of_podman:
            self._copy.of_podman = now
            self._save()

    def note_removal(self, name: str, *, by_podman: bool) -> None:
        if by_podman and name in self._copy.of_podman:
            self._copy.of_podman.remove(name)
            self._save()
        if self._copy.ordered.pop(name, None) is not None:
            self._save()

    # These methods follow the servers.

    async def catch_up(self, seconds: float) -> bool:
        """Try to bring the copy up to date within this time, and return whether that succeeded."""
        with contextlib.suppress(TimeoutError, RegistryUnavailable, Refused):
            async with asyncio.timeout(seconds):
                await self._read_volumes(wait=False)
                await self._read_classes(wait=False)
                return True
        return False

    async def run(self) -> None:
        """Poll the servers for changes of the names and the classes, until the task is cancelled."""
        await asyncio.gather(self._follow(self._read_volumes), self._follow(self._read_classes))

    async def _follow(self, read: Callable[[bool], Awaitable[None]]) -> None:
        clock, said = asyncio.get_running_loop().time, ""
        while True:
            await self._registry.known.wait()
            again = clock() + PAUSE_SECONDS
            try:
                await read(True)
            except RegistryUnavailable:
                pass  # The registration already logs that the servers are away.
            except Refused as error:
                if str(error) != said:
                    log.warning("engines_lack_names", namespace=self.namespace, reason=(said := str(error)))
                again += REFUSED_SECONDS
            await asyncio.sleep(again - clock())

    async def _read_volumes(self, wait: bool) -> None:
        await self._registry.known.wait()
        since = self._index
        try:
            answer = await self._get("/v1/volumes/names", **(_blocking(since, wait) if since else {}))
        except Refused as error:
            self.refusal = str(error)
            raise
        self.refusal, index, news = "", _index_of(answer), _decoded(answer, _News)
        if self._index != since and index < self._index:
            return  # Another request has stored a newer answer meanwhile.
        self._index, self._creating = index, news.creating
        if news.whole:
            self._store(news.added)
        elif news.added or news.removed:
            self._store(((self._copy.volumes or set()) - news.removed) | news.added)

    def _store(self, volumes: set[str]) -> None:
        self._copy.volumes = volumes
        self._copy.ordered = {name: order for name, order in self._copy.ordered.items() if name not in volumes}
        self._save()

    async def _read_classes(self, wait: bool) -> None:
        answer = await self._get("/v1/classes", **(_blocking(self._classes_index, wait) if wait else {}))
        self._classes_index, classes = _index_of(answer), _decoded(answer, list[VolumeClass])
        if classes != self._copy.classes:
            self._copy.classes = classes
            self._save()

    async def _get(self, path: str, **parameters: str) -> Answer:
        parameters = {"namespace": self.namespace, **{name: value for name, value in parameters.items() if value}}
        seconds = ANSWER_SECONDS + (POLL_SECONDS * 1.2 if "wait" in parameters else 0)
        return await self._registry.done("GET", path, parameters=parameters, seconds=seconds)


class _News(msgspec.Struct, rename="pascal"):
    added: set[str]
    creating: dict[str, str]
    removed: set[str]
    whole: bool


def _decoded[T](answer: Answer, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(answer.text, type=kind)
    except msgspec.DecodeError as error:
        raise RegistryUnavailable(f"its answer can't be read: {error}") from None


def _index_of(answer: Answer) -> int:
    return answer.number("X-Nomad-Index") or 1


def _blocking(index: int, wait: bool) -> dict[str, Any]:
    return {"index": str(index), "wait": f"{POLL_SECONDS:g}s" if wait else "1ms"}
