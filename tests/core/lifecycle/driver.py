"""A model of a CSI controller that behaves like the hostpath driver. Requests and answers are plain values."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count

LARGEST = 1 << 40


class Refused(Exception):
    def __init__(self, code, message=""):
        super().__init__(code, message)
        self.code, self.message = code, message or code.lower()


@dataclass
class Stored:
    """A disk or a snapshot. `data` stands for its bytes; `torn`: its copy stopped halfway."""

    id: str
    name: str
    size: int
    source: str = ""
    data: str = ""
    torn: bool = False


class Driver:
    """`ids_are_names`: as many drivers have it. `checks_sources`: a repeated copy is refused without its source.
    `polls`: how often a snapshot isn't ready."""

    def __init__(self, topology=None, *, prefix="", ids_are_names=False, checks_sources=False, polls=0):
        self.topology, self.ids_are_names, self.checks_sources = topology, ids_are_names, checks_sources
        self.polls = polls
        self.disks, self.snapshots, self.calls = {}, {}, []
        self._prefix, self._numbers, self._asked = prefix, count(1), {}

    def call(self, method, request):
        self.calls.append((method, request))
        return getattr(self, method)(request)

    def names(self):
        return sorted(disk.name for disk in self.disks.values())

    def _new(self, table, name, size, source="", data=""):
        id = name if self.ids_are_names else f"{self._prefix}id-{next(self._numbers)}"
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
            if snapshot_id and snapshot_id not in self.snapshots:
                raise Refused("NOT_FOUND", f"snapshot id {snapshot_id} does not exist in the snapshots list")
            copied = self.snapshots[snapshot_id] if snapshot_id else self._disk(source_id) if source_id else None
            if copied is not None and copied.size > size:
                text = f"snapshot {source_id} size {copied.size} is greater than requested volume size {size}"
                raise Refused("INVALID_ARGUMENT", text)
            disk = self._new(self.disks, request["name"], size, source_id, copied.data if copied else "")
        volume = {"volume_id": disk.id, "capacity_bytes": disk.size, "volume_context": request["parameters"]}
        return {"volume": volume | {"accessible_topology": [{"segments": self.topology}] if self.topology else []}}

    def DeleteVolume(self, request):
        self.disks.pop(request["volume_id"], None)
        return {}

    def ControllerExpandVolume(self, request):
        size, disk = self._size(request), self._disk(request["volume_id"])
        disk.size = max(disk.size, size)
        return {"capacity_bytes": disk.size, "node_expansion_required": True}

    def ValidateVolumeCapabilities(self, request):
        self._disk(request["volume_id"])
        return {"confirmed": {}}

    def CreateSnapshot(self, request):
        row = next((one for one in self.snapshots.values() if one.name == request["name"]), None)
        if row is not None and row.source != request["source_volume_id"]:
            raise Refused("ALREADY_EXISTS")
        if row is None:
            disk = self._disk(request["source_volume_id"])
            row = self._new(self.snapshots, request["name"], disk.size, disk.id, disk.data)
        self._asked[row.id] = self._asked.get(row.id, 0) + 1
        return {"snapshot": self._shown(row)}

    def _shown(self, row):
        return {
            "snapshot_id": row.id,
            "source_volume_id": row.source,
            "size_bytes": row.size,
            "creation_time": {"seconds": 1798261292},
            "ready_to_use": self._asked[row.id] > self.polls,
        }

    def DeleteSnapshot(self, request):
        self.snapshots.pop(request["snapshot_id"], None)
        return {}

    def ListVolumes(self, request):
        entries = [{"volume": {"volume_id": one.id, "capacity_bytes": one.size}} for one in self.disks.values()]
        return self._page(entries, request)

    def ListSnapshots(self, request):
        return self._page([{"snapshot": self._shown(row)} for row in self.snapshots.values()], request)

    def _page(self, entries, request):
        token = request["starting_token"] or "0"
        if not token.isdigit():
            raise Refused("ABORTED")
        end = int(token) + (request["max_entries"] or len(entries))
        return {"entries": entries[int(token) : end], "next_token": str(end) if end < len(entries) else ""}
