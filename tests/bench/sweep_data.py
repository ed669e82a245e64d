"""The registries of the sweep. Volumes are drawn by their number, so a larger registry contains the smaller ones."""

import time
from collections import defaultdict
from itertools import batched
from random import Random

from msgspec.structs import replace

from tests.registry.core.machine import SECOND, Machine, allocation, fingerprint, node
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.classes.rows import Schedule
from volstore.registry.core.lifecycle.rows import FullDisk, VolumeSnapshot
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import ReportNode, SetNodeStatus
from volstore.registry.core.nodes.rows import NodeInfo, reported
from volstore.registry.core.schedules.rows import VolumeSchedule
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.rows import Saved, Target
from volstore.registry.core.volume_backups.settings import DAY, NIGHTLY
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Capability, Topology, Volume

NAMESPACES = {"default": 40, "shop": 25, "analytics": 20, "ci": 10, "search": 4, "lab": 1}
"""The share of the volumes that each namespace has, in percent."""
SAVED = ("default", "shop", "search")
PLUGINS = ("zonal", "local", "nfs")
NODES = [f"{number:08x}-bbbb-4222-8333-000000000003" for number in range(60)]
_WORDS = ("pg", "kafka", "cache", "uploads", "build", "es-data", "wal", "home")
_MOST_LISTED = 10_000
"""A node agent lists no more disks of one storage."""


def _zone(node_id: str) -> str:
    return "abc"[NODES.index(node_id) % 3]


UP = [id for id in NODES if _zone(id) != "c"]


def _topology(plugin_id: str, node_id: str) -> Topology | None:
    segments = {"zonal": {"zone": _zone(node_id)}, "local": {"host": node_id}}.get(plugin_id)
    return segments and Topology(segments)


def drawn(number: int) -> tuple[Volume, str]:
    """Return a volume, and a node that reaches it. The first is `db`, which all requests for one volume read."""
    draw = Random(number)
    id = f"{draw.choice(_WORDS)}-{draw.getrandbits(40):010x}-{number}" if number else "db"
    (namespace,) = draw.choices(list(NAMESPACES), list(NAMESPACES.values())) if number else ("default",)
    plugin_id, node_id = (draw.choice(PLUGINS), draw.choice(NODES)) if number else ("local", NODES[0])
    topology = _topology(plugin_id, node_id)
    volume = Volume(
        id,
        namespace=namespace,
        name=id,
        external_id=f"vol-{draw.getrandbits(64):016x}",
        plugin_id=plugin_id,
        topologies=(topology,) if topology else (),
        parameters=draw.choice(({}, {"type": "gp3"}, {"type": "io2", "iops": "4000"})),
        requested_capabilities=(Capability("single-node-writer", "file-system"),),
        requested_capacity_min=draw.choice((1, 10, 50, 200)) << 30,
    )
    return volume, node_id


def as_body(volume: Volume) -> dict[str, object]:
    return {
        "ID": volume.id,
        "Namespace": volume.namespace,
        "Name": volume.name,
        "ExternalID": volume.external_id,
        "PluginID": volume.plugin_id,
        "Topologies": [{"Segments": topology.segments} for topology in volume.topologies],
        "Parameters": volume.parameters,
        "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        "RequestedCapacityMin": volume.requested_capacity_min,
    }


class Site(Machine):
    """Sixty nodes in three zones, of which one is down. With `agents`, node agents run on the nodes."""

    def __init__(self, *, agents: bool) -> None:
        super().__init__()
        self.clock = time.time_ns()
        self.disks: dict[tuple[str, str], list[str]] = defaultdict(list)
        """The disks of each storage, by its plugin and the node that lists it."""
        self.mounted: dict[str, list[Volume]] = defaultdict(list)
        self.measured()
        for name in list(NAMESPACES)[1:]:
            self.done(PutNamespace(name))
        for number, id in enumerate(NODES):
            plugins = {
                plugin_id: fingerprint(node_info=NodeInfo(id=id, accessible_topology=_topology(plugin_id, id)))
                for plugin_id in PLUGINS
            }
            self.done(ReportNode(reported(node(id, name=f"host-{number}", node_plugins=plugins)), manages=agents))
            if id not in UP:
                self.done(SetNodeStatus(id, "down"))

    def do(self, command, **options):
        outcome = super().do(command, **options, time=time.time_ns())
        self.state.take_events()
        return outcome

    def fill(self, size: int) -> None:
        """Add volumes with backups, of which every 70th is mounted if its node is up, every 50th has a schedule and a
        snapshot, and every 200th is deregistered again. The rows that a driver or restic would cause are stored
        directly, because their commands would take many minutes."""
        state, in_half_a_day = self.state, (int(time.time()) + 43_200) % 86_400
        for name in SAVED:
            target = Target(
                namespace=name,
                address="/backups",
                secrets={"RESTIC_PASSWORD": "x"},
                schedule=NIGHTLY,
                at=in_half_a_day,
                edition=1,
            )
            state.volume_backups.targets.put(replace(target, is_read=True, planned_to=None))
        for numbers in batched(range(size), 1000, strict=False):
            some = {number: drawn(number) for number in numbers}
            self.done(RegisterVolumes(tuple(volume for volume, _ in some.values())))
            for number, (given, node_id) in some.items():
                volume = self.volume(given.id, given.namespace)
                self._give_a_past(number, volume, node_id)
                if number % 70 == 0 and node_id in UP:
                    self._claim(number, volume, node_id)
                elif number % 200 == 9:
                    self.done(DeregisterVolume(volume.namespace, volume.id))
        for id in UP:
            mounts = tuple(
                VolumeState(
                    row.plugin_id, row.external_id, True, (TargetState(row.claims[0].allocation_id, "published"),)
                )
                for row in state.attachments.on_node(id)
            )
            self.done(ReportAttachments(id, "boot", state.index, mounts))

    def _give_a_past(self, number: int, volume: Volume, node_id: str) -> None:
        state, disk = self.state, {"plugin_id": volume.plugin_id, "external_id": volume.external_id}
        owner = {"namespace": volume.namespace, "volume_id": volume.id}
        lister = {"local": node_id, "zonal": NODES[NODES.index(node_id) % 3], "nfs": NODES[0]}[volume.plugin_id]
        self.disks[volume.plugin_id, lister].append(volume.external_id)
        if volume.plugin_id == "local":
            made = FullDisk(**disk, **owner, csi_name=volume.id, class_name="fast", home=node_id, born=state.index)
            state.lifecycle.put_disk(made)
        if volume.namespace in SAVED and number % 20 != 7:
            catalogue.store(state, replace(catalogue.new_repository(state, volume), backups=(_backup(state, volume),)))
        if number % 50 == 0:
            weekly, now = Schedule(7 * DAY, 30 * DAY), state.log_time
            state.schedules.put(VolumeSchedule(**owner, schedule=weekly, due=now + DAY, begun=now))
            name = f"snap-{number}"
            state.lifecycle.put_snapshot(
                VolumeSnapshot(**disk, **owner, id=name, name=name, csi_name=name, ready=True, create_index=state.index)
            )

    def _claim(self, number: int, volume: Volume, node_id: str) -> None:
        id = allocation_id(number)
        self.done(PutAllocationsAnywhere((allocation(id, node_id=node_id, namespace=volume.namespace),)))
        self.done(ClaimVolume(volume.namespace, volume.id, id, WRITE, node_id))
        self.mounted[node_id].append(volume)

    def reports(self) -> list[tuple[str, dict[str, object]]]:
        """Return the targets and bodies of one round of the node agents' reports of usage and storage."""
        found: list[tuple[str, dict[str, object]]] = []
        for id, volumes in self.mounted.items():
            measures = []
            for volume in volumes:
                used = Random(volume.id).randrange(92)
                usage = {"TotalBytes": 100 << 20, "UsedBytes": used << 20, "AvailableBytes": (100 - used) << 20}
                measures.append({"PluginID": volume.plugin_id, "ExternalID": volume.external_id, "Usage": usage})
            found.append((f"/v1/node/{id}/usage", {"Volumes": measures}))
        for (plugin_id, id), disks in self.disks.items():
            contents = {
                "Disks": {disk: [1 << 20, 10] for disk in disks[:_MOST_LISTED]},
                "Snapshots": {},
                "ListedAfter": 0 if disks[_MOST_LISTED:] else self.state.index,
            }
            used = 85 if (plugin_id, id) == ("local", NODES[0]) else 40
            report = {"PluginID": plugin_id, "Name": "/srv", "SharedID": "" if plugin_id == "local" else id}
            report |= {"Limits": [{"Kind": "space", "Used": used << 34, "Available": (100 - used) << 34}]}
            if id in UP:
                found.append((f"/v1/node/{id}/storage-report", report | {"Contents": contents}))
        return found


def allocation_id(number: int) -> str:
    return f"{number:08x}-aaaa-4222-8333-000000000003"


def _backup(state: State, volume: Volume) -> Saved:
    """A backup from any time of the last day."""
    return Saved(
        id=volume.external_id[4:] * 4,
        time=state.stamp // SECOND - Random(volume.id).randrange(86_400),
        volume=volume.id,
        volume_class="",
        capacity=volume.requested_capacity_min,
        backup_pause="",
        size=1 << 20,
        files=10,
        consistent=True,
        listed_at=state.log_time,
    )
