"""The tables of operations, disks, snapshots and questions, with their indexes."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from operator import attrgetter
from typing import Any, Generic, TypeVar

from sortedcontainers import SortedList

from volstore.core.lifecycle.rows import (
    ASSIGNED,
    CLEAN_UP,
    CREATE,
    DELETE_SNAPSHOT,
    DELETE_VOLUME,
    LEAKED,
    NEVER,
    OPERATION,
    QUEUED,
    REMOVE_SNAPSHOT,
    SNAPSHOT,
    VOLUME_SNAPSHOT,
    Disk,
    FullDisk,
    FullOperation,
    FullSnapshot,
    Question,
    VolumeOperation,
    VolumeSnapshot,
    snapshot_key,
)
from volstore.core.store.rows import Note, Rows
from volstore.core.store.tables import Sizes, Stored, Table, grown
from volstore.core.store.tombstones import Tombstones
from volstore.core.volumes.rows import Volume

Row = TypeVar("Row")
_DEEPEST = 32
"""The most parents of a disk's directory that are indexed."""


class _Index(Generic[Row]):
    """Rows by any number of keys each. They come in `order`, which must not depend on when they were added: a member
    that loaded a snapshot has added them in another order."""

    __slots__ = ("_keys", "_order", "_rows")

    def __init__(self, keys: Callable[[Row], Iterable[Hashable]], order: Callable[[Row], Any]) -> None:
        self._keys, self._order = keys, order
        self._rows: dict[Hashable, dict[Any, Row]] = {}

    def follow(self, old: Row | None, new: Row | None) -> None:
        if old is not None:
            for key in self._keys(old):
                del self._rows[key][self._order(old)]
                if not self._rows[key]:
                    del self._rows[key]
        if new is not None:
            for key in self._keys(new):
                self._rows.setdefault(key, {})[self._order(new)] = new

    def __call__(self, *key: object) -> list[Row]:
        rows = self._rows.get(key)
        return [rows[place] for place in sorted(rows)] if rows else []

    def count(self, *key: object) -> int:
        return len(self._rows.get(key, ()))

    def around(self, plugin_id: str, directory: str) -> list[Row]:
        """The rows in this directory, above it and below it."""
        above = (row for path in (*_parents(directory), directory) for row in self("directory", plugin_id, path))
        return [*above, *self("below", plugin_id, directory)]


class _Unfinished(Sizes):
    """The bytes of the operations that haven't ended."""

    def add(self, row: Any, size: int) -> None:
        if not row.ended:
            super().add(row, size)


def yields(operation: VolumeOperation) -> bool:
    """Whether the operation lets those go first for which somebody waits: a schedule's do, since level 10."""
    return operation.scheduled and isinstance(operation, FullOperation)


def _parents(directory: str) -> list[str]:
    steps = directory.split("/", _DEEPEST)
    return ["/".join(steps[:count]) for count in range(1, len(steps))]


def _directory_keys(plugin_id: str, directory: str) -> Iterator[Hashable]:
    if directory:
        yield "directory", plugin_id, directory
        yield from (("below", plugin_id, parent) for parent in _parents(directory))


def _operation_keys(one: VolumeOperation) -> Iterator[Hashable]:
    plugin = one.plugin_id
    yield "about", one.namespace, one.volume_id
    if one.csi_name:
        yield "name", plugin, one.of_snapshot, one.csi_name
    if one.call == DELETE_VOLUME or one.offline:
        yield "bars", plugin, one.external_id
    if one.call == REMOVE_SNAPSHOT:
        yield "drops", plugin, one.snapshot_id
    if one.state == LEAKED:
        yield ("leaked",)
    if one.ended:
        return
    yield ("unfinished",)
    yield "namespace", one.namespace
    yield "volume", one.namespace, one.volume_id
    if one.kind == CREATE and one.class_name:
        yield "class", one.class_name
    if one.kind == CREATE and isinstance(one, FullOperation):
        yield from _directory_keys(plugin, one.directory)
    if one.kind == SNAPSHOT:
        yield "snapshot", plugin, one.namespace, one.name
    if one.state == ASSIGNED:
        yield "node", one.executor
        yield "running", plugin
        if yields(one):
            yield "yielding", plugin
        if one.external_id:
            yield "running", plugin, one.external_id
    if one.kind == DELETE_SNAPSHOT or (one.kind == CLEAN_UP and one.rounds):
        return
    if one.external_id:
        yield "disk", plugin, one.external_id
    if one.volume is not None and one.volume.clone_id:
        yield "disk", plugin, one.volume.clone_id, "copied"
    if one.volume is not None and one.volume.snapshot_id:
        yield "restores", plugin, one.volume.snapshot_id


def _disk_keys(disk: Disk) -> Iterator[Hashable]:
    if disk.csi_name:
        yield "name", disk.plugin_id, disk.csi_name
    if disk.class_name:
        yield "class", disk.class_name
    if disk.expand_error:
        yield ("failing",)
    if isinstance(disk, FullDisk):
        yield from _directory_keys(disk.plugin_id, disk.directory)


def _snapshot_keys(row: VolumeSnapshot) -> Iterator[Hashable]:
    yield "csi-name", row.plugin_id, row.csi_name
    yield "name", row.plugin_id, row.namespace, row.name
    yield "volume", row.namespace, row.volume_id
    yield "namespace", row.namespace
    yield "disk", row.plugin_id, row.external_id


def _due(one: VolumeOperation) -> int:
    """When log time must look at it; 0: never."""
    if one.state == QUEUED:
        return 0 if one.not_before == NEVER else one.not_before
    return one.lease_until if one.state == ASSIGNED else one.forget_at


class Lifecycle:
    """Each table is absent from the state's bytes while it is empty. Lists of operations are oldest first."""

    def __init__(self, tombstones: Tombstones, note: Note) -> None:
        self.waiting_sizes = _Unfinished()
        self.operations = Rows(
            OPERATION,
            "volume-ops",
            VolumeOperation,
            attrgetter("id"),
            tombstones,
            note,
            grown(VolumeOperation, FullOperation),
            self.waiting_sizes,
        )
        self.snapshot_sizes = Sizes()
        self.snapshots = Rows(
            VOLUME_SNAPSHOT,
            "volume-snapshots",
            VolumeSnapshot,
            attrgetter("key"),
            tombstones,
            note,
            grown(VolumeSnapshot, FullSnapshot),
            self.snapshot_sizes,
        )
        self.disks: Table[tuple[str, str], Disk] = Table(
            "disks", Disk, attrgetter("plugin_id", "external_id"), grown(Disk, FullDisk)
        )
        self.questions: Table[str, Question] = Table("questions", Question, attrgetter("id"))
        self._operations: _Index[VolumeOperation] = _Index(_operation_keys, attrgetter("create_index", "id"))
        self._disks: _Index[Disk] = _Index(_disk_keys, attrgetter("plugin_id", "external_id"))
        self._snapshots: _Index[VolumeSnapshot] = _Index(_snapshot_keys, attrgetter("create_index", "key"))
        self._pages: dict[str, SortedList[str]] = {}
        self._ready: dict[str, SortedList[tuple[bool, int, str]]] = {}
        self._timers: SortedList[tuple[int, str]] = SortedList()
        self._ended: SortedList[tuple[int, int, str]] = SortedList()

    # Operations.

    def unfinished(self) -> list[VolumeOperation]:
        return self._operations("unfinished")

    def has_unfinished(self) -> bool:
        return bool(self._operations.count("unfinished"))

    def leaked(self) -> list[VolumeOperation]:
        return self._operations("leaked")

    def about(self, namespace: str, volume_id: str) -> list[VolumeOperation]:
        """The volume's operations, ended ones too."""
        return self._operations("about", namespace, volume_id)

    def unfinished_of(self, namespace: str, volume_id: str) -> list[VolumeOperation]:
        return self._operations("volume", namespace, volume_id)

    def unfinished_in(self, namespace: str) -> int:
        return self._operations.count("namespace", namespace)

    def all_unfinished_in(self, namespace: str) -> list[VolumeOperation]:
        return self._operations("namespace", namespace)

    def creating(self, namespace: str, volume_id: str) -> VolumeOperation | None:
        return next((one for one in self.unfinished_of(namespace, volume_id) if one.kind == CREATE), None)

    def creates_of_class(self, name: str) -> list[VolumeOperation]:
        return self._operations("class", name)

    def creates_around(self, plugin_id: str, directory: str) -> list[VolumeOperation]:
        return self._operations.around(plugin_id, directory)

    def taking(self, plugin_id: str, namespace: str, name: str) -> VolumeOperation | None:
        """The unfinished operation that takes the snapshot of this name."""
        return next(iter(self._operations("snapshot", plugin_id, namespace, name)), None)

    def on_disk(self, plugin_id: str, external_id: str) -> list[VolumeOperation]:
        """The unfinished operations that need the disk, but for its clones."""
        return self._operations("disk", plugin_id, external_id)

    def cloning(self, plugin_id: str, external_id: str) -> list[VolumeOperation]:
        return self._operations("disk", plugin_id, external_id, "copied")

    def restoring(self, plugin_id: str, snapshot_id: str) -> list[VolumeOperation]:
        return self._operations("restores", plugin_id, snapshot_id)

    def barring(self, plugin_id: str, external_id: str, now: int) -> VolumeOperation | None:
        """The delete or offline expansion because of which nobody may use the disk."""
        return _holding(self._operations("bars", plugin_id, external_id), now)

    def dropping(self, plugin_id: str, snapshot_id: str, now: int) -> VolumeOperation | None:
        return _holding(self._operations("drops", plugin_id, snapshot_id), now)

    def naming(self, plugin_id: str, csi_name: str, now: int, *, snapshot: bool) -> VolumeOperation | None:
        return _holding(self._operations("name", plugin_id, snapshot, csi_name), now)

    def holding_disk_name(self, plugin_id: str, csi_name: str, now: int) -> list[VolumeOperation]:
        return [one for one in self._operations("name", plugin_id, False, csi_name) if one.holds(now)]

    def assigned_to(self, node_id: str) -> list[VolumeOperation]:
        return self._operations("node", node_id)

    def running(self, plugin_id: str, *external_id: str) -> int:
        """The number of the plugin's assigned operations, or of those on one disk."""
        return self._operations.count("running", plugin_id, *external_id)

    def running_for_schedules(self, plugin_id: str) -> int:
        return self._operations.count("yielding", plugin_id)

    def ready(self, plugin_id: str) -> Iterator[VolumeOperation]:
        """The queued operations that needn't rest, those of schedules last. Change none while you read them."""
        return (self.operations.rows[id] for _, _, id in self._ready.get(plugin_id, ()))

    def next_due(self) -> int | None:
        """The log time of the next retry, end of a lease, or removal."""
        question = next(iter(self.questions), None)
        times = [due for due, _ in self._timers[:1]] + ([question.until] if question else [])
        return min(times, default=None)

    def first_due(self, now: int) -> VolumeOperation | None:
        return self.operations.rows[self._timers[0][1]] if self._timers and self._timers[0][0] <= now else None

    def oldest_beyond(self, most: int) -> VolumeOperation | None:
        """The operation that ended first, if more than `most` have ended."""
        return self.operations.rows[self._ended[0][2]] if len(self._ended) > most else None

    def store(self, operation: VolumeOperation) -> None:
        self._follow(self.operations.store(operation), operation)

    def store_quietly(self, operation: VolumeOperation) -> None:
        """For a change that no reader sees."""
        self._follow(self.operations.put(operation), operation)

    def forget(self, id: str, index: int) -> None:
        self._follow(self.operations.delete(id, index), None)

    def _follow(self, old: VolumeOperation | None, new: VolumeOperation | None) -> None:
        self._operations.follow(old, new)
        for one, change in ((old, SortedList.remove), (new, SortedList.add)):
            if one is None:
                continue
            if _due(one):
                change(self._timers, (_due(one), one.id))
            if one.forget_at:
                change(self._ended, (one.forget_at, one.modify_index, one.id))
            if one.state == QUEUED and not one.not_before:
                change(self._ready.setdefault(one.plugin_id, SortedList()), (yields(one), one.create_index, one.id))
                if not self._ready[one.plugin_id]:
                    del self._ready[one.plugin_id]

    # Disks.

    def disk_of(self, volume: Volume) -> Disk | None:
        return self.disks.get((volume.plugin_id, volume.external_id))

    def disk_named(self, plugin_id: str, csi_name: str) -> Disk | None:
        return next(iter(self._disks("name", plugin_id, csi_name)), None)

    def disks_of_class(self, name: str) -> list[Disk]:
        """Also those whose volume is deregistered."""
        return self._disks("class", name)

    def disks_around(self, plugin_id: str, directory: str) -> list[Disk]:
        return self._disks.around(plugin_id, directory)

    def failing_expansions(self) -> list[Disk]:
        return self._disks("failing")

    def put_disk(self, disk: Disk) -> None:
        self._disks.follow(self.disks.put(disk), disk)

    def remove_disk(self, disk: Disk) -> None:
        self._disks.follow(self.disks.remove((disk.plugin_id, disk.external_id)), None)

    # Snapshots of volumes.

    def snapshot(self, plugin_id: str, id: str) -> VolumeSnapshot | None:
        return self.snapshots.get(snapshot_key(plugin_id, id))

    def snapshot_named(self, plugin_id: str, namespace: str, name: str) -> VolumeSnapshot | None:
        return next(iter(self._snapshots("name", plugin_id, namespace, name)), None)

    def has_csi_name(self, plugin_id: str, csi_name: str) -> bool:
        return bool(self._snapshots.count("csi-name", plugin_id, csi_name))

    def snapshots_of(self, namespace: str, volume_id: str) -> list[VolumeSnapshot]:
        """Oldest first. Also those of an earlier volume with this ID: lives.py tells them apart."""
        return self._snapshots("volume", namespace, volume_id)

    def snapshots_on(self, plugin_id: str, external_id: str) -> list[VolumeSnapshot]:
        """Oldest first. Also those of an earlier disk with this ID."""
        return self._snapshots("disk", plugin_id, external_id)

    def snapshots_in(self, namespace: str) -> int:
        return self._snapshots.count("namespace", namespace)

    def snapshots_from(self, namespace: str, position: str, *, reverse: bool) -> Iterator[VolumeSnapshot]:
        """The namespace's snapshots in the order of their `position`, from this one on; "" stands for the first."""
        bounds = (None, position or None) if reverse else (position or None, None)
        found = self._pages.get(namespace, SortedList()).irange(*bounds, reverse=reverse)
        return (self.snapshots.rows[position.partition(".")[2]] for position in found)

    def _follow_snapshot(self, old: VolumeSnapshot | None, new: VolumeSnapshot | None) -> None:
        self._snapshots.follow(old, new)
        if old is not None:
            self._pages[old.namespace].remove(old.position)
            if not self._pages[old.namespace]:
                del self._pages[old.namespace]
        if new is not None:
            self._pages.setdefault(new.namespace, SortedList()).add(new.position)

    def put_snapshot(self, row: VolumeSnapshot) -> None:
        self._follow_snapshot(self.snapshots.store(row), row)

    def remove_snapshot(self, row: VolumeSnapshot, index: int) -> None:
        self._follow_snapshot(self.snapshots.delete(row.key, index), None)

    def stored(self) -> Iterator[Stored]:
        operations, disks, snapshots = self.operations, self.disks, self.snapshots
        yield Stored(operations, lambda row: self._follow(None, operations.load(row)), bool(operations))
        yield Stored(disks, lambda row: self._disks.follow(None, disks.load(row)), bool(disks))
        yield Stored(snapshots, lambda row: self._follow_snapshot(None, snapshots.load(row)), bool(snapshots))
        yield Stored(self.questions, self.questions.load, bool(self.questions))


def _holding(operations: list[VolumeOperation], now: int) -> VolumeOperation | None:
    """The newest that holds."""
    return next((one for one in reversed(operations) if one.holds(now)), None)
