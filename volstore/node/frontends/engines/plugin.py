"""The plugin's methods. Each Mount is a hold."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import re
from typing import Any

import msgspec

from volstore.client import segment
from volstore.common.units import parse_size
from volstore.node.frontends.claiming import Failed, Wanted
from volstore.node.frontends.engines import listener
from volstore.node.frontends.engines.listener import Listening, NoAnswer, Request
from volstore.node.frontends.engines.names import Names, Order
from volstore.node.frontends.hold_store import CONTAINER, HoldKey
from volstore.node.frontends.holds import Holds
from volstore.node.registry import Refused, Registry
from volstore.node.work import RegistryUnavailable

MOUNT_SECONDS = 110.0
"""Docker waits 120 s for a Mount, and so does podman with our configuration."""
CHANGE_SECONDS = 25.0
"""The time limit for each step of a Create or a Remove. Docker waits 60 s for a Remove."""
ASK_SECONDS = 2.0
"""That for asking the registry about a name that the copy lacks. Each new local volume of Docker waits for it."""
RETRY_SECONDS = 60.0
"""Seconds for which a volume stays mounted for an engine that has stopped waiting, so that its next try succeeds."""
DETACH_SECONDS = 0.5
"""The pause between two tries to delete a disk that is still leaving its node."""
DEFAULT_CLASS = "default"
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
"""The names that both engines take."""


class _Body(msgspec.Struct, rename="pascal"):
    name: str
    id: str = msgspec.field(name="ID", default="")
    opts: dict[str, str] | None = None


class VolumePlugin:
    def __init__(self, listening: Listening, registry: Registry, names: Names, holds: Holds) -> None:
        self._listening = listening
        self._path = listening.socket.getsockname()
        self._registry = registry
        self._names = names
        self._namespace = names.namespace
        self._holds = holds

    def status(self) -> dict[str, Any]:
        return {
            "Socket": self._path,
            "SocketUnit": self._listening.of_unit,
            "Namespace": self._namespace,
            "Prefixes": [one.prefix for one in self._names.classes if one.prefix],
            "Refusal": self._names.refusal,
        }

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._names.run())
            await listener.serve(self._listening.socket, self._answer)

    async def _answer(self, request: Request) -> dict[str, Any]:
        """Raises Failed and NoAnswer."""
        match request.method.removeprefix("VolumeDriver."):
            case "Plugin.Activate":
                return {"Implements": ["VolumeDriver"]}
            case "Capabilities":
                return {"Capabilities": {"Scope": "global"}}
            case "List":
                return {"Volumes": [self._shown(name) for name in await self._list(request)]}
            case "Get":
                return {"Volume": await self._get(request)}
            case "Path":
                return {"Mountpoint": self._holds.directory(self._namespace, _body(request).name)}
            case "Create":
                await self._create(request)
            case "Mount":
                return {"Mountpoint": await self._mount(request)}
            case "Unmount":
                with contextlib.suppress(Failed):  # a repetition, without a body: the hold ends once it is unused
                    self._holds.end(self._key(_body(request)))
            case "Remove":
                await self._remove(request)
            case other:
                raise Failed(f"volstore's volume plugin has no method {other!r}")
        return {}

    def _key(self, body: _Body) -> HoldKey:
        return HoldKey(CONTAINER, body.id, self._namespace, body.name)

    def _wanted(self, name: str, order: Order | None, wait: float) -> Wanted:
        order = order or Order("")
        return Wanted(
            namespace=self._namespace,
            volume=name,
            path="",
            read_only=False,
            job="mount",
            wait=wait,
            volume_class=order.volume_class,
            size=order.size,
        )

    def _shown(self, name: str) -> dict[str, Any]:
        return {"Name": name, "Mountpoint": self._holds.directory(self._namespace, name)}

    async def _list(self, request: Request) -> list[str]:
        await self._names.catch_up(ASK_SECONDS)
        if not self._names.is_known:
            raise NoAnswer
        names = sorted(filter(_NAME.fullmatch, self._names.all()))
        if request.by_podman:  # `podman volume reload`
            self._names.note_podman(names, only=True)
        return names

    async def _get(self, request: Request) -> dict[str, Any]:
        try:
            name = _body(request).name
        except Failed:
            raise NoAnswer from None
        if not await self._exists(name, by_podman=request.by_podman):
            raise Failed(f"no such volume in namespace {self._namespace}")
        if request.by_podman and not self._names.podman_has(name):
            self._names.note_podman([name])
        return self._shown(name)

    async def _exists(self, name: str, *, by_podman: bool) -> bool:
        """For Docker, all names with a class's prefix do, so that none of them becomes a local volume."""
        names = self._names

        def is_known() -> bool:
            promised = names.podman_has(name) if by_podman else names.class_by_prefix(name)
            return bool(name in names or promised or self._holds.of(self._namespace, name))

        if is_known():
            return True
        if not name or _ANONYMOUS.fullmatch(name):
            return False
        await names.catch_up(ASK_SECONDS)
        if not names.is_known:
            raise NoAnswer
        return is_known() or names.being_created(name) is not None

    async def _create(self, request: Request) -> None:
        body = _body(request)
        name, options = body.name, body.opts or {}
        if _ANONYMOUS.fullmatch(name):
            raise Failed(
                "volstore makes no anonymous volumes, which nobody would find again: name each volume of the image, or "
                "give the driver for one volume only, with --mount type=volume,src=NAME,dst=PATH,volume-driver=volstore"
            )
        if not _NAME.fullmatch(name):
            raise Failed(f"{name!r} is no name for a volume: use letters, digits and _.-")
        if unknown := sorted(options.keys() - {"class", "size"}):
            raise Failed(f"volstore has no option {unknown[0]!r}: its options are class and size")
        try:
            size = parse_size(options["size"]) if "size" in options else 0
        except ValueError as error:
            raise Failed(f"option size: {error}") from None
        current = await self._names.catch_up(ASK_SECONDS)
        if name not in self._names:
            order = Order(options.get("class") or self._class_for(name, current=current), size)
            await self._holds.first_use.create(self._wanted(name, order, CHANGE_SECONDS))
            self._names.note_order(name, order)
        if request.by_podman:
            self._names.note_podman([name])

    def _class_for(self, name: str, *, current: bool) -> str:
        """The class of a new volume for which none is named. Raises Failed."""
        classes = [one.name for one in self._names.classes]
        if by_prefix := self._names.class_by_prefix(name):
            return by_prefix
        if DEFAULT_CLASS in classes:
            return DEFAULT_CLASS
        if len(classes) == 1:
            return classes[0]
        if classes:
            raise Failed(f"volume {name} needs the option class, one of: {', '.join(classes)}")
        if current:
            raise Failed(f"there is no volume {name}, and no class to make it from: see volstore class --help")
        raise Failed(f"volume {name} can't be made: {self._names.refusal or 'no server of the registry answers'}")

    async def _mount(self, request: Request) -> str:
        body = _body(request)
        order = self._names.ordered(body.name) or self._names.being_created(body.name)
        if order is None and body.name not in self._names and not request.by_podman:
            order = Order(self._names.class_by_prefix(body.name))
        key, wanted = self._key(body), self._wanted(body.name, order, MOUNT_SECONDS)
        try:
            directory = await self._take(key, wanted)
        except Failed:
            # Neither engine says whether a container only reads.
            if not await self._is_for_readers(body.name):
                raise
            directory = await self._take(key, dataclasses.replace(wanted, read_only=True))
        if request.hung_up():
            self._holds.end(key, linger=RETRY_SECONDS)
        return directory

    async def _take(self, key: HoldKey, wanted: Wanted) -> str:
        async with contextlib.aclosing(self._holds.take(key, wanted)) as steps:
            return [step.text async for step in steps][-1]

    async def _is_for_readers(self, name: str) -> bool:
        """Whether the volume is known to have no mode for writers."""
        try:
            volume = await self._read(f"/v1/volume/csi/{segment(name)}", ASK_SECONDS)
        except (Refused, RegistryUnavailable):
            return False
        return all(one["AccessMode"].endswith("reader-only") for one in volume["RequestedCapabilities"] or [volume])

    async def _read(self, path: str, seconds: float = CHANGE_SECONDS) -> Any:
        parameters = {"namespace": self._namespace}
        return (await self._registry.done("GET", path, parameters=parameters, seconds=seconds)).json

    async def _remove(self, request: Request) -> None:
        """The engine forgets the volume. It is deleted only if the registry says now that its class allows that."""
        name = _body(request).name
        await self._names.catch_up(ASK_SECONDS)
        if name in self._names and any(one.delete_on_remove for one in self._names.classes):
            try:
                if await self._may_delete(name):
                    await self._delete(name)
            except RegistryUnavailable as error:
                raise Failed(f"volume {name} may have to be deleted, and isn't yet: {error}") from None
            except Refused as error:
                if error.status != 404:
                    raise Failed(f"volume {name} isn't deleted: {error}") from None
        self._names.note_removal(name, by_podman=request.by_podman)

    async def _may_delete(self, name: str) -> bool:
        """Raises Refused and RegistryUnavailable."""
        try:
            its_class = (await self._read(f"/v1/volume/csi/{segment(name)}/disk"))["Class"]
        except Refused as error:
            order = self._names.being_created(name) or self._names.ordered(name)  # another host's may have been first
            if error.status != 404 or order is None:
                raise
            its_class = order.volume_class  # it is still being made
        return bool(its_class and (await self._read(f"/v1/class/{segment(its_class)}"))["DeleteOnRemove"])

    async def _delete(self, name: str) -> None:
        """Raises Failed, Refused and RegistryUnavailable."""
        await self._holds.release_unused(self._namespace, name, CHANGE_SECONDS)
        parameters = {"namespace": self._namespace, "wait": f"{CHANGE_SECONDS:g}s"}
        path, clock = f"/v1/volume/csi/{segment(name)}", asyncio.get_running_loop().time
        deadline = clock() + CHANGE_SECONDS
        while True:
            try:
                await self._registry.done("DELETE", f"{path}/delete", parameters=parameters, seconds=MOUNT_SECONDS)
                break
            except Refused as error:
                if error.status != 409 or clock() >= deadline or _is_claimed(await self._read(path)):
                    raise
            await asyncio.sleep(DETACH_SECONDS)
        await self._names.catch_up(ASK_SECONDS)


def _is_claimed(volume: dict[str, Any]) -> bool:
    return bool(volume["ReadAllocs"] or volume["WriteAllocs"])


def _body(request: Request) -> _Body:
    if not request.body:
        raise Failed("the request is empty, as after a restart of volstore's node agent: try again")
    try:
        return msgspec.json.decode(request.body, type=_Body)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Failed(f"the request can't be read: {error}") from None
