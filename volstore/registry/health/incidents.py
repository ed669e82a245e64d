"""Picks out of a volume's history what nobody planned: the failures, and the failovers that followed them.

Histories, logs and notifications all ask here, so they agree on what was a failover and what was a planned move. A
failover isn't stored. It is read from the changes before a claim, so it is also found in what earlier releases stored.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from operator import attrgetter

from msgspec import Struct

from volstore.protocol.volume_users import BACKUP_USER
from volstore.registry.core.history import changes
from volstore.registry.core.history.changes import Change, ClaimMoved
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key

FAILOVER = "failover"
_KINDS = {
    changes.HOST_DOWN: "host-down",
    changes.HOST_CRASHED: "host-crashed",
    changes.SERVICE_FAILED: "service-failed",
    changes.BACKUP_FAILED: "backup-failed",
}
_TAKEN_AWAY = {
    changes.POWERED_OFF: "was switched off by its fence device",
    changes.NODE_FENCED: "was fenced by an operator",
    changes.TAKEN_OVER: "was down, and the other copy took over",
}
"""The causes by which a host loses a volume that it hasn't given up, with what happened to the host."""
_FAILED_HOST = re.compile(r"host (\S+?)(?:, which had the volume,| restarted )|its service failed on host ([^\s:]+)")
"""This reads the texts of failures.py, which are stored and so never change."""
LONGEST_FAILOVER = 900
"""A claim counts as the result of a failure only if it follows within so many seconds."""


class Incident(Struct, frozen=True):
    """`index` and `date` are those of the change in the history of the volume `key`."""

    key: Key
    index: int
    date: int
    kind: str
    text: str


def incident_of(state: State, key: Key, change: Change) -> Incident | None:
    """Return the incident that this change of the volume is, or None for an ordinary change."""
    if change.cause in _KINDS:
        return Incident(key, change.index, change.date, _KINDS[change.cause], changes.failure_in(change))
    if not (node_id := _new_writer(change)):
        return None
    earlier = state.recorder.table.newest_first(key, before=change.index)
    recent = takewhile(lambda other: change.at - other.at <= LONGEST_FAILOVER, earlier)
    text = _failover_words(
        state, key, node_id, list(takewhile(lambda other: not (other.gone or _new_writer(other)), recent))
    )
    return Incident(key, change.index, change.date, FAILOVER, text) if text else None


def incidents_of(state: State, key: Key, since: int) -> Iterator[Incident]:
    """Yield the volume's incidents after the index `since`, newest first."""
    later = takewhile(lambda change: change.index > since, state.recorder.table.newest_first(key))
    return filter(None, (incident_of(state, key, change) for change in later))


def failovers_since(state: State, index: int) -> list[Incident]:
    """Return the failovers of all volumes after an index, oldest first. This reads every change since that index."""
    table = state.recorder.table
    changed = (
        takewhile(lambda key: table.last_index(key) > index, table.latest_first()) if state.attachments.used else ()
    )
    found = [incident for key in changed for incident in incidents_of(state, key, index) if incident.kind == FAILOVER]
    return sorted(found, key=attrgetter("index", "key"))


def came_by_failover(state: State, key: Key, node_id: str, since: int) -> bool:
    """Tell whether the volume has failed over to this node after the date `since`, and had no other writer since."""
    recent = takewhile(lambda change: change.date > since, state.recorder.table.newest_first(key))
    claims = takewhile(lambda change: _new_writer(change) == node_id, filter(_new_writer, recent))
    return any((found := incident_of(state, key, change)) is not None and found.kind == FAILOVER for change in claims)


def _claims(change: Change) -> list[ClaimMoved]:
    """Leave out the claims of backups, because a backup that mounts the volume somewhere continues no service."""
    users = changes.users_in(change)
    of_backups = {id for id, (_, some) in users.items() if some == [BACKUP_USER]}
    return [moved for moved in change.claims if moved.allocation_id not in of_backups]


def _new_writer(change: Change) -> str:
    """Return the node that begins or resumes writing with this change, or ""."""
    for moved in _claims(change):
        (_, wrote, _), (_, writes, _) = moved.old, moved.new
        if writes is not None and wrote is None:
            return writes.node_id
    return ""


def _leaving(some: Sequence[Change]) -> list[str]:
    """Return the nodes whose claims these changes release or end. Writers come first, because a claim that was already
    released doesn't say whether it wrote."""
    before = [moved.old for change in some for moved in _claims(change)]
    writers, released = [writes for _, writes, _ in before], [past for _, _, past in before]
    return [claim.node_id for claim in (*writers, *released) if claim is not None and not claim.holder]


def _host(state: State, key: Key, node_id: str) -> str:
    if state.node(node_id) is not None:
        return f"host {host_name(state, node_id)}"
    name = _former_name(state, key, node_id)
    return f"the former host {name}" if name else f"the removed {host_name(state, node_id)}"


def _former_name(state: State, key: Key, node_id: str) -> str:
    """Return the name of a removed node, or "". That name is stored only in the failures of the volume's writers."""
    writer = ""
    for change in state.recorder.table.changes(key):
        named = _FAILED_HOST.match(changes.failure_in(change)) if change.cause in _KINDS else None
        if named and writer == node_id:
            # A reader's host may have failed too. It isn't meant if it is still listed.
            name = named[1] or named[2]
            if not any(node.name == name and node.create_index < change.index for node in state.nodes()):
                return name
        writer = _new_writer(change) or writer
    return ""


def _failover_words(state: State, key: Key, node_id: str, between: Sequence[Change]) -> str:
    """Describe the failover to this node, or return "" if there was none. `between` has the changes since the previous
    writer's claim, newest first. The newest reason for which that writer left decides."""
    former = next(iter(_leaving(between)), node_id)
    if former == node_id:
        return ""
    moved = f"failed over from {_host(state, key, former)} to {_host(state, key, node_id)}"
    for change in takewhile(lambda change: change.cause not in (*changes.PLANNED, changes.SERVICE_STOPPED), between):
        if change.cause in (changes.HOST_CRASHED, changes.SERVICE_FAILED):
            return f"{moved}, because {changes.failure_in(change)}"
        if change.cause in _TAKEN_AWAY and former in _leaving([change]):
            return f"{moved}, because {_host(state, key, former)} {_TAKEN_AWAY[change.cause]}"
    return ""
