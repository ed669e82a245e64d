"""Joins the nodes' reports into one entry for each storage, and tells with the registry's help what takes its room.

Many nodes report a shared storage, and only one of them lists its contents. The plugins know disks and snapshots by
their IDs alone; only the registry knows that a disk is in the bin, or that a volume should have a disk.
"""

from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import NamedTuple

from volstore.registry.core.lifecycle import guards
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.rows import VolumeSnapshot
from volstore.registry.core.nodes.rows import Fingerprint
from volstore.registry.core.rules import lowered
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Topology, Volume
from volstore.registry.health.storage.storage_board import (
    CURRENT_SECONDS,
    SPACE,
    Contents,
    Items,
    Limit,
    Report,
    StorageBoard,
)

VOLUMES, SNAPSHOTS, BIN, KEPT = USES = "volumes", "snapshots", "bin", "kept"

_Place = frozenset[tuple[str, str]]
"""The segments of a topology."""
StorageKey = tuple[str, str, str]
"""The ID of the plugin, and either the ID of a shared storage or that of the only node."""


class Said(NamedTuple):
    """One node's report, made at the time `at`. It is current if it is recent and its node isn't down."""

    node_id: str
    report: Report
    at: float
    is_current: bool


class Storage(NamedTuple):
    """An export, a folder or a volume group. `said` has the report of each of its nodes, newest first."""

    plugin_id: str
    said: list[Said]

    @property
    def key(self) -> StorageKey:
        return self.plugin_id, self.said[0].report.shared_id, self.node_id

    @property
    def measured(self) -> Said:
        """The report whose figures are shown: the newest that has any, and a current one if there is one."""
        return max(self.said, key=lambda said: (said.is_current and bool(said.report.limits), said.is_current))

    @property
    def name(self) -> str:
        return self.measured.report.name

    @property
    def node_id(self) -> str:
        """The only node that has this storage; "" if the storage is shared."""
        return "" if self.said[0].report.shared_id else self.said[0].node_id

    @property
    def fullest(self) -> Limit | None:
        """The limit that is nearest to its end. None unless the figures are current."""
        said = self.measured
        return max(said.report.limits, key=attrgetter("fullness"), default=None) if said.is_current else None

    @property
    def space(self) -> Limit | None:
        return next((limit for limit in self.measured.report.limits if limit.kind == SPACE), None)

    @property
    def contents(self) -> Contents | None:
        """The newest list of disks and snapshots. It is outdated only if no current report has a list."""
        return self.current_contents or next(filter(None, (said.report.contents for said in self.said)), None)

    @property
    def current_contents(self) -> Contents | None:
        return next(filter(None, (said.report.contents for said in self.said if said.is_current)), None)


def _instance(state: State, plugin_id: str, node_id: str) -> Fingerprint | None:
    node = state.node(node_id)
    return None if node is None else node.node_plugins.get(plugin_id) or node.controller_plugins.get(plugin_id)


def is_registered(state: State, plugin_id: str, node_id: str) -> bool:
    return _instance(state, plugin_id, node_id) is not None


def _is_current(state: State, node_id: str, age: float) -> bool:
    node = state.node(node_id)
    return age < CURRENT_SECONDS and node is not None and node.status != "down"


def storages(board: StorageBoard, state: State, now: float) -> list[Storage]:
    """Each storage once. The reports of nodes that were removed, or that have given up the plugin, are left out."""
    found: dict[StorageKey, list[Said]] = {}
    for (plugin_id, node_id), (report, at, _) in sorted(board.all(now), key=lambda entry: -entry[1].at):
        said = Said(node_id, report, at, _is_current(state, node_id, now - at))
        # A node doesn't register a plugin that has never reached its storage, and only its report tells why.
        if is_registered(state, plugin_id, node_id) or (said.is_current and (report.faults or report.error)):
            key = plugin_id, report.shared_id, "" if report.shared_id else node_id
            found.setdefault(key, []).append(said)
    return [Storage(key[0], said) for key, said in sorted(found.items())]


def is_to_list(board: StorageBoard, state: State, plugin_id: str, node_id: str, now: float) -> bool:
    """Whether this node shall list the contents of its storage. The node that lists a shared storage keeps that job,
    because another node would have to measure everything again. If two nodes list it, the lower ID goes on."""
    own = board.get((plugin_id, node_id), now)
    if own is None or not own.usage.shared_id:
        return True
    return not any(
        report.contents is not None
        and (plugin, report.shared_id) == (plugin_id, own.usage.shared_id)
        and (other < node_id or own.usage.contents is None)
        and _is_current(state, other, now - at)
        for (plugin, other), (report, at, _) in board.all(now)
    )


# What takes a storage's room.


class Taker(NamedTuple):
    """A disk or a snapshot that the registry knows. `use` is one of USES. `bytes` is None until it was measured."""

    use: str
    row: Volume | VolumeSnapshot
    bytes: int | None
    inodes: int


def takers(state: State, storage: Storage, is_visible: Callable[[str], bool]) -> list[Taker]:
    """The storage's disks and snapshots in the namespaces that are visible."""
    if (contents := storage.contents) is None:
        return []
    found = [taker_of_disk(state, storage.plugin_id, id, contents.disks) for id in contents.disks]
    found += [taker_of_snapshot(state, storage.plugin_id, id, contents.snapshots) for id in contents.snapshots]
    return [taker for taker in found if taker is not None and is_visible(taker.row.namespace)]


def taker_of_disk(state: State, plugin_id: str, id: str, disks: Items) -> Taker | None:
    if (volume := lives.main_volume(state, plugin_id, id) or state.first_on_disk(plugin_id, id)) is not None:
        return Taker(VOLUMES, volume, *disks[id])
    if kept := state.kept.on_disk(plugin_id, id):
        return Taker(BIN if kept[-1].in_bin else KEPT, kept[-1].volume, *disks[id])
    return None


def taker_of_snapshot(state: State, plugin_id: str, id: str, snapshots: Items) -> Taker | None:
    snapshot = state.lifecycle.snapshot(plugin_id, id)
    return None if snapshot is None else Taker(SNAPSHOTS, snapshot, *snapshots[id])


# Which storage has a volume.


def _place(topology: Topology | None) -> _Place:
    return frozenset((lowered(key), value) for key, value in ((topology and topology.segments) or {}).items())


def _place_of(instance: Fingerprint | None) -> _Place:
    return _place(instance.node_info.accessible_topology if instance and instance.node_info else None)


class Homes:
    """Finds the storage on which a volume's disk must be, by the volume's topology."""

    def __init__(self, state: State, found: Iterable[Storage]) -> None:
        self._state = state
        self._by_place: dict[tuple[str, _Place], list[Storage]] = {}
        for storage in found:
            place = _place_of(_instance(state, storage.plugin_id, storage.measured.node_id))
            self._by_place.setdefault((storage.plugin_id, place), []).append(storage)
        self._plugin_ids = {plugin_id for plugin_id, _ in self._by_place}
        self._known: dict[tuple[str, int], Storage | None] = {}

    def of(self, volume: Volume) -> Storage | None:
        """None unless exactly one storage comes into question."""
        if volume.plugin_id not in self._plugin_ids:
            return None
        # Volumes with equal topologies mostly share one object, so each object is looked up only once.
        key = volume.plugin_id, id(volume.topologies)
        if key not in self._known:
            instances = () if volume.topologies else self._state.instances.nodes(key[0], self._state.node_rows.rows)
            places = {*map(_place, volume.topologies), *(_place_of(instance) for _, instance in instances)}
            found = self._by_place.get((volume.plugin_id, places.pop()), []) if len(places) == 1 else []
            self._known[key] = found[0] if len(found) == 1 else None
        return self._known[key]


def without_disks(state: State, homes: Homes, volumes: Iterable[Volume]) -> Iterator[tuple[Volume, Storage]]:
    """Yield those of the volumes whose storage lacks their disk. A list says nothing about a disk that was made after
    the list began, and a disk that is being deleted is meant to go. A volume without an external ID names no disk."""
    for volume in volumes:
        storage = homes.of(volume) if volume.external_id else None
        contents = storage.current_contents if storage is not None else None
        if storage is None or contents is None or volume.external_id in contents.disks:
            continue
        if is_older(state, volume, contents) and guards.barred(state, volume.plugin_id, volume.external_id) is None:
            yield volume, storage


def is_older(state: State, volume: Volume, contents: Contents) -> bool:
    """Whether the volume and its disk were there before the list began."""
    return max(volume.create_index, lives.born(state, volume.plugin_id, volume.external_id)) <= contents.listed_after
