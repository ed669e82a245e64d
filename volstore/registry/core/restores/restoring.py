"""Restores a backup. What people declared comes back, and what mirrors the world stays as it is (belongings.py).

The cluster is changed in place (declared.py), so a table that nobody thought of is left alone. If the backup is another
cluster's, the cluster first inherits what only the backup knows (inheriting.py).

Only a new cluster has no world to mirror. It becomes the backup.
"""

import re
from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from volstore.registry.core.acl.methods import BIND_ROLE
from volstore.registry.core.acl.rights import DENY, Acl, glob_matches
from volstore.registry.core.acl.rows import BindingRule
from volstore.registry.core.acl.tables import ANONYMOUS, Access
from volstore.registry.core.attachments import fences
from volstore.registry.core.claims import numbers
from volstore.registry.core.events import Restored
from volstore.registry.core.failover.hosts import keep_at_restore
from volstore.registry.core.failover.rows import FailoverPause
from volstore.registry.core.group_locks.granting import cancel_refusal
from volstore.registry.core.kept import after_restore, keeping, older_disks, safeguards
from volstore.registry.core.kept.rows import DROPPED
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.queue import operations, outcomes, restoring
from volstore.registry.core.lifecycle.rows import DELETE, DELETE_SNAPSHOT, NEVER, QUEUED
from volstore.registry.core.restores import declared, inheriting, pause, recovery
from volstore.registry.core.restores.access import RestoredAccess
from volstore.registry.core.state import State
from volstore.registry.core.store import levels, tombstones
from volstore.registry.core.volume_backups import ownership


def knows_the_world(state: State) -> bool:
    """Whether the cluster has node agents, or remembers what node agents have made, may have made, or deleted."""
    lifecycle = state.lifecycle
    has_made = bool(lifecycle.snapshots) or any(disk.csi_name for disk in lifecycle.disks)
    may_have_made = bool(lifecycle.unfinished() or lifecycle.leaked())
    return state.attachments.used or has_made or may_have_made or bool(state.deletions.disks)


def _becomes_the_backup(state: State, backup: State, *, news: bool) -> bool:
    """Whether the cluster knows nothing that a restore must leave alone. Older rules counted only what node agents
    report, so a scheduler's nodes and claims were lost."""
    if knows_the_world(state):
        return False
    if not state.has(levels.RESTORES_LEAVE_MACHINES):
        return news or not knows_the_world(backup)
    return news and not (state.volume_count() or state.kept or state.node_count() or state.allocation_rows)


def is_news(state: State, backup: State, *, foreign: bool) -> bool:
    """Whether the backup tells of a time that this cluster has neither seen nor inherited."""
    return (foreign or backup.index >= state.index) and not recovery.is_ancestor(state, backup)


def restored_access(state: State, backup: State, *, foreign: bool) -> RestoredAccess:
    news = is_news(state, backup, foreign=foreign)
    return RestoredAccess(state, backup, is_news=news, removed=inheriting.removed_nodes(state))


def spared_namespaces(state: State, backup: State, *, keep_access: bool, foreign: bool) -> set[str]:
    """The namespaces that were deleted and made again since the backup. Their present tokens may be other people's, so
    they must not get the backup's volumes. That also holds if the later namespace is gone, and its rights are left.
    A new cluster's namespaces were made to receive the backup, and don't count.
    """
    if not (keep_access and state.has(levels.RESTORES_SPARE_NEW_TENANTS)) or is_news(state, backup, foreign=foreign):
        return set()
    former = {row.name: row.create_index for row in backup.namespaces()}
    remade = {row.name for row in state.namespaces() if row.create_index > former.get(row.name, row.create_index)}
    return remade | {name for name in _maybe_deleted_twice(state, backup) if any(newer_rights(state, backup, name))}


def _maybe_deleted_twice(state: State, backup: State) -> list[str]:
    """The backup's namespaces that are gone, except those that were surely deleted only once since the backup."""
    gone = [row.name for row in backup.namespaces() if state.namespace(row.name) is None]
    if state.tombstones.floor > backup.index:
        return gone
    deletes = Counter(row.id for row in state.tombstones.since(backup.index) if row.kind == tombstones.NAMESPACE)
    return [name for name in gone if deletes[name] > 1]


def newer_rights(state: State, backup: State, namespace: str) -> Iterator[str]:
    """Name whatever has got a right in the namespace since the backup. A right in all namespaces doesn't count, because
    it was meant for every owner of that name."""
    for name, acl, former in _callers(state, backup.access):
        rights = acl.capabilities(namespace) - acl.capabilities("") - {DENY}
        if not all(former.allows(right, namespace) for right in rights):
            yield name


def _callers(state: State, of_backup: Access) -> Iterator[tuple[str, Acl, Acl]]:
    """Yield each token, the anonymous policy, and each policy or role that a login may get: its name, its present
    rights, and its rights in the backup."""
    access = state.access
    for token in access.tokens:
        if access.origin(token) is token and not access.expired(token, state.log_time):
            former = of_backup.token(token.accessor_id)
            yield f"token {token.accessor_id}", access.acl(token), Acl() if former is None else of_backup.acl(former)
    yield f"policy {ANONYMOUS}", access.acl(None), of_backup.acl(None)
    for rule in access.rules:
        old = of_backup.rules.get(rule.id)
        # With another selector, the rule may let other people in.
        before = _bound_by(of_backup, old) if old is not None and old.selector == rule.selector else {}
        for name, acl in _bound_by(access, rule).items():
            yield f"binding rule {rule.id} ({name})", acl, before.get(name, Acl())


def _bound_by(access: Access, rule: BindingRule) -> dict[str, Acl]:
    """The rights of each role or policy that the rule may give. A user's claim may fill a `${…}` with any text."""
    glob = re.sub(r"\$\{[^{}]*\}", "*", rule.bind_name)
    if rule.bind_type == BIND_ROLE:
        choices = {role.name: role.policies for role in access.roles}
    else:  # A rule for management tokens has no name, so it matches no policy.
        choices = {name: (name,) for name in access.policies.rows}
    return {
        f"{rule.bind_type} {name}": Acl(row.rules for row in map(access.policies.get, policies) if row is not None)
        for name, policies in choices.items()
        if glob_matches(glob, name)
    }


def restore(state: State, backup: State, *, keep_access: bool, foreign: bool, hosts_checked: bool) -> None:
    """The arguments are those of RestoreBackup. If the cluster becomes the backup, that is `state.successor`."""
    news, protected = is_news(state, backup, foreign=foreign), safeguards.protected_volumes(state)
    access = None if keep_access else restored_access(state, backup, foreign=foreign)
    ancestors, level = recovery.ancestors_of(backup) if news else [], backup.level
    is_first = not pause.only_reads(state)
    if _becomes_the_backup(state, backup, news=news):
        after = backup
        _become(state, backup, access, foreign=foreign, hosts_checked=hosts_checked)
    else:
        after = state
        _change_in_place(state, backup, access, news=news, foreign=foreign, hosts_checked=hosts_checked)
    after.notifications = state.notifications.after_restore(backup.notifications)
    numbers.keep_highest(after, state, backup)
    if news and state.has(levels.NUMBERS_LEAP_AT_ONCE):
        numbers.leap(after, state.stamp)
    safeguards.protect_again(after, protected)
    if state.has(levels.RESTORES_LEAVE_MACHINES) or after is state or knows_the_world(after):
        recovery.note_ancestors(after, ancestors)
        _pause(after, is_copy=news)
        if is_first:  # An old backup must not loosen the pause that a newer one has begun.
            pause.note_backups_level(after, level)


def _change_in_place(
    state: State, backup: State, access: RestoredAccess | None, *, news: bool, foreign: bool, hosts_checked: bool
) -> None:
    loss = state.attachments.loss
    knows_all = not news and (foreign or loss is None or loss.index <= backup.index)
    gone = after_restore.deleted_disks(state, backup, knows_all=knows_all)
    shift = state.log_time - backup.log_time if foreign and backup.timers.measured else 0
    spared = spared_namespaces(state, backup, keep_access=access is None, foreign=foreign)
    later = set() if news else after_restore.of_later_owners(state, backup)
    found = declared.Backup(backup, gone, access, shift, news, spared, later)
    state.upload.clear()
    if news:
        state.index = max(state.index, backup.index + 1)
        recovery.begin(state, recovered=False, checked=hosts_checked, leaps=True)
    # The pause comes first, because each of the following steps may hand waiting operations to nodes.
    pause.begin(state, pause.RESTORED)
    known = {allocation.id for allocation in state.allocations()} if news else set()
    if news:
        inheriting.inherit(state, found, known)
    _cancel_deletes(state)
    for step in declared.STEPS.values():
        step(state, found)
    if news:
        inheriting.late_claims(state, backup, known)
        older_disks.take_in(state)
    state.recorder.restored(state)
    state.note(Restored())


def _cancel_deletes(state: State) -> None:
    """Cancel the deletes of volumes and snapshots that people have asked for, since the restore may be meant to undo
    them. The deletes of the bin and of schedules only wait for the end of the pause."""
    for operation in state.lifecycle.unfinished():
        if operation.kind == DELETE:
            is_routine = any(row.in_bin for row in state.kept.on_disk(operation.plugin_id, operation.external_id))
        elif operation.kind == DELETE_SNAPSHOT:
            is_routine = any(row.dropping == operation.id for row in state.schedules)
        else:
            continue
        if not is_routine and cancel_refusal(state, operation.id) is None:
            outcomes.cancel(state, operation.id)


def _become(state: State, backup: State, access: RestoredAccess | None, *, foreign: bool, hosts_checked: bool) -> None:
    """Make the backup the state's successor. Its operations, its bin and its fences are outdated, and end."""
    state.put_on(backup, foreign=foreign)
    _keep_unknown_disks(state, backup)
    shift = backup.log_time - state.log_time
    if access is None:
        backup.access.take_over(state.access, backup.index, shift)
    else:
        access.put_into(backup, present_shift=shift, backup_shift=0)
    restoring.stop_all(backup, pause.RESTORED)
    older_disks.take_in(backup)
    for row in list(backup.classes):
        if (guarded := safeguards.with_safeguards(row, state.classes.get(row.name))) != row:
            backup.classes.store(replace(guarded, modify_index=backup.index))
    fences.keep(state, backup)
    keep_at_restore(state, backup)
    recovery.keep(state, backup)
    if foreign:
        recovery.begin(backup, recovered=False, checked=hosts_checked, leaps=True)
        state.index = backup.index
    for repository in list(backup.volume_backups.repositories):
        if (inherited := ownership.inherited(state, backup, repository)) != repository:
            backup.volume_backups.repositories.put(inherited)
    backup.timers.keep_origin(state.timers)


def _keep_unknown_disks(state: State, backup: State) -> None:
    """Keep the volumes whose disks the backup doesn't know, so that no empty disks take their names. A cluster has such
    disks although it has no node agent if its nodes were removed."""
    if not keeping.manages_disks(state):
        return
    tracked = [volume for volume in state.oldest_volumes() if keeping.is_tracked(state, volume)]
    rows = [row for row in state.kept if not keeping.is_former_tenants(state, row)]
    rows += [keeping.as_kept(state, volume, DROPPED) for volume in tracked]
    for row in [row for row in rows if not lives.born(backup, *row.disk)]:
        keeping.store(backup, replace(row, why=DROPPED, destroy_at=0, destroy_date=0))
        if (disk := state.lifecycle.disks.get(row.disk)) is not None:
            backup.lifecycle.put_disk(disk)
    keeping.take_held_names(backup, state)


def _pause(state: State, *, is_copy: bool) -> None:
    """Pause failover, because the backup's fence devices and settings may be outdated, and pause all destruction."""
    pause.begin(state, pause.RESTORED, is_copy=is_copy)
    state.failover.pauses.put(FailoverPause(paused=True, reason=pause.RESTORED, index=state.index))
    for fence in state.failover.present():
        state.attachments.touch(fence.executor, state.index)
    for operation in state.lifecycle.unfinished():
        if (operation.state, operation.not_before) == (QUEUED, NEVER):  # It waits for a clean-up, which is now held.
            operations.requeue(state, operation)
        state.attachments.touch(operation.executor, state.index)
    for plugin_id in sorted({operation.plugin_id for operation in state.lifecycle.unfinished()}):
        operations.assign(state, plugin_id)
