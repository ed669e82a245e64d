"""Tells whether a registry backup is from this cluster, and why another cluster's backup must not be restored yet."""

from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from volstore.registry.core.restores.restored import or_fence
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, dates
from volstore.registry.health.wording import for_people

_COMPARED = 100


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

    A cluster that was set up again may have both, but it has another origin. If either origin is unknown, the cluster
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
            text = f"node {host.id} hasn't said yet what it has: repeat once its agent has run{or_fence(host.id)}"
            return for_people(state, text)
    return ""
