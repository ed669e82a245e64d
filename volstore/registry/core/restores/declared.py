"""Brings back what people declared: a step for each table that belongings.py lists as DECLARED.

The steps change the present state, so whatever they don't name stays as it is. A row that is newer than the backup is
removed, unless something that stays relies on it.
"""

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from volstore.registry.core.belongings import namespace_obstacle
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.classes.use import follow_root
from volstore.registry.core.failover.rows import grouped
from volstore.registry.core.kept import after_restore
from volstore.registry.core.kept.safeguards import with_safeguards
from volstore.registry.core.lifecycle.disks import lives, owners
from volstore.registry.core.nodes.plugins import set_registered
from volstore.registry.core.restores.access import RestoredAccess
from volstore.registry.core.restores.tables import make_equal
from volstore.registry.core.state import State


class Backup(NamedTuple):
    """A backup, and what the cluster has worked out about it."""

    state: State
    gone: set[after_restore.DiskKey]
    """The backup's disks that have been deleted since. Another disk may have such a key by now."""
    access: RestoredAccess | None
    """It is None if the present access control stays."""
    shift: int
    """Adding this to one of the backup's log times gives the present state's log time."""
    is_news: bool
    """Whether the cluster inherits what only the backup knows (inheriting.py)."""
    spared: set[str]
    """The namespaces that stay as they are, with their volumes, because their tokens may be those of other people."""
    later: set[str]
    """The IDs of the kept volumes that may be those of a namespace's later owner."""


def _classes(state: State, backup: Backup) -> None:
    """A class stays as it is if it has disks that the backup's class, or the lack of one, wouldn't fit."""
    wanted = {row.name: with_safeguards(row, state.classes.get(row.name)) for row in backup.state.classes}
    staying = {
        row.name: row
        for row in state.classes
        if (row.name not in wanted or wanted[row.name].plugin_id != row.plugin_id) and _has_disks(state, row)
    }
    prefixes = [row.prefix for row in wanted.values() if row.prefix and row.name not in staying]
    for row in staying.values():
        # A name must not fit the prefixes of two classes.
        clashes = any(other.startswith(row.prefix) or row.prefix.startswith(other) for other in prefixes)
        wanted[row.name] = replace(row, prefix="") if clashes else row

    def put(row: VolumeClass) -> None:
        if (old := state.classes.store(row)) is not None:
            follow_root(state, old, row)

    make_equal(state.classes.rows, wanted, state.index, put, state.classes.delete)


def _has_disks(state: State, row: VolumeClass) -> bool:
    disks = state.lifecycle.disks_of_class(row.name)
    is_named = any(lives.volume_on(state, disk.plugin_id, disk.external_id) for disk in disks)
    return is_named or bool(state.lifecycle.creates_of_class(row.name))


def _plugins(state: State, backup: Backup) -> None:
    """A plugin that was registered after the backup stays registered if it still has volumes."""
    wanted = [row.id for row in backup.state.plugins() if row.is_registered]
    for row in state.plugins():
        if row.id not in wanted and not state.uses_plugin(row.id):
            set_registered(state, row.id, registered=False)
    for plugin_id in wanted:
        set_registered(state, plugin_id, registered=True)


def _volumes(state: State, backup: Backup) -> None:
    after_restore.bring_back(state, backup.state, backup.gone, backup.spared, backup.later)
    owners.follow_restore(state, backup.state)


def _namespaces(state: State, backup: Backup) -> None:
    """A namespace stays if anything is left in it, because nobody could reach that without the namespace."""
    wanted = {row.name: row for row in backup.state.namespace_rows.rows.values() if row.name not in backup.spared}
    for name in {row.namespace for row in state.kept if row.id in backup.later} & wanted.keys():
        # With its former index, the namespace would own the later owner's kept volumes.
        wanted[name] = replace(wanted[name], create_index=state.index)
    with_kept = {row.namespace for row in state.kept}
    for row in state.namespaces():
        if row.name in backup.spared:
            wanted[row.name] = row
        elif row.name in wanted:
            # The index tells a namespace from an earlier one of its name, whose kept volumes belong to other people.
            # Inherited volumes have the indexes of another cluster, and must not be taken for those.
            theirs = wanted[row.name]
            index = min(row.create_index, theirs.create_index) if backup.is_news else row.create_index
            wanted[row.name] = replace(theirs, create_index=index)
        elif row.name in with_kept or namespace_obstacle(state, row.name):
            wanted[row.name] = row
    make_equal(state.namespace_rows.rows, wanted, state.index, state.put_namespace, state.namespace_rows.delete)


def _node_pools(state: State, backup: Backup) -> None:
    table = state.pools.table
    wanted = {row.name: row for row in table if state.pools.has_nodes(row.name)} | backup.state.pools.table.rows
    make_equal(table.rows, wanted, state.index, state.put_pool, table.delete)


def _fence_devices(state: State, backup: Backup) -> None:
    """Only a host without a device gets the backup's. That device describes the wiring of the backup's time, and a
    wrong device gives a false proof (failover/hosts.py)."""
    for device in backup.state.failover.devices:
        if state.attachments.host(device.node_id) is None or device.node_id in state.failover.devices.rows:
            continue
        if wrong := state.failover.notes_of(device.node_id).deleted_as_wrong:
            device = replace(grouped(device), wrong=wrong)
        state.failover.put_device(replace(device, checks=(), revision=state.index, modify_index=state.index))
        state.attachments.touch(device.node_id, state.index)


def _access(state: State, backup: Backup) -> None:
    if backup.access is not None:
        backup.access.put_into(state, present_shift=0, backup_shift=backup.shift)


STEPS: dict[tuple[str, ...], Callable[[State, Backup], None]] = {
    ("classes",): _classes,
    ("volumes", "volume_facts", "volume_failover", "schedules"): _volumes,
    ("plugins",): _plugins,
    ("namespaces",): _namespaces,
    ("node_pools",): _node_pools,
    ("fence_devices",): _fence_devices,
    ("acl-policies", "acl-roles", "acl-tokens", "acl-methods", "acl-rules", "acl-bootstraps"): _access,
}
"""The tables of each step, in the order of the steps. Volumes take settings from their classes, and decide which
plugins and namespaces must stay."""
