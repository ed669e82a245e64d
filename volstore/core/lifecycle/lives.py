"""Which disk a row means, how large that disk is, and whose it is.

Many drivers use a disk's name as its ID, so a disk that is deleted and made again has the same ID. Whatever went by the
ID alone would hand the new disk the snapshots of the old one. So one *life* of a disk is its plugin, its ID, and the
index at which it was `born`: created here, or first registered. An index never comes again, not even after a restore.

A disk that was only registered, or was made before level 10, has no row with its birth. Its life began with its oldest
volume, and `pin` writes that down before anything relies on it.
"""

from __future__ import annotations

from operator import attrgetter

from msgspec.structs import replace

from volstore.core.lifecycle.rows import Disk, FullDisk, FullSnapshot, VolumeSnapshot, full_disk
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

LEVEL = 10
LONG_AGO = 1
"""The birth of a disk from before level 10 whose first volume is unknown, or needn't be known."""
_SHARING = 100
"""The most volumes of one disk among which the oldest is looked for."""


def in_force(state: State) -> bool:
    """Whether the rules of level 10 hold. Before that, commands have the effect that they had in release 0.2.0."""
    return state.level >= LEVEL


def _oldest_volume(state: State, plugin_id: str, external_id: str) -> Volume | None:
    first = state.first_on_disk(plugin_id, external_id)
    return first and min((first, *state.sharing_disk(first, _SHARING)), key=attrgetter("create_index"))


def born(state: State, plugin_id: str, external_id: str) -> int:
    """The birth of the disk that has this ID now; 0 if the registry knows no such disk."""
    disk = state.lifecycle.disks.get((plugin_id, external_id))
    if isinstance(disk, FullDisk) and disk.born:
        return disk.born
    if disk is not None and disk.class_name:
        return LONG_AGO  # its name was generated, so no earlier disk had its ID
    volume = _oldest_volume(state, plugin_id, external_id)
    return volume.create_index if volume is not None else LONG_AGO if disk is not None else 0


def owner(state: State, plugin_id: str, external_id: str) -> str:
    """The namespace for which the disk was made, or that registered it first; "" if the registry knows no such disk."""
    row = state.lifecycle.disks.get((plugin_id, external_id)) or _oldest_volume(state, plugin_id, external_id)
    return row.namespace if row is not None else ""


def pin(state: State, volume: Volume) -> FullDisk:
    """Store the life of the volume's disk, so that it outlasts the volume's row. Only for level 10 and later, and for a
    volume that is still registered and has an external ID."""
    key = volume.plugin_id, volume.external_id
    stored = state.lifecycle.disks.get(key)
    if isinstance(stored, FullDisk) and stored.born:
        return stored
    oldest = _oldest_volume(state, *key) or volume
    disk = stored or Disk(plugin_id=key[0], external_id=key[1], namespace=oldest.namespace, volume_id=oldest.id)
    size = max(full_disk(disk).size, known_size(state, volume) if disk.csi_name else 0)
    pinned = replace(full_disk(disk), born=born(state, *key), size=size)
    state.lifecycle.put_disk(pinned)
    return pinned


def begun(state: State, made: Disk, kept: Disk | None, size: int) -> FullDisk:
    """The row of the disk with which a create has ended. A `kept` disk goes on with its life."""
    disk = full_disk(kept or made)
    birth = born(state, disk.plugin_id, disk.external_id) if kept is not None else state.index
    return replace(disk, born=birth, size=max(disk.size, size))


def known_size(state: State, volume: Volume) -> int:
    """The bytes that the volume's disk has; 0 if they are unknown. Some drivers state no capacity. An empty disk that
    they made under a generated name has what was asked of them, while a copy or a plain name may have got more."""
    disk = state.lifecycle.disk_of(volume)
    stated = max(other.capacity for other in (volume, *state.sharing_disk(volume, _SHARING)))
    if isinstance(disk, FullDisk):
        return max(stated, disk.size)
    is_as_asked = disk is not None and disk.csi_name != volume.name and not (volume.snapshot_id or volume.clone_id)
    return stated or (disk.asked[0] if disk is not None and is_as_asked else 0)


def has_source(state: State, snapshot: VolumeSnapshot) -> bool:
    """Whether the disk of which the snapshot was taken still exists, be it registered or not."""
    birth = born(state, snapshot.plugin_id, snapshot.external_id)
    if isinstance(snapshot, FullSnapshot) and snapshot.source_born:
        return snapshot.source_born == birth
    return 0 < birth <= snapshot.create_index


def snapshots_of(state: State, volume: Volume) -> list[VolumeSnapshot]:
    """The snapshots of this life of the volume's disk, oldest first."""
    return [row for row in state.lifecycle.snapshots_on(volume.plugin_id, volume.external_id) if has_source(state, row)]
