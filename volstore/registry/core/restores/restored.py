"""Delays work after a restore, until the hosts have said what they have.

A backup's view of the hosts is outdated, so a volume that it lists on one host may be mounted on another. The backup's
volumes are therefore neither mounted nor detached before the hosts have reported. What is mounted stays mounted. A
controller may also still be executing a call that the backup doesn't know, and its host reports only after that call.
These rules are checked when work is handed out, and change no rows.
"""

from collections.abc import Collection, Mapping
from itertools import islice
from typing import NamedTuple

from volstore.common.text import command_line
from volstore.registry.core.attachments.rows import ATTACHED, DETACH, Attachment, Operation
from volstore.registry.core.nodes.rows import Node
from volstore.registry.core.standbys import one_writer
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, dates
from volstore.registry.core.wording import for_people

_COMPARED = 100
_SHARED = ("multi-node-multi-writer", "multi-node-reader-only")


class Lineage(NamedTuple):
    """What tells whether a backup is from this cluster: its nodes with node agents, the dates at which some of its
    volumes were registered, and its cluster's origin."""

    hosts: frozenset[str]
    registered: Mapping[Key, int]
    origin: int


def lineage_of(backup: State) -> Lineage:
    some = islice(backup.volumes(VolumeQuery(namespace=None)), _COMPARED)
    registered = {(volume.namespace, volume.id): dates(volume)[0] for volume in some}
    return Lineage(frozenset(backup.attachments.hosts.rows), registered, backup.timers.origin)


def _has_had(state: State, key: Key, date: int) -> bool:
    changes = state.recorder.table.changes(key)
    rows = (state.volume(*key), *(change.row for change in changes))
    return any(row is not None and dates(row)[0] == date for row in rows) or any(
        change.date == date for change in changes
    )


def is_own(state: State, backup: Lineage) -> bool:
    """Whether a backup that has this cluster's ID, and an index of its past, really is from this cluster.

    A cluster that was set up anew may have both, but it has another origin. If either origin is unknown, the cluster
    must remember one of the backup's volumes.
    """
    if backup.origin and state.timers.origin:
        return backup.origin == state.timers.origin
    return not backup.registered or any(_has_had(state, *registration) for registration in backup.registered.items())


def unknown_hosts(state: State, backup: Lineage, *, checked: bool) -> str:
    """Return why another cluster's backup must not be restored yet, or "" if it may be. The danger is a host that
    nobody knows and that still writes. `checked` is true if the operator vouches that there is none."""
    if not (backup.hosts or state.attachments.used):
        return ""
    if not checked:
        return (
            "this backup seems to be from another cluster, so a host that joined after it may write to a volume "
            "that would seem free: turn each such host off, or connect its agent to this cluster (volstore node status "
            "lists it then). After that, say hosts_checked=true (--hosts-checked)"
        )
    for host in state.attachments.hosts:
        if host.id not in backup.hosts and not (host.reported_index or host.fenced):
            text = f"node {host.id} hasn't said yet what it has: repeat once its agent has run{_or_fence(host.id)}"
            return for_people(state, text)
    return ""


def waits(state: State, row: Attachment) -> str:
    """Return why the next step of a disk on its node must wait, or "" if it needn't."""
    call = state.attachments.call(row.operation_id)
    if call is not None:
        return call_waits(state, call)
    return (set_up_waits(state, row) or _mounted_elsewhere(state, row)) if row.state == ATTACHED else ""


def _is_shared(state: State, row: Attachment) -> bool:
    """Whether other hosts may use the disk beside this one."""
    return row.access_mode in _SHARED and not one_writer.is_guarded(state, row)


def _mounted_elsewhere(state: State, row: Attachment) -> str:
    """Return a text if another host has the disk mounted although neither its node agent nor the registry has a record
    of that. Only the mount's path shows it then."""
    others = [id for id in state.attachments.nameless_on(row.plugin_id, row.external_id) if id != row.node_id]
    if not others or _is_shared(state, row):
        return ""
    return (
        f"node {others[0]} has a mount of it that nothing lists: unmount it there "
        f"({command_line('node volumes', others[0])} shows the path){_or_fence(others[0])}"
    )


def set_up_waits(state: State, row: Attachment) -> str:
    """Return why an attachment from the backup can't be attached or mounted yet, or "" if it can."""
    if row.epoch > state.attachments.restored_at:
        return ""
    if id := one_writer.displaced_by(state, row):
        return f"{cause(state)}, and node {id} has it as its one writer: release this claim{_or_fence(id)}"
    if _is_shared(state, row):
        return ""
    for id in state.attachments.unlisted_on(row.plugin_id, row.external_id):
        if id != row.node_id:
            return f"{cause(state)}, and node {id} has it: release this claim, or unmount it there{_or_fence(id)}"
    return _unheard(state, row.plugin_id, but=row.node_id, controllers=False)


def call_waits(state: State, call: Operation) -> str:
    """Return why a controller's call must wait, or "" if it needn't. The call may be outdated, or may collide with a
    call for the same disk that the backup doesn't know."""
    row = state.attachments.get(call.attachment_key)
    if row is None:
        return ""
    if why := _unheard(state, call.plugin_id, controllers=True):
        return why
    if row.epoch > state.attachments.restored_at:
        return ""
    if call.kind != DETACH:
        return set_up_waits(state, row)
    host = state.attachments.host(row.node_id)
    if row.fenced and host is not None and host.fenced:
        return ""
    if row.node_id in state.attachments.unheard():
        return silence(state, row.node_id)
    if row.node_id in state.attachments.unlisted_on(row.plugin_id, row.external_id):
        return f"{cause(state)}, and node {row.node_id} has it again: unmount it there"
    if row.staged or any(claim.reported for claim in row.claims):
        return f"{cause(state)}, and node {row.node_id} hasn't unmounted it yet"
    return ""


def _unheard(state: State, plugin_id: str, *, controllers: bool, but: str = "") -> str:
    """Return a text if some host may have the plugin's volumes and hasn't reported yet, and otherwise ""."""
    if why := unchecked(state):
        return why
    id = silent_host(state, plugin_id, controllers=controllers, but=but)
    return silence(state, id) if id else ""


def silent_host(state: State, plugin_id: str, *, controllers: bool, but: str) -> str:
    """Return a node that may run the plugin and hasn't reported its volumes yet, or "" if there is none."""
    for id in state.attachments.unheard():
        node, host, loss = state.node(id), state.attachments.hosts.rows[id], state.attachments.loss
        if id == but or host.fenced or node is None:
            continue
        # The node may have got any plugin in the lost part of the log.
        outdated = loss is not None and host.reported_index < loss.index and node.create_index <= loss.checked_at
        if outdated or plugin_id in _plugins(node, controllers=controllers):
            return id
    return ""


def unchecked(state: State) -> str:
    """Return a text while there may be hosts that nobody knows (recovery.py), and otherwise ""."""
    loss = state.attachments.loss
    if loss is None or loss.checked_at:
        return ""
    return (
        f"{cause(state)}, so an unknown host may have volumes: see that each host with an agent is off or listed by "
        "volstore node status, then run volstore node hosts-checked"
    )


def cause(state: State) -> str:
    """Say why hosts may have more than the registry lists: a recovery or a restore."""
    loss = state.attachments.loss
    recovered = loss is not None and loss.recovered and loss.index > state.restored_at
    return "the cluster was recovered" if recovered else "a backup was restored"


def _plugins(node: Node, *, controllers: bool) -> Collection[str]:
    return node.controller_plugins if controllers else node.node_plugins


def silence(state: State, id: str) -> str:
    return f"{cause(state)}, and node {id} hasn't said yet what it has: start its agent{_or_fence(id)}"


def _or_fence(id: str) -> str:
    """Return the advice to fence the node. `for_people` keeps it only while the node is down."""
    return f", or, if that host is off for good: volstore node fence {id}"
