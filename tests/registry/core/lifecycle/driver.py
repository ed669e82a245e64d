"""A model of a CSI controller. Requests and answers are plain values.

By itself it behaves like the hostpath driver. Each of its quirks is something that a real driver does.
"""

from dataclasses import KW_ONLY, dataclass
from itertools import count

LARGEST = 1 << 40


class Refused(Exception):
    def __init__(self, code, message=""):
        super().__init__(code, message)
        self.code, self.message = code, message or code.lower()


@dataclass(eq=False)
class Stored:
    """A disk or a snapshot. `data` stands for its bytes; `torn`: its copy stopped halfway. `origin`: the disk or
    snapshot that it was copied from. `directory`: the one that the parameter `subDir` chose. `inconsistent`: files
    changed during the copy."""

    id: str
    name: str
    size: int
    source: str = ""
    data: str = ""
    torn: bool = False
    origin: Stored | None = None
    directory: str = ""
    inconsistent: bool = False


@dataclass(eq=False)
class Driver:
    topology: dict | None = None
    _: KW_ONLY
    prefix: str = ""
    ids_are_names: bool = False
    checks_sources: bool = False
    """A repeated copy is refused without its source."""
    polls: int = 0
    """How often a snapshot isn't ready."""
    one_space: bool = False
    """Disks and snapshots lie in one directory, so a delete removes both kinds under its name."""
    states_no_capacity: bool = False
    """It gives 0 for disks, and for snapshots the bytes in use."""
    takes_snapshots: bool = False
    """A disk's snapshots are destroyed with it."""
    shrinks: bool = False
    """An expansion sets the size that was asked for."""
    careless: bool = False
    """It makes the target of a copy before it looks for the source, and takes an empty snapshot of an unknown disk."""
    copies_keep_size: bool = False
    """A copy is as large as its source, whatever was asked for."""
    is_busy: bool = False
    """Files change during most snapshots, and the driver marks those."""
    full: bool = False

    def __post_init__(self):
        self.disks, self.snapshots, self.calls = {}, {}, []
        self._numbers, self._asked = count(1), {}

    def call(self, method, request):
        self.calls.append((method, request))
        return getattr(self, method)(request)

    def names(self):
        return sorted(disk.name for disk in self.disks.values())

    def _new(self, table, name, size, source="", data=""):
        id = name if self.ids_are_names else f"{self.prefix}id-{next(self._numbers)}"
        table[id] = Stored(id, name, size, source, data)
        return table[id]

    def _disk(self, id):
        if id not in self.disks:
            raise Refused("NOT_FOUND", f"volume id {id} does not exist in the volumes list")
        return self.disks[id]

    def _size(self, request):
        size = request.get("capacity_range", {}).get("required_bytes", 0)
        if size > LARGEST:
            raise Refused("OUT_OF_RANGE", f"Requested capacity {size} exceeds maximum allowed {LARGEST}")
        return size

    def CreateVolume(self, request):
        if len({"block" in one for one in request["volume_capabilities"]}) > 1:
            raise Refused("INVALID_ARGUMENT", "cannot have both block and mount access type")
        size, source = self._size(request), request.get("volume_content_source", {})
        snapshot_id = source.get("snapshot", {}).get("snapshot_id", "")
        source_id = snapshot_id or source.get("volume", {}).get("volume_id", "")
        disk = next((one for one in self.disks.values() if one.name == request["name"]), None)
        if disk is not None and (disk.size < size or (self.checks_sources and disk.source != source_id)):
            raise Refused("ALREADY_EXISTS")
        if disk is None:
            if self.full:
                raise Refused("RESOURCE_EXHAUSTED")
            if self.careless and source_id and source_id not in (self.snapshots if snapshot_id else self.disks):
                self._new(self.disks, request["name"], size, source_id).torn = True
            if snapshot_id and snapshot_id not in self.snapshots:
                raise Refused("NOT_FOUND", f"snapshot id {snapshot_id} does not exist in the snapshots list")
            copied = self.snapshots[snapshot_id] if snapshot_id else self._disk(source_id) if source_id else None
            if copied is not None and copied.size > size and not self.states_no_capacity:
                text = f"snapshot {source_id} size {copied.size} is greater than requested volume size {size}"
                raise Refused("INVALID_ARGUMENT", text)
            disk = self._new(self.disks, request["name"], size, source_id, copied.data if copied else "")
            disk.origin, disk.directory = copied, _directory(request["parameters"])
            if copied is not None and self.copies_keep_size:
                disk.size = copied.size
        volume = {"volume_id": disk.id, "capacity_bytes": self._stated(disk), "volume_context": request["parameters"]}
        return {"volume": volume | {"accessible_topology": [{"segments": self.topology}] if self.topology else []}}

    def DeleteVolume(self, request):
        if (disk := self.disks.get(request["volume_id"])) is not None:
            _remove(self.disks, lambda other: other is disk or (disk.directory and other.directory == disk.directory))
            _remove(self.snapshots, lambda snapshot: self.one_space and snapshot.name == disk.name)
            _remove(self.snapshots, lambda snapshot: self.takes_snapshots and snapshot.origin is disk)
        return {}

    def _stated(self, disk):
        return 0 if self.states_no_capacity else disk.size

    def ControllerExpandVolume(self, request):
        size, disk = self._size(request), self._disk(request["volume_id"])
        disk.size = size if self.shrinks else max(disk.size, size)
        return {"capacity_bytes": self._stated(disk), "node_expansion_required": True}

    def ValidateVolumeCapabilities(self, request):
        self._disk(request["volume_id"])
        return {"confirmed": {}}

    def CreateSnapshot(self, request):
        row = next((one for one in self.snapshots.values() if one.name == request["name"]), None)
        if row is not None and row.source != request["source_volume_id"]:
            raise Refused("ALREADY_EXISTS")
        if row is None and self.careless and request["source_volume_id"] not in self.disks:
            row = self._new(self.snapshots, request["name"], 0, request["source_volume_id"])
        elif row is None:
            disk = self._disk(request["source_volume_id"])
            row = self._new(self.snapshots, request["name"], disk.size, disk.id, disk.data)
            row.origin, row.inconsistent = disk, self.is_busy and len(self._asked) % 4 != 0
        self._asked[row.id] = self._asked.get(row.id, 0) + 1
        return {"snapshot": self._shown(row)}

    def _shown(self, row):
        return {
            "snapshot_id": row.id,
            "source_volume_id": row.source,
            "size_bytes": 1 if self.states_no_capacity else row.size,
            "creation_time": {"seconds": 1798261292},
            "ready_to_use": self._asked[row.id] > self.polls,
            **({"inconsistent": True} if row.inconsistent else {}),
        }

    def DeleteSnapshot(self, request):
        if (snapshot := self.snapshots.pop(request["snapshot_id"], None)) is not None:
            _remove(self.disks, lambda disk: self.one_space and disk.name == snapshot.name)
        return {}

    def ListVolumes(self, request):
        entries = [
            {"volume": {"volume_id": disk.id, "capacity_bytes": self._stated(disk)}} for disk in self.disks.values()
        ]
        return self._page(entries, request)

    def ListSnapshots(self, request):
        return self._page([{"snapshot": self._shown(row)} for row in self.snapshots.values()], request)

    def _page(self, entries, request):
        token = request["starting_token"] or "0"
        if not token.isdigit():
            raise Refused("ABORTED")
        end = int(token) + (request["max_entries"] or len(entries))
        return {"entries": entries[int(token) : end], "next_token": str(end) if end < len(entries) else ""}


def _remove(table, is_meant):
    for stored in list(filter(is_meant, table.values())):
        del table[stored.id]


def _directory(parameters):
    """As the driver for NFS fills it: a placeholder without its parameter stays as it is."""
    directory = parameters.get("subDir", "")
    for placeholder in ("pvc.metadata.name", "pvc.metadata.namespace", "pv.metadata.name"):
        if value := parameters.get(f"csi.storage.k8s.io/{placeholder.replace('.metadata.', '/')}"):
            directory = directory.replace(f"${{{placeholder}}}", value)
    return directory
