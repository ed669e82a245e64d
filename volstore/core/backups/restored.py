"""Delays work after a restore: the backup's view of hosts is outdated, so another host may have a volume.

So volumes of the backup are neither set up nor detached before the hosts have reported. Mounted volumes stay mounted. A
controller may still execute a call that the backup doesn't know; its host reports only after that. Checked when work is
handed out; the rows don't change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import islice
from typing import NamedTuple

from volstore.common.text import command_line
from volstore.core.attachments.rows import ATTACHED, DETACH, Attachment, Operation
from volstore.core.nodes.rows import Node
from volstore.core.standbys import one_writer
from volstore.core.state import State
from volstore.core.volumes.queries import VolumeQuery
from volstore.core.volumes.rows import Key, dates
from volstore.core.wording import for_people

_COMPARED = 100
_SHARED = ("multi-node-multi-writer", "multi-node-reader-only")


class Lineage(NamedTuple):
    """A backup's nodes with agents, the dates at which some of its volumes were registered, and its origin."""

    hosts: frozenset[str]
    registered: Mapping[Key, int]
    origin: int


def lineage_of(backup: State) -> Lineage:
    some = islice(backup.volumes(VolumeQuery(namespace=None)), _COMPARED)
    registered = {(one.namespace, one.id): dates(one)[0] for one in some}
    return Lineage(frozenset(backup.attachments.hosts.rows), registered, backup.timers.origin)


def _has_had(state: State, key: Key, date: int) -> bool:
    changes = state.recorder.table.changes(key)
    rows = (state.volume(*key), *(change.row for change in changes))
    return any(row is not None and dates(row)[0] == date for row in rows) or any(one.date == date for one in changes)


def is_own(state: State, backup: Lineage) -> bool:
    """Whether a backup with this cluster's ID and an index of its past is its own. A cluster that was made again may
    have both, but has another origin. Without origins, it must know one of the volumes."""
    if backup.origin and state.timers.origin:
        return backup.origin == state.timers.origin
    return not backup.registered or any(_has_had(state, *one) for one in backup.registered.items())


def unknown_hosts(state: State, backup: Lineage, *, checked: bool) -> str:
    """The refusal of another cluster's backup, as a host that nobody knows may still write; "" if there is none.
    `checked`: the operator vouches for all hosts, as for one with a fence."""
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
    """The reason why the next step of a volume on its node must wait; "" if it needn't."""
    call = state.attachments.call(row.operation_id)
    if call is not None:
        return call_waits(state, call)
    return (set_up_waits(state, row) or _mounted_elsewhere(state, row)) if row.state == ATTACHED else ""


def _is_shared(state: State, row: Attachment) -> bool:
    """Whether other hosts may use the disk beside this one."""
    return row.access_mode in _SHARED and not one_writer.is_guarded(state, row)


def _mounted_elsewhere(state: State, row: Attachment) -> str:
    """Another host may have lost its record of the volume, and the registry its claim. Only the path tells then."""
    others = [id for id in state.attachments.nameless_on(row.plugin_id, row.external_id) if id != row.node_id]
    if not others or _is_shared(state, row):
        return ""
    return (
        f"node {others[0]} has a mount of it that nothing lists: unmount it there "
        f"({command_line('node volumes', others[0])} shows the path){_or_fence(others[0])}"
    )


def set_up_waits(state: State, row: Attachment) -> str:
    """The reason why a volume of the backup can't be attached or mounted on its node yet; "" if it can."""
    if row.epoch > state.attachments.restored_at:
        return ""
    if id := one_writer.displaced_by(state, row):
        return f"{cause(state)}, and node {id} has it under volstore run: release this claim{_or_fence(id)}"
    if _is_shared(state, row):
        return ""
    for id in state.attachments.unlisted_on(row.plugin_id, row.external_id):
        if id != row.node_id:
            return f"{cause(state)}, and node {id} has it: release this claim, or unmount it there{_or_fence(id)}"
    return _unheard(state, row.plugin_id, but=row.node_id, controllers=False)


def call_waits(state: State, call: Operation) -> str:
    """The reason why a controller's call must wait: it may be outdated, or collide with another one for the same disk.
    "" if it needn't wait."""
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
    """The text about hosts that may have the plugin's volumes and haven't reported; "" if there are none."""
    if why := unchecked(state):
        return why
    id = silent_host(state, plugin_id, controllers=controllers, but=but)
    return silence(state, id) if id else ""


def silent_host(state: State, plugin_id: str, *, controllers: bool, but: str) -> str:
    """A node that may run the plugin and hasn't reported its volumes; "" if there is none."""
    for id in state.attachments.unheard():
        node, host, loss = state.node(id), state.attachments.hosts.rows[id], state.attachments.loss
        if id == but or host.fenced or node is None:
            continue
        # It may have got any plugin in the lost part of the log.
        outdated = loss is not None and host.reported_index < loss.index and node.create_index <= loss.checked_at
        if outdated or plugin_id in _plugins(node, controllers=controllers):
            return id
    return ""


def unchecked(state: State) -> str:
    """The text about hosts that nobody knows (recovery.py); "" if there can't be any."""
    loss = state.attachments.loss
    if loss is None or loss.checked_at:
        return ""
    return (
        f"{cause(state)}, so an unknown host may have volumes: see that each host with an agent is off or listed by "
        "volstore node status, then run volstore node hosts-checked"
    )


def cause(state: State) -> str:
    """Why hosts may have more than the registry lists."""
    loss = state.attachments.loss
    recovered = loss is not None and loss.recovered and loss.index > state.restored_at
    return "the cluster was recovered" if recovered else "a backup was restored"


def _plugins(node: Node, *, controllers: bool) -> Collection[str]:
    return node.controller_plugins if controllers else node.node_plugins


def silence(state: State, id: str) -> str:
    return f"{cause(state)}, and node {id} hasn't said yet what it has: start its agent{_or_fence(id)}"


def _or_fence(id: str) -> str:
    """Advice that `for_people` keeps only while the node is down."""
    return f", or, if that host is off for good: volstore node fence {id}"
