"""A restore of the registry doesn't change what is known of the storage.

A backup tells which volumes there were, but the plugins have gone on since. If the backup were taken at its word, a
deleted volume would come back and reach a disk that now has its ID, and a volume that was created since would be
forgotten. So from level 10 on, the state `before` the restore decides about disks and snapshots, and the backup decides
about everything else:

| since the backup, the volume was | after the restore it is |
|---|---|
| deleted | gone, or still in the bin |
| created, or restored from the bin | kept, and `volume restore` brings it back |
| reverted or expanded | there, with the disk and the capacity that it has now |
| deregistered | there, unless its disk has become another volume's |
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.belongings import remove_volume
from volstore.core.history.changes import DELETED
from volstore.core.history.recorder import Recorder
from volstore.core.kept import keeping
from volstore.core.kept.rows import DROPPED, Deletion, KeptVolume, remember
from volstore.core.lifecycle import lives
from volstore.core.lifecycle.rows import DELETE, Disk, FullDisk, full_disk
from volstore.core.schedules import giving
from volstore.core.state import State
from volstore.core.store.tables import Table
from volstore.core.volumes.rows import Key, Volume, dates

DiskKey = tuple[str, str]
"""A disk's plugin and external ID."""


def _disk(volume: Volume) -> DiskKey:
    return volume.plugin_id, volume.external_id


def follow_storage(before: State, after: State, *, knows_all: bool) -> None:
    """Correct the backup's volumes, and drop its disks and snapshots that were deleted. `knows_all`: the cluster has
    seen everything that happened since the backup, so what it doesn't know any more was deleted."""
    if not (keeping.manages_disks(before) or keeping.manages_disks(after)):
        return
    # The histories tell already what happened to these volumes.
    recorder, after.recorder = after.recorder, Recorder()
    deleted = _drop_deleted(before, after, knows_all=knows_all)
    _merge_kept(before, after, deleted)
    for volume in after.oldest_volumes():
        if volume.external_id:
            _correct(before, after, volume, is_deleted=_disk(volume) in deleted)
    for volume in before.oldest_volumes():
        there = after.volume(volume.namespace, volume.id)
        if (there is None or _disk(there) != _disk(volume)) and keeping.is_tracked(before, volume):
            _keep(after, keeping.as_kept(before, volume, DROPPED))
    _keep_namespaces(before, after)
    after.recorder = recorder


def _new_deletions(known: Table[DiskKey, Deletion], of_backup: Table[DiskKey, Deletion]) -> set[DiskKey]:
    """The deletions that the backup doesn't know. They are added to it."""
    new = set()
    for key, deletion in known.rows.items():
        earlier = of_backup.get(key)
        if earlier is None or earlier.index < deletion.index:
            new.add(key)
            remember(of_backup, deletion)
    return new


def _drop_deleted(before: State, after: State, *, knows_all: bool) -> set[DiskKey]:
    """Returns the backup's disks that are gone. Another disk may have such an ID by now."""
    deleted = _new_deletions(before.deletions.disks, after.deletions.disks)
    deleted |= {_disk(volume) for volume in after.oldest_volumes() if _history_says_deleted(before, volume)}
    for key, disk in list(after.lifecycle.disks.rows.items()):
        if key in deleted or (knows_all and _row_is_gone(disk, before.lifecycle.disks.get(key))):
            deleted.add(key)
            after.lifecycle.remove_disk(disk)
    deleted_snapshots = _new_deletions(before.deletions.snapshots, after.deletions.snapshots)
    for snapshot in list(after.lifecycle.snapshots):
        key = snapshot.plugin_id, snapshot.id
        if key in deleted_snapshots or (knows_all and before.lifecycle.snapshot(*key) is None):
            after.lifecycle.remove_snapshot(snapshot, after.index)
    return deleted


def _row_is_gone(of_backup: Disk, present: Disk | None) -> bool:
    """A disk's row goes only with the disk, and never changes its namespace. But before level 10, a disk that was only
    registered had a row just while its file system had to grow."""
    is_lasting = bool(of_backup.csi_name) or isinstance(of_backup, FullDisk)
    return is_lasting and (present is None or present.namespace != of_backup.namespace)


def _history_says_deleted(before: State, volume: Volume) -> bool:
    """Whether this very volume was deleted with its disk. Release 0.2.0 noted that nowhere else."""
    key: Key = volume.namespace, volume.id
    if (present := before.volume(*key)) is not None and _is_same_volume(volume, present):
        return False
    deleted = (change.row for change in before.recorder.table.changes(key) if change.gone and change.cause == DELETED)
    return any(row is not None and _is_same_volume(volume, row) and _disk(row) == _disk(volume) for row in deleted)


def _is_same_volume(volume: Volume, other: Volume) -> bool:
    """Whether two rows of one name stem from the same register or create."""
    return (volume.create_index, dates(volume)[0]) == (other.create_index, dates(other)[0])


def _merge_kept(before: State, after: State, deleted: set[DiskKey]) -> None:
    """The present kept volumes stay. One that only the backup has may have been restored and used since, without this
    cluster knowing, so its time in the bin no longer runs."""
    for row in list(after.kept):
        is_known = before.first_on_disk(*row.disk) is not None or row.disk in before.lifecycle.disks.rows
        if is_known or row.disk in deleted:
            after.kept.delete(row.id, after.index)
    stop_bin(after)
    shift = after.log_time - before.log_time
    for row in before.kept:
        # The restore ends the operation that is destroying a disk in the bin, so the bin begins that again.
        is_running = any(found.kind == DELETE and not found.cancelled for found in before.lifecycle.on_disk(*row.disk))
        due = max(1, row.destroy_at + shift) if row.destroy_at or (row.in_bin and is_running) else 0
        keeping.store(after, replace(row, destroy_at=due))


def stop_bin(state: State) -> None:
    """The log's lost end may have restored what is in the bin. So these disks are kept, and hold their names."""
    for row in list(state.kept):
        if row.in_bin:
            keeping.store(state, replace(row, why=DROPPED, destroy_at=0, destroy_date=0))


def _correct(before: State, after: State, volume: Volume, *, is_deleted: bool) -> None:
    """Bring one of the backup's volumes in line with the storage."""
    key: Key = volume.namespace, volume.id
    present = before.volume(*key)
    kept = before.kept.on_disk(*_disk(volume))
    if present is not None and _was_reverted(after, volume, present):
        of_the_disk = {name: getattr(present, name) for name in ("external_id", "capacity", "context", "topologies")}
        after.put_volume(replace(keeping.without_claims(volume), **of_the_disk, touch_index=after.index))
        _drop_attachments(after, volume)
    elif is_deleted or any(row.in_bin and row.namespace == volume.namespace for row in kept):
        _remove(after, volume)
    elif _is_anothers(before, after, volume, kept):
        _keep(after, keeping.as_kept(after, volume, DROPPED))
        _remove(after, volume)
    else:
        for row in kept:
            if (row.namespace, row.volume.id) == key:
                after.kept.delete(row.id, after.index)
        now = before.first_on_disk(*_disk(volume)) or (kept[-1].volume if kept else volume)
        if now.capacity > volume.capacity and before.lifecycle.disk_of(now) is not None:
            after.put_volume(replace(volume, capacity=now.capacity, touch_index=after.index), ())


def _was_reverted(after: State, old: Volume, present: Volume) -> bool:
    """Only a revert gives a volume another disk without a new registration. If the backup knows that disk, the backup
    is the later of the two."""
    is_known = lives.born(after, *_disk(present)) or _disk(present) in after.deletions.disks.rows
    return _is_same_volume(old, present) and _disk(present) != _disk(old) and not is_known


def _is_anothers(before: State, after: State, volume: Volume, kept: list[KeptVolume]) -> bool:
    """Whether the disk with the volume's external ID belongs to other volumes now. A disk that has only got another ID
    in its namespace gets its old ID back."""
    first = before.first_on_disk(*_disk(volume))
    holders = [first, *before.sharing_disk(first, before.volume_count())] if first else [row.volume for row in kept]
    if not holders or any((holder.namespace, holder.id) == (volume.namespace, volume.id) for holder in holders):
        return False
    is_same_life = lives.born(before, *_disk(volume)) == lives.born(after, *_disk(volume))
    return not (is_same_life and any(holder.namespace == volume.namespace for holder in holders))


def _keep(after: State, row: KeptVolume) -> None:
    keeping.store(after, replace(row, create_index=after.index))


def _remove(after: State, volume: Volume) -> None:
    giving.drop(after, volume)
    remove_volume(after, volume)
    _drop_attachments(after, volume)


def _drop_attachments(after: State, volume: Volume) -> None:
    """The attachments that the backup knows of the disk ended before the disk left its volume. If a host has the disk
    again, the restore notes that as an unlisted mount."""
    for row in after.attachments.of_volume(*_disk(volume)):
        users = filter(None, (after.volume(*key) for key in row.volumes))
        if not any(_disk(user) == _disk(volume) for user in users):
            if after.attachments.call(row.operation_id) is not None:
                after.attachments.remove_call(row.operation_id, after.index)
            after.attachments.remove(row.key, after.index)


def is_better_known(of_backup: Disk | None, present: Disk) -> bool:
    """Whether the backup's row of a disk stays. A cluster that was rebuilt may know the disk only from a register by
    hand, which doesn't say where its files are, or from an even older backup."""
    if of_backup is None:
        return False
    return bool(of_backup.csi_name and not present.csi_name) or full_disk(of_backup).born > full_disk(present).born > 0


def _keep_namespaces(before: State, after: State) -> None:
    """A namespace that was made since the backup stays if it has disks or snapshots: nobody could reach them
    without."""
    names = {row.namespace for row in after.kept} | {snapshot.namespace for snapshot in before.lifecycle.snapshots}
    for name in sorted(names):
        if after.namespace(name) is None and (namespace := before.namespace(name)) is not None:
            after.put_namespace(replace(namespace, modify_index=after.index))
