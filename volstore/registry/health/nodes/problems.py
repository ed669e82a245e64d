"""Finds the problems of nodes, plugins and mounts, and words them with their cures."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from volstore.common.text import command_line, shortened
from volstore.protocol import phrases
from volstore.protocol.service_states import RUNNING
from volstore.registry.core.attachments.rows import (
    ATTACH,
    ATTACHING,
    DETACHING,
    LEAVING,
    Attachment,
    HostClaim,
    Operation,
    UnexpectedMount,
)
from volstore.registry.core.claims.holders import claims_of
from volstore.registry.core.facts.values import advice
from volstore.registry.core.host_volumes.rows import UNAVAILABLE, HostVolume
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.nodes.plugins import needs_no_nodes
from volstore.registry.core.nodes.rows import Node, Plugin, reported
from volstore.registry.core.restores.restored import silence, unchecked
from volstore.registry.core.standbys.rows import WAITING
from volstore.registry.core.standbys.states import desired_state
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.nodes import controller_rights
from volstore.registry.health.problem import IN_TEXT, NOTICE, OF_HOST, PROBLEM, Problem, declare, label
from volstore.registry.health.replicas.cures import fence_frees
from volstore.registry.health.restores.waits import waits
from volstore.registry.health.services.problems import is_being_stopped
from volstore.registry.health.volumes.operations import OPERATION_FAILS
from volstore.registry.health.volumes.unreachable import UnreachableVolumes, of_all, of_one
from volstore.registry.health.wording import absence, for_people, obstacle_of

FAILURES = 3
"""After this many failures in a row, an attach or detach is reported as a problem."""
MOUNT_SECONDS = 30
"""How long a claimed volume may take to be mounted before that is a problem. An error is reported at once."""
SILENT_SECONDS = 60
"""How long a host without volumes may be down before that is a problem. A quick reboot is none."""
_SHOWN = 300
"""How many characters of a message from a node or a driver are shown."""
_NAMED = 3
"""How many volumes or standbys one problem names."""

NODE_DOWN = declare("node-down", PROBLEM, "A node is down and still has volumes.", OF_HOST)
NODE_SILENT = declare(
    "node-silent",
    PROBLEM,
    "A host that keeps no volume has been down for a minute, or a node is down with most others of its plugin.",
    OF_HOST,
)
NODE_OFF = declare("node-off", NOTICE, "A host that is drained or fenced is down.", OF_HOST)
NODE_UNCHECKED = declare("node-unchecked", PROBLEM, "Nodes must be checked after a recovery.", IN_TEXT)
NODE_MOUNTS = declare(
    "node-mounts", PROBLEM, "A node has mounts that the registry doesn't list, or that a fence took.", IN_TEXT
)
PLUGIN_UNHEALTHY = declare(
    "plugin-unhealthy",
    PROBLEM,
    "A plugin is unhealthy everywhere, or where it has volumes.",
    "Start or mend the plugin on its hosts.",
)
MOUNT_BROKEN = declare(
    "mount-broken",
    PROBLEM,
    "A mounted volume doesn't work.",
    "Repair the storage, stop the volume's users, and then unmount and mount the volume again.",
)
MOUNT_MISSING = declare(
    "mount-missing",
    PROBLEM,
    "A claimed volume isn't mounted.",
    "The node agent keeps trying; `journalctl -u volstore-node` on that node shows each attempt.",
)
UNMOUNT_STUCK = declare(
    "unmount-stuck",
    PROBLEM,
    "A volume can't leave its node.",
    "Stop what keeps the volume; see `volstore mounts` on that node.",
)
HOST_VOLUME_UNAVAILABLE = declare("host-volume-unavailable", PROBLEM, "A node has lost a host volume.", IN_TEXT)
VOLUME_UNREACHABLE = declare(
    "volume-unreachable",
    PROBLEM,
    "No node can reach a volume's data.",
    "Bring back a host that has the storage, and its plugin.",
)
STANDBYS_BLOCKED = declare(
    "standbys-blocked",
    PROBLEM,
    "A service has no host that can run it.",
    "Remove the obstacle of one standby, or start the service on another host.",
)
# This is only a notice, because a driver may be wrong about a mount, as the driver hostpath always is.
VOLUME_ABNORMAL = declare(
    "volume-abnormal",
    NOTICE,
    "A plugin finds something wrong with a volume.",
    "Check the volume's storage.",
    is_warning=True,
)


# The checks. `now` is a date, in nanoseconds since 1970.


def of_nodes(state: State, now: int) -> Iterator[Problem]:
    attachments = state.attachments
    if attachments.used and (why := unchecked(state)):
        yield Problem(NODE_UNCHECKED, why)
    for id in attachments.unheard():
        if is_lost(state, id):
            yield Problem(NODE_UNCHECKED, for_people(state, silence(state, id)), id)
    down = [node for node in state.nodes() if node.status == "down"]
    outages = _outages(state, down)
    for node in down:
        outage = next((outages[id] for id in sorted(node.node_plugins) if id in outages), "")
        host, name = attachments.host(node.id), node_name(state, node.id)
        if is_lost(state, node.id) and (held := _held_by(state, node.id)):
            yield _node_down(state, node.id, held)
        elif host is None:
            # A single node without a node agent is its scheduler's concern.
            if outage and not _is_retired(state, node):
                yield Problem(NODE_SILENT, f"node {name} has stopped sending heartbeats, and {outage}", node.id)
        elif host.fenced and host.revoked:
            continue  # `of_hosts` reports the fence.
        elif any(row.pair.is_on(node.id) for row in state.replicas):
            continue  # The problem of its copies names the host.
        elif host.draining or host.fenced:
            off = "down" if host.fenced else absence(state, node.id).removeprefix("is ")
            yield Problem(NODE_OFF, f"node {name} is {'fenced' if host.fenced else 'drained'} and {off}", node.id)
        elif outage or abs(now // 10**9 - node.status_updated_at) >= SILENT_SECONDS:
            is_stopped = state.failover.agent_is_stopped(node.id)
            why = absence(state, node.id) if is_stopped else "has stopped sending heartbeats"
            yield Problem(NODE_SILENT, f"node {name} {why}", node.id)


def _outages(state: State, down: Iterable[Node]) -> dict[str, str]:
    """Describe, by its ID, each plugin that has lost several nodes and at least half of them. That is no quick reboot
    and no scheduler's routine, and leaves few places to which a volume could move."""
    lost = Counter(id for node in down if not _is_retired(state, node) for id in node.node_plugins)
    totals = {id: len(list(state.instances.node_ids(id)[1])) for id in lost}
    return {
        id: f"{count} of the {totals[id]} nodes of plugin {id} are down"
        for id, count in lost.items()
        if count > 1 and 2 * count >= totals[id]
    }


def _is_retired(state: State, node: Node) -> bool:
    """Whether somebody has taken the node out of service, so that its silence is expected."""
    host = state.attachments.host(node.id)
    return reported(node).drain is not None or (host is not None and (host.draining or host.fenced))


def of_volumes_nodes(state: State, volume: Volume) -> Iterator[Problem]:
    key = volume.namespace, volume.id
    for id in sorted({*state.claimed_nodes(volume), *(row.node_id for row in _attachments(state, volume))}):
        if is_lost(state, id) and fence_frees(state, key, id):
            yield _node_down(state, id, [key])


def of_plugins(state: State) -> Iterator[Problem]:
    for _, plugin in sorted(state.plugin_rows().items()):
        yield from _of_plugin(state, plugin)
    yield from _unreachable(of_all(state))


def of_volumes_plugin(state: State, volume: Volume) -> Iterator[Problem]:
    if (plugin := state.plugin_row(volume.plugin_id)) is not None:
        yield from _of_plugin(state, plugin)
    yield from _unreachable(of_one(state, volume))


def of_mounts(state: State, now: int) -> Iterator[Problem]:
    for row in state.attachments.rows:
        yield from _of_attachment(state, row, now)
    for call in state.attachments.calls:
        yield from _of_call(state, call)


def of_volumes_mounts(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    for row in _attachments(state, volume):
        yield from _of_attachment(state, row, now, only=(volume.namespace, volume.id))
        if (call := state.attachments.call(row.operation_id)) is not None:
            yield from _of_call(state, call)


def _attachments(state: State, volume: Volume) -> list[Attachment]:
    rows = state.attachments.of_volume(volume.plugin_id, volume.external_id)
    return [row for row in rows if (volume.namespace, volume.id) in row.volumes]


def of_host_volumes(state: State) -> Iterator[Problem]:
    for volume in state.host_volumes.all():
        if volume.state == UNAVAILABLE and not volume.leaving and not is_lost(state, volume.node_id):
            yield _unavailable(state, volume)


def of_queues(state: State) -> Iterator[Problem]:
    for key in state.standbys.queues():
        yield from of_queue(state, key)


def of_queue(state: State, key: Key) -> Iterator[Problem]:
    """Yield a problem if the volume's service runs nowhere because none of its standbys can take the volume."""
    rows = state.standbys.of_volume(*key)
    if rows and all(row.state == WAITING and row.obstacle for row in rows) and desired_state(state, key) == RUNNING:
        whys = "; ".join(f"{node_name(state, row.node_id)}: {obstacle_of(state, row)}" for row in rows[:_NAMED])
        yield Problem(STANDBYS_BLOCKED, f"no standby can take volume {label(key)} ({whys})", "", "", *key)


# Nodes and plugins.


def is_lost(state: State, node_id: str) -> bool:
    """Whether the node is down and hasn't been fenced, so that its volumes are stuck there."""
    node, host = state.node(node_id), state.attachments.host(node_id)
    return node is not None and node.status == "down" and not (host is not None and host.fenced)


def fence_helps(state: State, node_id: str) -> bool:
    """Whether the node is down, and something waits until it returns or is fenced. Where hosts have fence devices,
    each silent host brings the next fence closer to being held back."""
    host = state.attachments.host(node_id)
    if host is None or not is_lost(state, node_id):
        return False
    return (
        any(fence_frees(state, key, node_id) for row in state.attachments.on_node(node_id) for key in row.volumes)
        or any(ticket.node_id == node_id and ticket.granted for ticket in state.tickets)
        or node_id in state.attachments.unheard()
        or bool(host.unexpected or state.failover.devices)
    )


def _held_by(state: State, node_id: str) -> list[Key]:
    """Return the volumes that the node claims or has attached, and its host volumes. Replicated volumes count only if
    they wait for a fence."""
    claimed = {(volume.namespace, volume.id) for volume in state.volumes_claimed_on(node_id)}
    attached = {key for row in state.attachments.on_node(node_id) for key in row.volumes}
    own = {(volume.namespace, volume.name) for volume in state.host_volumes.on_node(node_id)}
    return sorted({key for key in claimed | attached if fence_frees(state, key, node_id)} | own)


def _some_volumes(first: Sequence[Key], number: int) -> str:
    names = ", ".join(map(label, first[:_NAMED])) + (", …" if number > _NAMED else "")
    return f"volume {names}" if number == 1 else f"{number} volumes ({names})"


def _unreachable(found: Iterable[UnreachableVolumes]) -> Iterator[Problem]:
    for plugin_id, first, number, why, node_id in found:
        about = first[0] if number == 1 else ("", "")
        text = f"no node can mount {_some_volumes(first, number)}: {why}"
        yield Problem(VOLUME_UNREACHABLE, text, node_id, plugin_id, *about, f"{plugin_id}/{node_id}", number)


def _node_down(state: State, id: str, held: Sequence[Key]) -> Problem:
    text = f"node {node_name(state, id)} {absence(state, id)} and keeps {_some_volumes(held, len(held))}"
    if state.attachments.host(id) is not None:
        return Problem(NODE_DOWN, text, id)
    # A scheduler's node has no node agent, so it can be neither fenced nor replaced.
    if state.volumes_claimed_on(id):
        remedy = "is off for good, free what it claims with volstore volume detach"
    else:
        remedy = "is gone for good, forget its host volumes with volstore volume delete --force"
    return Problem(NODE_DOWN, f"{text}: start it again, or, if that host {remedy}", id)


def _of_plugin(state: State, plugin: Plugin) -> Iterator[Problem]:
    if plugin.schedulable:
        yield from _of_instances(state, plugin)
    if plugin.schedulable or not (plugin.present or state.uses_plugin(plugin.id)) or needs_no_nodes(state, plugin.id):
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


def of_hosts(state: State) -> Iterator[Problem]:
    """Yield the hosts that have mounts which they shouldn't have: unlisted ones, or those that a fence has taken."""
    for host in state.attachments.hosts:
        # A former holder of a replicated volume removes its mount by itself.
        ousted = {disk for row in host.revoked if (disk := (row.plugin_id, row.external_id)) in state.replicas.rows}
        if unexpected := [mount for mount in host.unexpected if (mount.plugin_id, mount.external_id) not in ousted]:
            first = unexpected[0]
            text = for_people(state, f"node {host.id} has {len(unexpected)} mounts") + (
                f" that the registry doesn't list, as {first.external_id or first.path}: {_way_to_list(state, first)}"
            )
            yield Problem(NODE_MOUNTS, text, host.id)
        if host.revoked and host.fenced and (node := state.node(host.id)) is not None and node.status == "down":
            text = f"node {node_name(state, host.id)} is down and fenced, so other nodes may have its volumes"
            yield Problem(NODE_MOUNTS, text, host.id)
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
        text = f"volume {label(first)} ({row.external_id}) doesn't leave node {row.node_id}: {shortened(why, _SHOWN)}"
        yield _about(state, UNMOUNT_STUCK, text, row, first)
    if (why := state.attachments.condition(row.key)) and not is_lost(state, row.node_id):
        text = f"volume {label(first)} is abnormal on node {row.node_id}, says its plugin: {why}"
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
        phrases.is_held_by_run(claim.error)
        and is_being_stopped(state, (claim.namespace, claim.volume_id), row.node_id, now)
        for claim in row.claims
        if claim.error
    )


def _of_claim(state: State, row: Attachment, claim: HostClaim, now: int) -> Problem | None:
    """Return the problem of a claim whose mount is broken or overdue."""
    key = claim.namespace, claim.volume_id
    error, published = claim.error or row.error, claim.target_state == "published"
    if published and error == phrases.STILL_ATTACHING:  # After a recovery, the mount works while the registry waits.
        error = row.error
    if (published and not error) or is_lost(state, row.node_id):
        return None
    place = f"on node {row.node_id}" + (f" at {claim.path}" if claim.path else "")
    if published:
        text = f"volume {label(key)} is mounted {place}, but doesn't work: {shortened(error, _SHOWN)}"
        return _about(state, MOUNT_BROKEN, text, row, key)
    if not error and _is_fresh(state, claim, now):
        return None
    silent = "it is still being attached" if row.state == ATTACHING else "its node agent hasn't reported the mount"
    why = waits(state, row) or shortened(error, _SHOWN) or silent
    return _about(state, MOUNT_MISSING, f"volume {label(key)} is claimed but not mounted {place}: {why}", row, key)


def _is_fresh(state: State, claim: HostClaim, now: int) -> bool:
    """Whether the claim is younger than MOUNT_SECONDS. A claim that is dated far in the future doesn't count as fresh,
    because a wrong clock must not hide a problem."""
    volume = state.volume(claim.namespace, claim.volume_id)
    claims = claims_of(volume, claim.allocation_id) if volume is not None else ()
    return any(abs(now - taken.taken_at) < MOUNT_SECONDS * 10**9 for taken in claims)


def _of_call(state: State, call: Operation) -> Iterator[Problem]:
    if why := controller_rights.of_call(state, call):
        text = f"operation {call.id} ({call.kind} {call.external_id}, node {node_name(state, call.node_id)}) waits"
        yield Problem(OPERATION_FAILS, f"{text}: {why}", call.node_id, call.plugin_id)
        return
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
        f"host volume {label((volume.namespace, volume.name))} ({volume.id}) is unavailable on node "
        f"{node_name(state, volume.node_id)}: keep its services from {shortened(volume.path, _SHOWN)} until it is back"
    )
    return Problem(
        HOST_VOLUME_UNAVAILABLE, f"{text}; see volstore node wait on that node", volume.node_id, subject=volume.id
    )


def _about(state: State, kind: str, text: str, row: Attachment, volume: Key) -> Problem:
    return Problem(kind, for_people(state, text), row.node_id, row.plugin_id, *volume)


def _counted(number: int, thing: str) -> str:
    return f"{number} {thing}{'' if number == 1 else 's'}"
