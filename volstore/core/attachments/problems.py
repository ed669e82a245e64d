"""Finds the problems of volumes, nodes and plugins, and words them with a remedy.

The health report, the console, the metrics and `volume status` all get their problems here, so that they agree. The
texts are made when they are read and never stored, so they may change.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from volstore.common.text import command_line, shortened
from volstore.core.attachments import unreachable
from volstore.core.attachments.rows import (
    ATTACH,
    ATTACHING,
    DETACHING,
    LEAVING,
    Attachment,
    HostClaim,
    Operation,
    UnexpectedMount,
)
from volstore.core.backups.restored import silence, unchecked, waits
from volstore.core.claims.holders import claims_of
from volstore.core.facts.values import advice
from volstore.core.group_locks.problems import of_group_locks
from volstore.core.host_volumes.rows import UNAVAILABLE, HostVolume
from volstore.core.lifecycle import problems as of_operations
from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.nodes.rows import Plugin
from volstore.core.replicas import problems as of_copies
from volstore.core.replicas.cures import fence_frees
from volstore.core.schedules.consistency import of_inconsistent_schedules
from volstore.core.schedules.running import of_schedules
from volstore.core.standbys import automatic
from volstore.core.standbys.problems import is_being_stopped, of_service, of_services
from volstore.core.standbys.rows import WAITING
from volstore.core.state import State
from volstore.core.volume_backups import problems as of_backups
from volstore.core.volumes.queries import VolumeQuery
from volstore.core.volumes.rows import Key, Volume
from volstore.core.wording import fence_advice, for_people, node_argument, node_name

FAILURES = 3
"""After this many failures in a row, an attach or detach is reported as a problem."""
MOUNT_SECONDS = 30
"""How long a claimed volume may take to be mounted before that is a problem. An error is reported at once."""
_SHOWN = 300
"""How many characters of a message from a node or a driver are shown."""
_HELD_BY_RUN = "it is in use by volstore run"
"""This is how a node agent says that the hold of a `volstore run` keeps a released claim."""
_NAMED = 3
"""How many volumes or standbys one problem names."""

SERVER, NODE_DOWN, NODE_UNCHECKED, NODE_MOUNTS = "server", "node-down", "node-unchecked", "node-mounts"
PLUGIN_UNHEALTHY, PLUGIN_FLAPS, OPERATION_FAILS = "plugin-unhealthy", "plugin-flaps", "operation-fails"
MOUNT_BROKEN, MOUNT_MISSING, UNMOUNT_STUCK = "mount-broken", "mount-missing", "unmount-stuck"
HOST_VOLUME_UNAVAILABLE = "host-volume-unavailable"
VOLUME_ABNORMAL, VOLUME_UNREACHABLE = "volume-abnormal", "volume-unreachable"
STANDBYS_BLOCKED = "standbys-blocked"


class Problem(NamedTuple):
    """One entry of the health report. `text` says what is wrong, with a remedy if there is one. Programs decide by
    `kind`, and the other fields name what the problem is about."""

    kind: str
    text: str
    node_id: str = ""
    plugin_id: str = ""
    namespace: str = ""
    volume_id: str = ""


def of_registry(state: State, now: int) -> Iterator[Problem]:
    """Yield all problems, with causes before their effects. `now` is a date, in nanoseconds since 1970."""
    attachments = state.attachments
    if attachments.used and (why := unchecked(state)):
        yield Problem(NODE_UNCHECKED, why)
    for id in attachments.unheard():
        if is_lost(state, id):
            yield Problem(NODE_UNCHECKED, for_people(state, silence(state, id)), id)
    for node in state.nodes():
        if is_lost(state, node.id) and (held := _held_by(state, node.id)):
            yield _node_down(state, node.id, held)
    yield from (Problem(*found) for found in of_copies.of_all(state, now))
    for _, plugin in sorted(state.plugin_rows().items()):
        yield from _of_plugin(state, plugin)
    yield from _unreachable(state, state.volumes(VolumeQuery()))
    for row in attachments.rows:
        yield from _of_attachment(state, row, now)
    for call in attachments.calls:
        yield from _of_call(state, call)
    yield from (Problem(*found) for found in of_operations.of_all(state))
    yield from (Problem(*found) for found in of_schedules(state, state.schedules))
    yield from (Problem(*found) for found in of_inconsistent_schedules(state, state.schedules))
    yield from (Problem(*found) for found in of_backups.of_all(state, now))
    yield from _of_hosts(state)
    yield from (Problem(*found) for found in of_group_locks(state, now))
    for key in state.standbys.queues():
        yield from of_queue(state, key)
    yield from (Problem(*found) for found in of_services(state, now))
    yield from (Problem(*found) for found in automatic.of_automatic_volumes(state, now))
    for volume in state.host_volumes.all():
        if volume.state == UNAVAILABLE and not volume.leaving and not is_lost(state, volume.node_id):
            yield _unavailable(state, volume)


def of_volume(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    """Yield the problems that concern one volume. They name no other volume, because the reader may not be allowed to
    see it."""
    key = volume.namespace, volume.id
    rows = [row for row in state.attachments.of_volume(volume.plugin_id, volume.external_id) if key in row.volumes]
    for id in sorted({*state.claimed_nodes(volume), *(row.node_id for row in rows)}):
        if is_lost(state, id) and fence_frees(state, key, id):
            yield _node_down(state, id, [key])
    yield from (Problem(*found) for found in of_copies.of_one(state, volume, now))
    if (plugin := state.plugin_row(volume.plugin_id)) is not None:
        yield from _of_plugin(state, plugin)
    yield from _unreachable(state, [volume])
    for row in rows:
        yield from _of_attachment(state, row, now, only=key)
        if (call := state.attachments.call(row.operation_id)) is not None:
            yield from _of_call(state, call)
    yield from of_queue(state, key)
    yield from (Problem(*found) for found in of_service(state, key, now))
    yield from (Problem(*found) for found in automatic.of_some(state, [key], now))
    yield from (Problem(*found) for found in of_operations.of_one(state, volume))
    yield from (Problem(*found) for found in of_backups.of_one(state, volume, now))
    yield from (Problem(*found) for found in of_schedules(state, [state.schedules.of(*key)]))
    yield from (Problem(*found) for found in of_inconsistent_schedules(state, [state.schedules.of(*key)]))


def of_queue(state: State, key: Key) -> Iterator[Problem]:
    """Yield a problem if the volume's service runs nowhere because none of its standbys can take the volume."""
    rows = state.standbys.of_volume(*key)
    if rows and all(row.state == WAITING and row.obstacle for row in rows):
        whys = "; ".join(f"{node_name(state, row.node_id)}: {row.obstacle}" for row in rows[:_NAMED])
        yield Problem(STANDBYS_BLOCKED, f"no standby can take volume {_label(key)} ({whys})", "", "", *key)


# Nodes and plugins.


def is_lost(state: State, node_id: str) -> bool:
    """Whether the node is down and hasn't been fenced, so that its volumes are stuck there."""
    node, host = state.node(node_id), state.attachments.host(node_id)
    return node is not None and node.status == "down" and not (host is not None and host.fenced)


def _held_by(state: State, node_id: str) -> list[Key]:
    """Return the volumes that the node claims or has attached, and its host volumes. Replicated volumes count only if
    they wait for a fence."""
    claimed = {(volume.namespace, volume.id) for volume in state.volumes_claimed_on(node_id)}
    attached = {key for row in state.attachments.on_node(node_id) for key in row.volumes}
    own = {(volume.namespace, volume.name) for volume in state.host_volumes.on_node(node_id)}
    return sorted({key for key in claimed | attached if fence_frees(state, key, node_id)} | own)


def _some_volumes(keys: Sequence[Key]) -> str:
    names = ", ".join(map(_label, keys[:_NAMED])) + (", …" if len(keys) > _NAMED else "")
    return f"volume {names}" if len(keys) == 1 else f"{len(keys)} volumes ({names})"


def _unreachable(state: State, volumes: Iterable[Volume]) -> Iterator[Problem]:
    for plugin_id, keys, why, node_id in unreachable.among(state, volumes):
        about = keys[0] if len(keys) == 1 else ("", "")
        yield Problem(VOLUME_UNREACHABLE, f"no node can mount {_some_volumes(keys)}: {why}", node_id, plugin_id, *about)


def _node_down(state: State, id: str, held: Sequence[Key]) -> Problem:
    volumes = _some_volumes(held)
    if state.attachments.on_node(id):
        remedy = fence_advice(state, id)
    elif state.volumes_claimed_on(id):
        remedy = ", or, if that host is off for good, free what it claims with volstore volume detach"
    else:
        remedy = ", or, if that host is gone for good, forget its host volumes with volstore volume delete --force"
    return Problem(NODE_DOWN, f"node {node_name(state, id)} is down and keeps {volumes}: start it again{remedy}", id)


def _of_plugin(state: State, plugin: Plugin) -> Iterator[Problem]:
    if plugin.schedulable:
        yield from _of_instances(state, plugin)
    if plugin.schedulable or not (plugin.present or state.uses_plugin(plugin.id)):
        return
    if not plugin.nodes_expected:
        why = "no node runs it"
    elif not plugin.nodes_healthy:
        why = f"it is healthy on 0 of {_counted(plugin.nodes_expected, 'node')}"
    elif plugin.controllers_expected:
        why = f"it has 0 of {_counted(plugin.controllers_expected, 'controller')} healthy"
    else:
        why = "it has no controller"
    details = f"; see {command_line('plugin status --verbose', plugin.id)}" if plugin.present else ""
    yield Problem(PLUGIN_UNHEALTHY, f"plugin {plugin.id} can't mount anything: {why}{details}", plugin_id=plugin.id)


def _of_instances(state: State, plugin: Plugin) -> Iterator[Problem]:
    """Yield the running nodes that have volumes of a plugin which is unhealthy there. Such volumes can't move."""
    for node_id in (
        sorted(state.instances.node_ids(plugin.id)[1]) if plugin.nodes_healthy < plugin.nodes_expected else ()
    ):
        node = state.node(node_id)
        if node is None or node.status == "down" or node.node_plugins[plugin.id].healthy:
            continue
        if state.attachments.count_on(node_id, plugin.id):
            text = (
                f"plugin {plugin.id} is unhealthy on node {node_name(state, node_id)}, so its volumes can't leave that "
                f"node: {shortened(node.node_plugins[plugin.id].health_description, _SHOWN)}"
            )
            yield Problem(PLUGIN_UNHEALTHY, text, node_id, plugin.id)


def _way_to_list(state: State, mount: UnexpectedMount) -> str:
    """Say how the registry gets to list a mount. It can't if the mount's name has another disk by now."""
    kept = state.kept.on_disk(mount.plugin_id, mount.external_id)
    if not kept or state.first_on_disk(mount.plugin_id, mount.external_id) is not None:
        return "run volstore node adopt there"
    volume = kept[-1].volume
    restore = advice("volume restore", volume)
    if state.volume(volume.namespace, volume.id) is None:
        return f"run {restore}, then volstore node adopt there"
    beside = advice("volume restore --as NEW-ID", volume, disk=volume.external_id)
    return (
        f"volume {volume.id} has another disk than that mount: stop its users and run volstore unmount --force there, "
        f"then get its data back with {beside}"
    )


def _of_hosts(state: State) -> Iterator[Problem]:
    """Yield the hosts that have mounts which they shouldn't have: unlisted ones, or those that a fence has taken."""
    for host in state.attachments.hosts:
        if host.unexpected:
            first = host.unexpected[0]
            text = for_people(state, f"node {host.id} has {len(host.unexpected)} mounts") + (
                f" that the registry doesn't list, as {first.external_id or first.path}: {_way_to_list(state, first)}"
            )
            yield Problem(NODE_MOUNTS, text + fence_advice(state, host.id), host.id)
        if host.revoked and host.fenced and (node := state.node(host.id)) is not None and node.status == "down":
            text = f"node {node_name(state, host.id)} is down and fenced, so other nodes may have its volumes"
            remove = command_line("node remove", node_argument(state, host.id))
            yield Problem(NODE_MOUNTS, f"{text}: start that host again, or, if it is gone for good: {remove}", host.id)
        elif taken := [row for row in host.revoked if state.replicas.get((row.plugin_id, row.external_id)) is None]:
            # A replicated volume moves without a fence, and its problem says that the old holder's copy is away.
            text = f"node {host.id} hasn't given up {len(taken)} volumes that a fence took from it"
            yield Problem(NODE_MOUNTS, for_people(state, text), host.id)


# Volumes on nodes.


def _of_attachment(state: State, row: Attachment, now: int, only: Key | None = None) -> Iterator[Problem]:
    """Yield the problems of one disk on one node, or with `only` those that concern this volume.

    If several claims of a volume have a problem, only the first is reported. A node that is down has a problem of its
    own, and its last reports about claims and conditions are ignored as outdated.
    """
    first = only or (row.namespace, row.volume_id)
    if is_stuck(row) and not _waits_for_its_service(state, row, now):
        why = row.error or next(claim.error for claim in row.claims if claim.error)
        text = f"volume {_label(first)} ({row.external_id}) doesn't leave node {row.node_id}: {shortened(why, _SHOWN)}"
        yield _about(state, UNMOUNT_STUCK, text, row, first)
    if (why := state.attachments.condition(row.key)) and not is_lost(state, row.node_id):
        text = f"volume {_label(first)} is abnormal on node {row.node_id}, says its plugin: {why}"
        yield _about(state, VOLUME_ABNORMAL, text, row, first)
    told: set[Key] = set()
    for claim in row.claims:
        key = claim.namespace, claim.volume_id
        if claim.released or key in told or only not in (None, key):
            continue
        if (problem := _of_claim(state, row, claim, now)) is not None:
            told.add(key)
            yield problem


def is_stuck(row: Attachment) -> bool:
    """Whether the disk should leave its node, but the node or a controller has reported an error."""
    return row.state in (LEAVING, DETACHING) and bool(row.error or any(claim.error for claim in row.claims))


def _waits_for_its_service(state: State, row: Attachment, now: int) -> bool:
    """Whether the disk stays only because `volstore run` is still stopping its command, as in every move."""
    return not row.error and all(
        _HELD_BY_RUN in claim.error and is_being_stopped(state, (claim.namespace, claim.volume_id), row.node_id, now)
        for claim in row.claims
        if claim.error
    )


def _of_claim(state: State, row: Attachment, claim: HostClaim, now: int) -> Problem | None:
    """Return the problem of a claim whose mount is broken or overdue."""
    key = claim.namespace, claim.volume_id
    error, published = claim.error or row.error, claim.target_state == "published"
    if (published and not error) or is_lost(state, row.node_id):
        return None
    place = f"on node {row.node_id}" + (f" at {claim.path}" if claim.path else "")
    if published:
        text = f"volume {_label(key)} is mounted {place}, but doesn't work: {shortened(error, _SHOWN)}"
        return _about(state, MOUNT_BROKEN, text, row, key)
    if not error and _is_fresh(state, claim, now):
        return None
    silent = "it is still being attached" if row.state == ATTACHING else "its node agent hasn't reported the mount"
    why = waits(state, row) or shortened(error, _SHOWN) or silent
    return _about(state, MOUNT_MISSING, f"volume {_label(key)} is claimed but not mounted {place}: {why}", row, key)


def _is_fresh(state: State, claim: HostClaim, now: int) -> bool:
    """Whether the claim is younger than MOUNT_SECONDS. A claim that is dated far in the future doesn't count as fresh,
    because a wrong clock must not hide a problem."""
    volume = state.volume(claim.namespace, claim.volume_id)
    claims = claims_of(volume, claim.allocation_id) if volume is not None else ()
    return any(abs(now - taken.taken_at) < MOUNT_SECONDS * 10**9 for taken in claims)


def _of_call(state: State, call: Operation) -> Iterator[Problem]:
    if call.failures < FAILURES:
        return
    help = "" if call.kind == ATTACH else f"; if that was done by other means: {command_line('node cancel', call.id)}"
    text = (
        f"operation {call.id} ({call.kind} {call.external_id}, node {call.node_id}) failed {call.failures} times in a "
        f"row: {call.code}: {shortened(call.error, _SHOWN)}{help}"
    )
    yield Problem(OPERATION_FAILS, for_people(state, text), call.node_id, call.plugin_id)


def _unavailable(state: State, volume: HostVolume) -> Problem:
    """Word the problem of an unavailable host volume. Its `volume_id` stays empty, because programs would take that for
    the ID of a CSI volume."""
    text = (
        f"host volume {_label((volume.namespace, volume.name))} ({volume.id}) is unavailable on node "
        f"{node_name(state, volume.node_id)}: keep its services from {shortened(volume.path, _SHOWN)} until it is back"
    )
    return Problem(HOST_VOLUME_UNAVAILABLE, f"{text}; see volstore node wait on that node", volume.node_id)


def _about(state: State, kind: str, text: str, row: Attachment, volume: Key) -> Problem:
    return Problem(kind, for_people(state, text), row.node_id, row.plugin_id, *volume)


def _label(volume: Key) -> str:
    namespace, id = volume
    return id if namespace == DEFAULT_NAMESPACE else f"{namespace}/{id}"


def _counted(number: int, thing: str) -> str:
    return f"{number} {thing}{'' if number == 1 else 's'}"
