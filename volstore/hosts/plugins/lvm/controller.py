"""The calls of CSI's controller service. All are idempotent, also after a crash and on another host."""

from typing import Any

from volstore.hosts.csi.requests import Range, Unsupported, confirmation, page, required, rpcs, segments_of, size_range
from volstore.hosts.csi.serving import Answer, Refusal
from volstore.hosts.plugins.lvm import NAME, file_systems, programs
from volstore.hosts.plugins.lvm.changes import Changes
from volstore.hosts.plugins.lvm.file_systems import EXT4, Capability, capability_of
from volstore.hosts.plugins.lvm.group import BLOCK, POOL, SNAPSHOT, VOLUME, Group, LogicalVolume
from volstore.hosts.plugins.lvm.space import size_in_words
from volstore.hosts.plugins.lvm.storage import Storage

SHARED_KEY, LOCAL_KEY = f"{NAME}/shared-group", f"{NAME}/pool"
DEFAULT_SIZE = 2**30
_OF_ORCHESTRATORS = "csi.storage.k8s.io/"


def topology_of(group: Group, *, shared: bool) -> dict[str, Any]:
    """A volume can be reached wherever its group is seen. Hosts that were cloned from one image have groups with the
    same UUID, so a group of one host goes by its pool, which was made later."""
    return {"segments": {SHARED_KEY: group.uuid} if shared else {LOCAL_KEY: group.volumes[POOL].uuid}}


class Controller:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def answers(self) -> dict[str, Answer]:
        """The served calls by name. A shared group has no snapshots, because LVM gives a wrong snapshot, and no error,
        if the volume is being written on another host."""
        of_thin_pools: dict[str, Answer] = {
            "CreateSnapshot": self.create_snapshot,
            "DeleteSnapshot": self.delete_snapshot,
            "ListSnapshots": self.list_snapshots,
        }
        return {
            "ControllerGetCapabilities": self.get_capabilities,
            "CreateVolume": self.create_volume,
            "DeleteVolume": self.delete_volume,
            "ControllerExpandVolume": self.expand_volume,
            "ValidateVolumeCapabilities": self.validate_volume_capabilities,
            "ListVolumes": self.list_volumes,
            **({} if self._storage.shared else of_thin_pools),
        }

    async def get_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        copies = () if self._storage.shared else ("CLONE_VOLUME", "CREATE_DELETE_SNAPSHOT", "LIST_SNAPSHOTS")
        return rpcs("CREATE_DELETE_VOLUME", "LIST_VOLUMES", "EXPAND_VOLUME", *copies)

    async def create_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        requested, wanted, capabilities = required(request, "name"), size_range(request), capabilities_in(request)
        content, stated_source = content_for(capabilities), request.get("volume_content_source")
        source_kind, source_name = self._source(stated_source)
        check_parameters(request)
        topology = topology_of(await self._storage.latest(), shared=self._storage.shared)
        requisite = request.get("accessibility_requirements", {}).get("requisite")
        if requisite and not any(topology["segments"].items() <= segments_of(place).items() for place in requisite):
            raise Refusal("RESOURCE_EXHAUSTED", f"this host's volume group {self._storage.name} isn't in the topology")

        async def create(changes: Changes) -> tuple[str, int]:
            group = changes.group
            if (made := group.requested_as(VOLUME, requested)) is not None:
                _check_is_as_requested(made, wanted, capabilities, source_name)
                return made.name, made.size
            if source_name:
                source = group.find(source_kind, source_name)
                for capability in capabilities:
                    capability.check(source.name, source.content)
                size = size_for(group.extent_size, wanted, smallest=source.size, usual=source.size)
                return await changes.copy(requested, size, source), size
            if content != BLOCK:
                programs.find(f"mkfs.{content}")
            size = size_for(group.extent_size, wanted, smallest=file_systems.SMALLEST[content], usual=DEFAULT_SIZE)
            return await changes.create(requested, size, content), size

        name, size = await self._storage.change(create)
        volume = {"volume_id": name, "capacity_bytes": size, "accessible_topology": [topology]}
        return {"volume": volume | ({"content_source": stated_source} if source_name else {})}

    def _source(self, stated: dict[str, Any] | None) -> tuple[str, str]:
        """The kind and the name of a new volume's source; both are empty if it has none."""
        if stated is None:
            return "", ""
        if self._storage.shared:
            raise Refusal("INVALID_ARGUMENT", "a shared volume group has no snapshots and no clones")
        if "snapshot" in stated:
            return SNAPSHOT, required(stated["snapshot"], "snapshot_id")
        return VOLUME, required(stated.get("volume", {}), "volume_id")

    async def delete_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        return await self._delete(VOLUME, required(request, "volume_id"))

    async def delete_snapshot(self, request: dict[str, Any]) -> dict[str, Any]:
        return await self._delete(SNAPSHOT, required(request, "snapshot_id"))

    async def _delete(self, kind: str, name: str) -> dict[str, Any]:
        async def delete(changes: Changes) -> None:
            if (found := changes.group.volumes.get(name)) is None:
                return
            if found.kind != kind:
                raise Refusal("FAILED_PRECONDITION", f"{changes.group.path(name)} is no {kind} that volstore made")
            await changes.remove(found)

        await self._storage.change(delete)
        return {}

    async def expand_volume(self, request: dict[str, Any]) -> dict[str, Any]:
        name, wanted = required(request, "volume_id"), size_range(request)
        if not any(wanted):
            raise Refusal("INVALID_ARGUMENT", "capacity_range is missing")

        async def expand(changes: Changes) -> int:
            volume = changes.group.find(VOLUME, name)
            if volume.size >= wanted.least:
                return volume.size
            size = size_for(changes.group.extent_size, wanted, smallest=volume.size, usual=volume.size)
            await changes.grow(volume, size)
            return size

        return {"capacity_bytes": await self._storage.change(expand), "node_expansion_required": True}

    async def create_snapshot(self, request: dict[str, Any]) -> dict[str, Any]:
        requested, source_name = required(request, "name"), required(request, "source_volume_id")

        async def take(changes: Changes) -> LogicalVolume:
            if (made := changes.group.requested_as(SNAPSHOT, requested)) is not None:
                return made
            name = await changes.snapshot(requested, changes.group.find(VOLUME, source_name))
            return (await self._storage.read()).find(SNAPSHOT, name)

        snapshot = await self._storage.change(take)
        if snapshot.source != source_name:
            raise Refusal("ALREADY_EXISTS", f"{snapshot.name} has this name, and is a snapshot of {snapshot.source}")
        return _snapshot(snapshot)

    async def list_snapshots(self, request: dict[str, Any]) -> dict[str, Any]:
        chosen = {
            name: snapshot
            for name, snapshot in (await self._storage.read()).own(SNAPSHOT).items()
            if request.get("snapshot_id") in (None, name) and request.get("source_volume_id") in (None, snapshot.source)
        }
        return page(request, chosen, _snapshot)

    async def list_volumes(self, request: dict[str, Any]) -> dict[str, Any]:
        group = await self._storage.read()
        reach = {"accessible_topology": [topology_of(group, shared=self._storage.shared)]}
        return page(
            request,
            group.own(VOLUME),
            lambda volume: {"volume": {"volume_id": volume.name, "capacity_bytes": volume.size, **reach}},
        )

    async def validate_volume_capabilities(self, request: dict[str, Any]) -> dict[str, Any]:
        name = required(request, "volume_id")
        required(request, "volume_capabilities")
        volume = (await self._storage.read()).find(VOLUME, name)
        try:
            for capability in capabilities_in(request):
                capability.check(volume.name, volume.content)
        except Unsupported as refusal:
            return {"message": refusal.text}
        return confirmation(request)


def capabilities_in(request: dict[str, Any]) -> list[Capability]:
    required(request, "volume_capabilities")
    return [capability_of(stated) for stated in request["volume_capabilities"]]


def content_for(capabilities: list[Capability]) -> str:
    """What a new empty volume with these capabilities contains."""
    contents = {capability.content for capability in capabilities}
    if BLOCK in contents and len(contents) > 1:
        raise Unsupported("a volume is a block device or a file system, not both")
    if len(contents - {""}) > 1:
        raise Unsupported("a volume has only one type of file system")
    return max(contents) or EXT4


def check_parameters(request: dict[str, Any], *known: str) -> None:
    takes = f"{', '.join(known)} and no other parameters" if known else "no parameters"
    for key in (*request.get("parameters", ()), *request.get("mutable_parameters", ())):
        if key not in known and not key.startswith(_OF_ORCHESTRATORS):
            text = f"this plugin takes {takes}, such as {key}; the file system is fs_type in mount_options"
            raise Refusal("INVALID_ARGUMENT", text)


def _check_is_as_requested(made: LogicalVolume, wanted: Range, capabilities: list[Capability], source: str) -> None:
    try:
        for capability in capabilities:
            capability.check(made.name, made.content)
    except Unsupported as refusal:
        raise Refusal("ALREADY_EXISTS", refusal.text) from None
    if made.source != source:
        raise Refusal("ALREADY_EXISTS", f"{made.name} has this name, and was made from {made.source or 'nothing'}")
    if made.size < wanted.least or 0 < wanted.most < made.size:
        raise Refusal("ALREADY_EXISTS", f"{made.name} has this name, and a size of {made.size} bytes")


def size_for(extent: int, wanted: Range, *, smallest: int, usual: int) -> int:
    """The size for a request, in whole extents. `usual` is the size if the request states no minimum."""
    least = wanted.least or min(usual, wanted.most // extent * extent if wanted.most else usual)
    size = -(-max(least, smallest) // extent) * extent
    if 0 < wanted.most < size:
        raise Refusal(
            "OUT_OF_RANGE",
            f"the volume needs at least {size} bytes, in extents of {size_in_words(extent)}, and the limit is "
            f"{wanted.most}",
        )
    return size


def _snapshot(snapshot: LogicalVolume) -> dict[str, Any]:
    described = {"snapshot_id": snapshot.name, "source_volume_id": snapshot.source, "size_bytes": snapshot.size}
    return {"snapshot": described | {"creation_time": {"seconds": snapshot.created}, "ready_to_use": True}}
