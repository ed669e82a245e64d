"""Takes over what another cluster's backup knows of the disks and machines, as far as this cluster knows nothing.

A restore leaves alone what mirrors the world. But a cluster that replaces a lost one has never seen most of that world,
and the backup is all that is left of it. Where both know a disk, a name or a node, the present state wins. What is
inherited may be outdated, so the hosts must report before it is relied on (health/restores/waits.py).
"""

from collections.abc import Mapping

from msgspec.structs import replace

from volstore.registry.core.attachments import fences, operations
from volstore.registry.core.attachments.rows import WatchedAttachment
from volstore.registry.core.claims.changes import release_node
from volstore.registry.core.claims.rows import Claim
from volstore.registry.core.history.recorder import Recorder
from volstore.registry.core.kept import after_restore, keeping
from volstore.registry.core.kept.after_restore import DiskKey, disk_key
from volstore.registry.core.kept.rows import DROPPED, remember
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.queue import restoring
from volstore.registry.core.lifecycle.rows import LEAKED, OPERATION_PREFIX, Disk, FullDisk, full_disk
from volstore.registry.core.nodes.commands import carry_over, report_node
from volstore.registry.core.nodes.plugins import put_plugin
from volstore.registry.core.nodes.rows import Plugin, reported
from volstore.registry.core.replicas import doubt as replicas
from volstore.registry.core.restores import unlisted
from volstore.registry.core.restores.declared import Backup
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.store.frozen import NOTHING
from volstore.registry.core.store.tombstones import NODE
from volstore.registry.core.volume_backups import targets
from volstore.registry.core.volumes.rows import Volume


def removed_nodes(state: State) -> set[str]:
    """The nodes that this cluster has removed, as far as it remembers them."""
    return {row.id for row in state.tombstones.since(0) if row.kind == NODE and state.node(row.id) is None}


def inherit(state: State, backup: Backup, known: set[str]) -> None:
    """The state's index must already be beyond the backup's. The backup's own state is changed on the way. `known` has
    the IDs of the allocations that this cluster had before the restore, and so knows better than the backup."""
    theirs, removed = backup.state, removed_nodes(state)
    # The backup's histories say how its volumes came about, so their arrival goes to a recorder that is thrown away.
    recorder, state.recorder = state.recorder, Recorder()
    new_hosts = _nodes(state, theirs, removed)
    volumes = _volumes(state, backup)
    _disks(state, backup)
    replicas.inherit(state, theirs, backup.gone)
    _snapshots(state, backup)
    _leaks(state, theirs)
    if state.has(levels.RESTORES_LEAVE_MACHINES):
        _claims(state, theirs, known)
    _holders(state, backup, volumes, new_hosts)
    for node_id in sorted(removed):
        release_node(state, node_id)
    _host_volumes(state, theirs)
    targets.inherit(state, theirs)
    state.recorder = recorder
    recorder.table = theirs.recorder.table
    recorder.follow_bounds()
    state.restored_at = state.index


def _moved(time: int, shift: int) -> int:
    """Convert one of the backup's log times. 0 means "no time", and stays 0."""
    return time and max(1, time + shift)


def _nodes(state: State, theirs: State, removed: set[str]) -> list[str]:
    """Add the nodes that only the backup knows, and return the IDs of those with a node agent. Their fences are
    outdated, and are left out."""
    new_hosts = []
    for node in list(theirs.nodes()):
        if node.id in removed or state.node(node.id) is not None:
            continue
        if (was := theirs.attachments.host(node.id)) is None:
            report_node(state, reported(node), manages=False, trusted=True)
            continue
        carry_over(theirs, state, node.id)
        host = state.attachments.hosts.rows[node.id]
        state.attachments.put_host(replace(host, boot_id=was.boot_id, draining=was.draining))
        new_hosts.append(node.id)
    return new_hosts


def _volumes(state: State, backup: Backup) -> list[Volume]:
    """Add the volumes whose disks only the backup knows, and return those that are registered. A volume whose name is
    taken is kept, and so is one in the backup's bin, because it may have been restored and used since."""
    theirs = backup.state

    def is_news(disk: DiskKey) -> bool:
        return disk not in backup.gone and not lives.born(state, *disk)

    kept = [row for row in theirs.kept if is_news(row.disk)]
    registered = []
    for volume in [row for row in theirs.oldest_volumes() if row.external_id and is_news(disk_key(row))]:
        present = state.volume(volume.namespace, volume.id)
        if present is not None and _is_outdated(state, theirs, present):
            after_restore.drop(state, present)
        if state.volume(volume.namespace, volume.id) or state.lifecycle.creating(volume.namespace, volume.id):
            kept.append(keeping.as_kept(theirs, volume, DROPPED))
            continue
        if state.plugin_row(volume.plugin_id) is None:
            put_plugin(state, Plugin(id=volume.plugin_id, modify_index=state.index, touch_index=state.index))
        if (newest := next(state.newest_volumes(), None)) is not None and newest.create_index > volume.create_index:
            # Lists rely on the order of registration. The disk's birth must not move with the volume's.
            lives.pin(theirs, volume)
            volume = replace(volume, create_index=state.index, modify_index=state.index)
        state.put_volume(replace(volume, touch_index=state.index))
        registered.append(volume)
    for row in kept:
        keeping.store(state, replace(row, why=DROPPED, destroy_at=0, destroy_date=0) if row.in_bin else row)
    keeping.take_held_names(state, theirs)
    return registered


def _is_outdated(state: State, theirs: State, volume: Volume) -> bool:
    """Whether an unused volume has a disk that its name had left by the time of the backup. The cluster then has the
    volume from an older backup."""
    disk = disk_key(volume)
    is_former = lives.born(theirs, *disk) or disk in theirs.deletions.disks.rows
    return bool(is_former) and not after_restore.is_needed(state, volume)


def is_better_known(of_backup: Disk, present: Disk) -> bool:
    """Whether the backup's row of a disk should win over the present row. A rebuilt cluster may know the disk only from
    an even older backup, or from a register by hand, which doesn't say in which subdirectory the files are."""
    return bool(of_backup.csi_name and not present.csi_name) or full_disk(of_backup).born > full_disk(present).born > 0


def _disks(state: State, backup: Backup) -> None:
    for key, disk in backup.state.lifecycle.disks.rows.items():
        present = state.lifecycle.disks.get(key)
        if key not in backup.gone and (present is None or is_better_known(disk, present)):
            if isinstance(disk, FullDisk):
                disk = replace(disk, expands_until=_moved(disk.expands_until, backup.shift))
            state.lifecycle.put_disk(replace(disk, late_until=_moved(disk.late_until, backup.shift)))
    for deletion in after_restore.new_deletions(backup.state.deletions.disks, state.deletions.disks):
        remember(state.deletions.disks, deletion)


def _snapshots(state: State, backup: Backup) -> None:
    ours, theirs = state.deletions.snapshots, backup.state.deletions.snapshots
    deleted = {(row.plugin_id, row.id) for row in after_restore.new_deletions(ours, theirs)}
    for row in backup.state.lifecycle.snapshots:
        if (row.plugin_id, row.id) not in deleted and state.lifecycle.snapshot(row.plugin_id, row.id) is None:
            row = replace(row, taken_at=row.taken_at + backup.shift, late_until=_moved(row.late_until, backup.shift))
            state.lifecycle.put_snapshot(replace(row, modify_index=state.index))
    for deletion in after_restore.new_deletions(theirs, ours):
        remember(ours, deletion)


def _leaks(state: State, theirs: State) -> None:
    """Report what the backup's unfinished operations may have left. They get new IDs, as this cluster may have used
    theirs."""
    known = {(operation.csi_name, operation.create_time) for operation in state.lifecycle.operations}
    for number, operation in enumerate((*theirs.lifecycle.leaked(), *theirs.lifecycle.unfinished())):
        if (operation.csi_name, operation.create_time) not in known:
            operation = replace(operation, id=f"{OPERATION_PREFIX}{state.index}-{number}", partner="")
            if operation.state == LEAKED:
                state.lifecycle.store(replace(operation, late_until=0, modify_index=state.index))
            else:
                restoring.stop(state, operation, "a backup was restored", may_have_run=True)


def _claims(state: State, theirs: State, known: set[str]) -> None:
    """Give an unused volume that both clusters know the claims that only the backup knows. A node agent reports its
    mounts by itself, but nothing else would tell this cluster of a scheduler's writer or of a named claim."""
    for held in theirs.oldest_volumes():
        volume = state.volume(held.namespace, held.id) if held.in_use else None
        if volume is None or disk_key(volume) != disk_key(held):
            continue
        if after_restore.is_needed(state, volume) or state.sharing_disk_in_use(volume):
            continue
        if theirs.attachments.of_volume(*disk_key(held)) or known & {*held.read_claims, *held.write_claims}:
            readers, writers = _named(held.read_claims), _named(held.write_claims)
            held = replace(held, read_claims=readers, write_claims=writers, past_claims=NOTHING)
        if held.in_use:
            claimed = after_restore.with_claims_of(volume, held)
            state.put_volume(replace(claimed, modify_index=state.index, touch_index=state.index))


def late_claims(state: State, theirs: State, known: set[str]) -> None:
    """Give the backup's claims to the volumes that the restore has registered again without their claims. Those are the
    volumes without an external ID, and those that this cluster had deregistered. `known` is as for `inherit`."""
    if state.has(levels.RESTORES_LEAVE_MACHINES):
        _claims(state, theirs, known)
        for node_id in sorted(removed_nodes(state)):
            release_node(state, node_id)


def _named(claims: Mapping[str, Claim]) -> Mapping[str, Claim]:
    return {id: claim for id, claim in claims.items() if claim.holder} or NOTHING


def _holders(state: State, backup: Backup, volumes: list[Volume], new_hosts: list[str]) -> None:
    """Add the allocations, and the attachments of the inherited volumes. An attach or a detach that was under way
    begins again."""
    theirs, disks = backup.state, set(map(disk_key, volumes))
    for allocation in theirs.allocations():
        if state.allocation(allocation.id) is None:
            state.put_allocation(replace(allocation, modify_index=state.index))
    for row in theirs.attachments.rows:
        if (row.plugin_id, row.external_id) in disks and state.attachments.host(row.node_id) is not None:
            if isinstance(row, WatchedAttachment):
                row = replace(row, attach_until=_moved(row.attach_until, backup.shift))
            doubt = row.doubt or bool(row.operation_id)
            operations.settle(state, replace(row, operation_id="", doubt=doubt, fenced=False))
    for node_id in new_hosts:
        unlisted.remember(theirs, state, replace(theirs.attachments.hosts.rows[node_id], fenced=False))
    for host in list(state.attachments.hosts):
        if host.fenced:
            fences.fence_again(state, host)


def _host_volumes(state: State, theirs: State) -> None:
    ours = state.host_volumes
    for row in theirs.host_volumes.all():
        if ours.get(row.id) is None and ours.named(row.node_id, row.name) is None and not row.leaving:
            ours.put(replace(row, modify_index=state.index))
            state.attachments.touch(row.node_id, state.index)
    for claim in theirs.host_volumes.claims:
        if ours.get(claim.volume_id) is not None and ours.claims.get(claim.id) is None:
            ours.put_claim(replace(claim, modify_index=state.index))
