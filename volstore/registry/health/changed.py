"""Collects which volumes and disks a change of any table may concern, for readers that keep results about them.

Nothing here is replicated, and no applier may read it.
"""

from collections.abc import Callable

from msgspec import Struct

from volstore.registry.core.kept.rows import KeptVolume
from volstore.registry.core.lifecycle.rows import Disk, VolumeSnapshot
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.schedules.rows import VolumeSchedule
from volstore.registry.core.state import State
from volstore.registry.core.store.tables import Table
from volstore.registry.core.volume_backups.rows import FullTarget, Plan, Repository, Scratch, Target
from volstore.registry.core.volumes.rows import Key, Volume

DiskKey = tuple[str, str]
"""The ID of a plugin, and the ID that the plugin has for a disk or a snapshot."""


class Changed:
    """What has changed since this was made. The reader removes each entry that it has dealt with.

    The tables keep this object alive, so it must not refer to the state: that cycle would keep a replaced state in
    memory.
    """

    def __init__(self, state: State) -> None:
        self.volumes: set[Key] = set()
        self.disks: set[DiskKey] = set()
        self.snapshots: set[DiskKey] = set()
        self.namespaces: set[str] = set()
        """These namespaces have come or gone, or have another target for backups."""
        backups = state.volume_backups
        state.watch_volumes(self._volume)
        state.namespace_rows.watchers.append(self._namespace)
        backups.targets.watchers.append(self._target)
        _each_row(backups.plans, self._setting)
        _each_row(backups.scratch, self._setting)
        _each_row(state.schedules, self._setting)
        _each_row(backups.repositories, self._repository)
        _each_row(state.lifecycle.disks, self._disk)
        _each_row(state.replicas, self._disk)
        _each_row(state.kept, self._kept)
        _each_row(state.lifecycle.snapshots, self._snapshot)

    def take_namespace(self, state: State) -> str:
        """Remove and return a changed namespace. The disks that it keeps may have another main volume now."""
        name = self.namespaces.pop()
        self.disks.update(row.disk for row in state.kept if row.namespace == name)
        return name

    def _volume(self, old: Volume | None, new: Volume | None) -> None:
        # A claim changes nothing for the other names of the volume's disk.
        stays = old is not None and new is not None and _place_on_disk(old) == _place_on_disk(new)
        for row in (old, new):
            if row is not None:
                self.volumes.add((row.namespace, row.id))
                if not stays:
                    self.disks.add((row.plugin_id, row.external_id))

    def _namespace(self, old: Namespace | None, new: Namespace | None) -> None:
        if (old is None or new is None) and (row := old or new) is not None:
            self.namespaces.add(row.name)

    def _target(self, old: Target | None, new: Target | None) -> None:
        if _standing(old) != _standing(new) and (row := old or new) is not None:
            self.namespaces.add(row.namespace)

    def _setting(self, row: Plan | Scratch | VolumeSchedule) -> None:
        self.volumes.add((row.namespace, row.volume_id))

    def _repository(self, row: Repository) -> None:
        self.volumes.add((row.namespace, row.volume_id))
        if row.disk is not None:
            self.disks.add(row.disk[:2])

    def _disk(self, row: Disk | ReplicatedDisk) -> None:
        self.disks.add((row.plugin_id, row.external_id))

    def _kept(self, row: KeptVolume) -> None:
        self.volumes.add((row.namespace, row.volume.id))
        self.disks.add(row.disk)

    def _snapshot(self, row: VolumeSnapshot) -> None:
        self.volumes.add((row.namespace, row.volume_id))
        self.snapshots.add((row.plugin_id, row.id))


def _each_row[K, Row: Struct](table: Table[K, Row], note: Callable[[Row], None]) -> None:
    def watcher(old: Row | None, new: Row | None) -> None:
        for row in (old, new):
            if row is not None:
                note(row)

    table.watchers.append(watcher)


def _place_on_disk(volume: Volume) -> tuple[str, str, int]:
    return volume.plugin_id, volume.external_id, volume.create_index


def _standing(target: Target | None) -> tuple[int, bool, bool] | None:
    return (
        None
        if target is None
        else (target.edition, target.is_read, isinstance(target, FullTarget) and target.read_only)
    )
