"""The directory plugin's CSI calls.

A node agent repeats a call whose outcome it doesn't know, so each call is idempotent, also after a crash. A call that
works in the folder first makes sure that the folder is there (local_folder.py, shared_folder.py).
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from volstore.common.text import bytes_text
from volstore.common.units import MAX_INT64
from volstore.hosts.csi import storage_report
from volstore.hosts.csi.requests import (
    Unsupported,
    confirmation,
    page,
    path_in,
    required,
    rpcs,
    segments_of,
    size_range,
)
from volstore.hosts.csi.serving import Answer, Refusal, plugin_info
from volstore.hosts.csi.storage_report import StorageReport
from volstore.hosts.csi.targets import remove_target
from volstore.hosts.plugins.dir import NAME, PROPERTIES, binds, files, loop_devices, trash, volumes
from volstore.hosts.plugins.dir.capabilities import Capability, capability_of
from volstore.hosts.plugins.dir.local_folder import LocalFolder
from volstore.hosts.plugins.dir.report import Reporter
from volstore.hosts.plugins.dir.room import ADVICE, Room
from volstore.hosts.plugins.dir.shared_folder import ROOT_IS_DENIED, RootIsDenied, SharedFolder
from volstore.hosts.plugins.dir.snapshots import Snapshot, Snapshots, snapshot_id
from volstore.hosts.plugins.dir.usage import Usage
from volstore.hosts.plugins.dir.volumes import Content, Volumes, is_block, kind_of, size_of
from volstore.linux.devices.loop_files import devices_of
from volstore.linux.mounts import mountinfo
from volstore.protocol.plugin_properties import INCONSISTENT, ONLY_FIND

log = logging.getLogger(__name__)

TOPOLOGY_KEY = f"{NAME}/node"
FOLDER_KEY = f"{NAME}/folder"
PROBE_SECONDS = 4.0
"""How long a probe waits for a shared folder. The node agent waits five seconds for a probe."""
CHECK_SECONDS = 20.0
"""How long another call waits for a shared folder, before it has changed anything."""
_IN_THE_FOLDER = (
    *("CreateVolume", "DeleteVolume", "ValidateVolumeCapabilities", "ListVolumes", "ControllerExpandVolume"),
    *("CreateSnapshot", "DeleteSnapshot", "ListSnapshots", "NodeStageVolume", "NodeExpandVolume"),
)
"""The calls that must see what other hosts have done in a shared folder."""

_NEED_SPACE = ("CreateVolume", "CreateSnapshot", "ControllerExpandVolume")
STATS_SECONDS = 2.0
"""How long NodeGetVolumeStats waits for a volume to be measured."""


class DirPlugin:
    """Serves the volumes below `root` on the node `node_id`.

    With `shared`, all nodes have the same folder on a network file system, so volumes aren't bound to this node. If
    the shared folder has an ID, volumes are bound to the nodes that have a folder with that ID.
    """

    def __init__(self, root: Path, node_id: str, *, shared: bool | SharedFolder = False) -> None:
        room = Room(root.resolve())
        self.volumes = Volumes(root, room)
        self.snapshots = Snapshots(root, room)
        self.node_id = node_id
        self.shared = SharedFolder(root) if shared is True else shared or None
        self._local = LocalFolder(root) if self.shared is None else None
        self._place = {TOPOLOGY_KEY: node_id} if self.shared is None else {}
        """The segments of the topology. A shared folder without an ID has no segments."""
        if self.shared is not None and self.shared.id:
            self._place = {FOLDER_KEY: self.shared.id}
        self._usage = Usage()
        self._reporter = Reporter(root, self.shared, self.volumes, self.snapshots, self._usage)
        self.stages = True
        """Whether callers must stage a volume first."""
        self._attaching = asyncio.Lock()
        """A call holds this while it changes loop devices, because two calls at once would attach a file twice."""
        self._changed: set[str] = set()
        self._copied: list[str] = []

    def answers(self) -> dict[str, Answer]:
        """The served calls by name."""
        answers: dict[str, Answer] = {
            "GetPluginInfo": self.get_plugin_info,
            "GetPluginCapabilities": self.get_plugin_capabilities,
            "Probe": self.probe,
            "ControllerGetCapabilities": self.controller_get_capabilities,
            "CreateVolume": self.create_volume,
            "DeleteVolume": self.delete_volume,
            "ValidateVolumeCapabilities": self.validate_volume_capabilities,
            "ListVolumes": self.list_volumes,
            "ControllerExpandVolume": self.controller_expand_volume,
            "CreateSnapshot": self.create_snapshot,
            "DeleteSnapshot": self.delete_snapshot,
            "ListSnapshots": self.list_snapshots,
            "NodeGetCapabilities": self.node_get_capabilities,
            "NodeGetInfo": self.node_get_info,
            "NodeStageVolume": self.node_stage_volume,
            "NodeUnstageVolume": self.node_unstage_volume,
            "NodePublishVolume": self.node_publish_volume,
            "NodeUnpublishVolume": self.node_unpublish_volume,
            "NodeExpandVolume": self.node_expand_volume,
            "NodeGetVolumeStats": self.node_get_volume_stats,
            **storage_report.answering(self._report),
        }
        for name in (*_IN_THE_FOLDER, "NodePublishVolume", "NodeGetVolumeStats"):
            answers[name] = partial(self._in_folder, name, answers[name])
        return answers

    async def _in_folder(self, name: str, answer: Answer, request: dict[str, Any]) -> dict[str, Any]:
        fresh = name in _IN_THE_FOLDER
        await self._reach_folder(fresh=fresh)
        try:
            response = await answer(request)
        except OSError as error:
            if error.errno in trash.FULL and name in _NEED_SPACE:
                raise Refusal("RESOURCE_EXHAUSTED", f"the storage is full ({error.strerror}): {ADVICE}") from None
            if isinstance(error, PermissionError) and self.shared is not None and name in _NEED_SPACE:
                raise Refusal("PERMISSION_DENIED", f"{error.strerror}: {ROOT_IS_DENIED}") from None
            raise
        if fresh:  # If the folder was unmounted during the call, a delete would have found nothing to do.
            await self._reach_folder(fresh=False)
        return response

    async def _reach_folder(self, *, fresh: bool) -> None:
        """Raises Refusal unless the folder is there and answers. With `fresh`, this host also drops what it has cached
        of a shared folder."""
        if self._local is not None:
            self._local.check()
        if self.shared is None:
            return
        try:
            await self.shared.check(CHECK_SECONDS)
        except TimeoutError as error:
            raise Refusal("UNAVAILABLE", str(error)) from None
        if fresh:
            await asyncio.to_thread(files.forget_cache, self.shared.path)

    async def _report(self, with_contents: bool) -> StorageReport:
        try:
            await self._reach_folder(fresh=False)
            report = await self._reporter.report(with_contents)
        except RootIsDenied, PermissionError:
            if self.shared is None:
                raise
            return self._reporter.bare(ROOT_IS_DENIED)
        await self._reach_folder(fresh=False)  # If the folder was unmounted meanwhile, all volumes would seem gone.
        return report

    async def get_plugin_info(self, request: dict[str, Any]) -> dict[str, Any]:
        storage = "" if self.shared is None else self.shared.export or str(self.shared.path)
        return plugin_info(NAME, replace(PROPERTIES, storage=storage))

    async def get_plugin_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        services = ["CONTROLLER_SERVICE"] + (["VOLUME_ACCESSIBILITY_CONSTRAINTS"] if self._place else [])
        expansion = {"volume_expansion": {"type": "ONLINE"}}
        return {"capabilities": [*({"service": {"type": service}} for service in services), expansion]}

    async def probe(self, request: dict[str, Any]) -> dict[str, Any]:
        """While the folder is missing, the answer is UNAVAILABLE. After that answer the node agent still releases
        volumes, which matters at a shutdown: systemd unmounts network file systems before the volumes are released."""
        if self._local is not None:
            self._local.check()
        try:
            if self.shared is not None:
                await self.shared.check(PROBE_SECONDS)
        except TimeoutError as error:
            raise Refusal("DEADLINE_EXCEEDED", str(error)) from None
        return {"ready": {"value": True}}

    async def controller_get_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        return rpcs(
            *("CREATE_DELETE_VOLUME", "LIST_VOLUMES", "CLONE_VOLUME", "EXPAND_VOLUME"),
            *("CREATE_DELETE_SNAPSHOT", "LIST_SNAPSHOTS"),
        )

    async def node_get_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        return rpcs("STAGE_UNSTAGE_VOLUME", "EXPAND_VOLUME", "GET_VOLUME_STATS", "VOLUME_CONDITION")

    async def node_get_info(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"node_id": self.node_id, **({"accessible_topology": {"segments": self._place}} if self._place else {})}

    def _described(self, path: Path) -> dict[str, Any]:
        reach = {"accessible_topology": [{"segments": self._place}]} if self._place else {}
        marked = {"volume_context": {INCONSISTENT: "true"}} if volumes.is_inconsistent(path) else {}
        return {"volume_id": path.name, "capacity_bytes": size_of(path), **reach, **marked}

    async def create_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        name = required(request, "name")
        if ONLY_FIND in request.get("parameters", {}):
            return await self._find_volume(name)
        kinds = {capability.block for capability in _capabilities(request)}
        if len(kinds) > 1:
            raise Refusal("INVALID_ARGUMENT", "a volume is a block device or a file system, not both")
        if request.get("mutable_parameters"):
            raise Refusal("INVALID_ARGUMENT", "there are no mutable_parameters here")
        block, wanted, source = kinds.pop(), size_range(request), request.get("volume_content_source")
        requisite = request.get("accessibility_requirements", {}).get("requisite")
        if requisite and not any(self._place.items() <= segments_of(topology).items() for topology in requisite):
            place = ", ".join(self._place.values())
            raise Refusal("RESOURCE_EXHAUSTED", f"volumes are made on {place} only, which isn't requisite")
        origin, find = self._source(source) if source is not None else ("", lambda: None)
        with self._changing(*(f"volume {id}" for id in volumes.ids_for(name)), reading=origin):
            path = self.volumes.made(name, block=block, wanted=wanted, source=origin)
            if path is None:
                for named in self.volumes.named(name):  # A half copy must go even if its source is gone by now.
                    await files.discard_unfinished(named)
                path = await self.volumes.create(name, block=block, wanted=wanted, source=origin, content=find())
        return {"volume": self._described(path) | ({"content_source": source} if source else {})}

    async def _find_volume(self, name: str) -> dict[str, Any]:
        with self._changing(*(f"volume {id}" for id in volumes.ids_for(name))):
            for path in self.volumes.named(name):
                await files.discard_unfinished(path)
                if files.found_at(path):
                    return {"volume": self._described(path)}
        raise Refusal("NOT_FOUND", f"there is no volume {name!r}")

    def _source(self, source: dict[str, Any]) -> tuple[str, Callable[[], Content | None]]:
        """A new volume's source in words, and a function that finds its content. Finding it comes later, because a
        repeated call must succeed although the source has been deleted since."""
        if "snapshot" in source:
            id = required(source["snapshot"], "snapshot_id")
            return f"snapshot {id}", partial(self.snapshots.content, id)
        id = _volume_id(source.get("volume", {}))
        return _volume(id), partial(self.volumes.content, id)

    @contextmanager
    def _changing(self, *changed: str, reading: str = "") -> Iterator[None]:
        """Reserve the volumes or snapshots that a call changes, and the source that it is `reading`. Several calls may
        copy one source at once. Raises Refusal if a running call is in the way."""
        for subject in (*changed, reading):
            if subject in self._changed or (subject in changed and subject in self._copied):
                raise Refusal("ABORTED", f"another call about {subject} is running")
        self._changed.update(changed)
        self._copied.append(reading)
        try:
            yield
        finally:
            self._changed.difference_update(changed)
            self._copied.remove(reading)

    async def delete_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id = _volume_id(request)
        with self._changing(_volume(volume_id)):
            async with self._attaching if volume_id.endswith(".img") else nullcontext():
                await self.volumes.delete(volume_id)
        self._usage.forget(volume_id)
        return {}

    async def controller_expand_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id, wanted = _volume_id(request), size_range(request)
        if not any(wanted):
            raise Refusal("INVALID_ARGUMENT", "capacity_range is missing")
        path = self.volumes.find(volume_id)
        with self._changing(_volume(volume_id)):
            self.volumes.expand(path, wanted)
        return {"capacity_bytes": size_of(path), "node_expansion_required": is_block(path)}

    async def create_snapshot(self, request: dict[str, Any]) -> dict[str, Any]:
        id, volume_id = snapshot_id(required(request, "name")), required(request, "source_volume_id")
        with self._changing(f"snapshot {id}", reading=_volume(volume_id)):
            made = self.snapshots.get(id)
            if made is None:
                await self.snapshots.discard_unfinished(id)  # A half copy must go even if its source is gone by now.
                if ONLY_FIND in request.get("parameters", {}):
                    raise Refusal("NOT_FOUND", f"there is no snapshot {id!r}")
                made = await self.snapshots.create(id, volume_id, self.volumes.content(volume_id))
        if made.volume_id != volume_id:
            raise Refusal("ALREADY_EXISTS", f"{id} is a snapshot of {made.volume_id}")
        return _snapshot(made)

    async def delete_snapshot(self, request: dict[str, Any]) -> dict[str, Any]:
        id = required(request, "snapshot_id")
        with self._changing(f"snapshot {id}"):
            await self.snapshots.delete(id)
        return {}

    async def list_snapshots(self, request: dict[str, Any]) -> dict[str, Any]:
        id, volume_id = request.get("snapshot_id"), request.get("source_volume_id")
        found = [self.snapshots.get(id)] if id else self.snapshots.all()
        chosen = {snapshot.id: snapshot for snapshot in found if snapshot and volume_id in (None, snapshot.volume_id)}
        return page(request, chosen, _snapshot)

    async def validate_volume_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id = _volume_id(request)
        try:
            for capability in _capabilities(request):
                self._fitting(volume_id, capability)
        except Unsupported as refusal:
            self.volumes.find(volume_id)
            return {"message": refusal.text}
        return confirmation(request)

    async def list_volumes(self, request: dict[str, Any]) -> dict[str, Any]:
        found = {path.name: path for path in self.volumes.all()}
        return page(request, found, lambda path: {"volume": self._described(path)})

    async def node_stage_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id = _volume_id(request)
        path_in(request, "staging_target_path")
        capability = capability_of(request.get("volume_capability"))
        async with self._attaching:
            path = self._fitting(volume_id, capability)
            if is_block(path):
                await loop_devices.attach(path, read_only="ro" in capability.flags)
        return {}

    async def node_unstage_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id = _volume_id(request)
        path_in(request, "staging_target_path")
        if self.shared is not None and not is_block(Path(volume_id)):
            return {}  # staging has done nothing for a directory, and the folder may be away
        await self._reach_folder(fresh=False)
        path = self.volumes.find(volume_id)
        if is_block(path):
            async with self._attaching:
                devices = devices_of(path)
                # A bind with nodev is left from an earlier device of this name, and the node agent has blocked it.
                table = [mount for mount in mountinfo.read() if "nodev" not in mount.options]
                names = {f"/{device.removeprefix('/dev/')}" for device in devices}
                if any(mount.fs_type == "devtmpfs" and mount.root in names for mount in table):
                    raise Refusal("FAILED_PRECONDITION", f"{path.name} is still published")
                await loop_devices.detach(path)
            if self.shared is not None:
                await asyncio.to_thread(files.sync, path)  # the next host must find all that was written
        return {}

    async def node_publish_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id, target = _volume_id(request), path_in(request, "target_path")
        capability = capability_of(request.get("volume_capability"), read_only=request.get("readonly", False))
        path = self._fitting(volume_id, capability)
        if self.stages and not request.get("staging_target_path"):
            raise Refusal("FAILED_PRECONDITION", "staging_target_path is missing")
        for number in capability.ignored:  # The flag isn't shown: it may hold a password.
            log.warning("Warning: mount flag %d of %s means nothing to a bind mount, and is ignored", number, volume_id)
        if not is_block(path):
            binds.publish(path, target, capability)
            return {}
        async with self._attaching:
            if not devices_of(path):
                raise Refusal("FAILED_PRECONDITION", f"{path.name} must be staged first")
            binds.publish(Path(await loop_devices.attach(path, read_only="ro" in capability.flags)), target, capability)
        return {}

    async def node_unpublish_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        _volume_id(request)
        target = path_in(request, "target_path")
        if self.shared is not None:
            await binds.write_back(target)
        remove_target(target)
        return {}

    async def node_expand_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id, shown, wanted = _volume_id(request), required(request, "volume_path"), size_range(request)
        path = self.volumes.find(volume_id)
        binds.must_be_mounted(shown)
        if 0 < size_of(path) < wanted.least:
            raise Refusal("OUT_OF_RANGE", f"{path.name} has {size_of(path)} bytes: the controller must expand it first")
        async with self._attaching:
            await loop_devices.follow_size(path)
        return {"capacity_bytes": size_of(path)}

    async def node_get_volume_stats(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id = _volume_id(request)
        binds.must_be_mounted(required(request, "volume_path"))
        try:
            path = self.volumes.find(volume_id)
        except Refusal:
            return {"volume_condition": {"abnormal": True, "message": f"{volume_id} was removed while it was mounted"}}
        size = size_of(path)
        if is_block(path):
            return {"usage": [{"unit": "BYTES", "total": size}], "volume_condition": {}}
        measured = await self._usage.current(path, wait_seconds=STATS_SECONDS)
        if measured is None:
            return {"volume_condition": {}}
        used, inodes = measured
        holder = await asyncio.to_thread(os.statvfs, path)
        # Amazon's EFS reports almost the largest number that CSI can carry as its free space.
        room = min(holder.f_bavail * holder.f_frsize, MAX_INT64 - used)
        room = max(0, min(room, size - used)) if size else room
        usage = [{"unit": "BYTES", "total": size or used + room, "used": used, "available": room}]
        if holder.f_files:  # SMB and btrfs have no limit for inodes, and report 0 free ones.
            free = min(holder.f_favail, MAX_INT64 - inodes)
            usage.append({"unit": "INODES", "total": inodes + free, "used": inodes, "available": free})
        outgrown = {"abnormal": True, "message": f"it holds more than its capacity of {bytes_text(size)}"}
        return {"usage": usage, "volume_condition": outgrown if 0 < size < used else {}}

    def _fitting(self, volume_id: str, capability: Capability) -> Path:
        """The volume of a request. It must be of the requested kind."""
        path = self.volumes.find(volume_id)
        if capability.block != is_block(path):
            raise Unsupported(f"{path.name} is a {kind_of(path)}")
        return path


def _volume(volume_id: str) -> str:
    """A volume in words. The directory NAME and the block device NAME.img get the same words, so that two calls can't
    make both at once."""
    return f"volume {volume_id.removesuffix('.img')}"


def _snapshot(snapshot: Snapshot) -> dict[str, Any]:
    seconds, nanos = divmod(snapshot.created, 10**9)
    described = {
        "snapshot_id": snapshot.id,
        "source_volume_id": snapshot.volume_id,
        "size_bytes": snapshot.size,
        "ready_to_use": True,
        **({"inconsistent": True} if snapshot.inconsistent else {}),
    }
    return {"snapshot": described | {"creation_time": {"seconds": seconds, "nanos": nanos}}}


def _capabilities(request: dict[str, Any]) -> list[Capability]:
    if not request.get("volume_capabilities"):
        raise Refusal("INVALID_ARGUMENT", "volume_capabilities is empty")
    return [capability_of(stated) for stated in request["volume_capabilities"]]


def _volume_id(request: dict[str, Any]) -> str:
    return required(request, "volume_id")
