"""Finds volumes that no node can reach, although their plugin is healthy.

A volume with a topology can be mounted only on the nodes that report that topology. If those nodes are down or gone,
the plugin is still healthy on the other nodes. The volume then counts as schedulable, and nothing else would tell the
operator that it can't be used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from volstore.common.text import printable, shortened
from volstore.core.facts.values import advice
from volstore.core.rules import lowered
from volstore.core.state import State
from volstore.core.volume_backups import catalogue
from volstore.core.volumes.rows import Key, Topology, Volume
from volstore.core.wording import node_name

_NAMED = 3


class UnreachableVolumes(NamedTuple):
    """The volumes of one plugin and one topology that no node can mount. `why` says which nodes would reach them, and
    what to do. If exactly one node would reach them, `node_id` names it, and otherwise it is ""."""

    plugin_id: str
    volumes: list[Key]
    why: str
    node_id: str


class _Places:
    """The nodes of one plugin, indexed by the segments of their topologies. Each node may have a topology of its own,
    so comparing every volume with every node would be too slow."""

    def __init__(self, state: State, plugin_id: str) -> None:
        instances = state.instances.nodes(plugin_id, state.node_rows.rows)
        self.healthy = {id for id, instance in instances if instance.healthy}
        self._all = {id for id, _ in instances}
        self._anywhere = {id for id, instance in instances if instance.node_info is None}
        self._by_segment: dict[tuple[str, str], set[str]] = {}
        for id, instance in instances:
            if instance.node_info is not None and instance.node_info.accessible_topology is not None:
                for segment in _segments(instance.node_info.accessible_topology):
                    self._by_segment.setdefault(segment, set()).add(id)

    def reaching(self, topologies: tuple[Topology, ...]) -> set[str]:
        """Return the nodes, healthy or not, that match any of these topologies."""
        found = set(self._anywhere)
        for topology in topologies:
            with_segment = [self._by_segment.get(segment, set()) for segment in _segments(topology)]
            found |= set.intersection(*with_segment) if with_segment else self._all
        return found


def _segments(topology: Topology) -> tuple[tuple[str, str], ...]:
    """Return the topology's keys and values. The keys are in lower case, because CSI ignores their case."""
    return tuple((lowered(key), value) for key, value in (topology.segments or {}).items())


def among(state: State, volumes: Iterable[Volume]) -> Iterator[UnreachableVolumes]:
    """Yield those of `volumes` that no healthy node reaches. The volumes of a plugin that is healthy nowhere are left
    out, because that plugin is reported as a problem of its own."""
    groups: dict[tuple[object, ...], list[Volume]] = {}
    # Volumes with equal topologies mostly share one object, so each object is converted only once.
    spelled: dict[int, object] = {}
    for volume in volumes:
        if topologies := volume.topologies:
            if id(topologies) not in spelled:
                spelled[id(topologies)] = tuple(map(_segments, topologies))
            groups.setdefault((volume.plugin_id, spelled[id(topologies)]), []).append(volume)
    places: dict[str, _Places] = {}
    for group in groups.values():
        first = group[0]
        if first.plugin_id not in places:
            places[first.plugin_id] = _Places(state, first.plugin_id)
        healthy, reaching = places[first.plugin_id].healthy, places[first.plugin_id].reaching(first.topologies)
        if healthy and healthy.isdisjoint(reaching):
            keys = [(volume.namespace, volume.id) for volume in group]
            only = min(reaching) if len(reaching) == 1 else ""
            yield UnreachableVolumes(first.plugin_id, keys, _why(state, group, sorted(reaching)), only)


def _why(state: State, group: list[Volume], reaching: list[str]) -> str:
    volume = group[0]
    if reaching:
        names = ", ".join(node_name(state, id) for id in reaching[:_NAMED]) + (", …" if reaching[_NAMED:] else "")
        return f"plugin {volume.plugin_id} has that storage only on {names}, where it is down or unhealthy"
    place = " or ".join(",".join(map("=".join, _segments(topology))) for topology in volume.topologies)
    return (
        f"no node's plugin {volume.plugin_id} is at {printable(shortened(place, 200))}; connect the host that has that "
        f"storage, or, if the storage is gone, {_without_storage(state, group)}"
    )


def _without_storage(state: State, group: list[Volume]) -> str:
    """Name one restore at a time. Giving up is advised only when none of the volumes has a backup."""
    for volume in group:
        if backup := catalogue.last_with_files(state, volume):
            return f"restore the last backup with `{advice('volume revert', volume, **{'from-backup': backup})}`"
    return "use volstore volume deregister"


def has_no_host(state: State, volume: Volume) -> bool:
    """Whether all hosts that had the volume's disk have left the cluster. A host that is only down hasn't left."""
    if (row := state.replicas.of(volume)) is not None:
        return all(state.node(copy.node_id) is None for copy in row.pair.copies)
    return bool(volume.topologies) and not _Places(state, volume.plugin_id).reaching(volume.topologies)
