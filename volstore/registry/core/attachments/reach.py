"""Says which nodes can reach a volume, by the topologies of both."""

from volstore.registry.core.rules import lowered
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Topology, Volume

Place = tuple[tuple[tuple[str, str], ...], ...]
"""The segments of each of a volume's topologies."""


class Places:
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

    def reaching(self, place: Place) -> set[str]:
        """Return the nodes, healthy or not, that match any of these topologies."""
        found = set(self._anywhere)
        for segments in place:
            with_segment = [self._by_segment.get(segment, set()) for segment in segments]
            found |= set.intersection(*with_segment) if with_segment else self._all
        return found


def _segments(topology: Topology) -> tuple[tuple[str, str], ...]:
    """Return the topology's keys and values. The keys are in lower case, because CSI ignores their case."""
    return tuple((lowered(key), value) for key, value in (topology.segments or {}).items())


def place_of(volume: Volume) -> Place:
    return tuple(map(_segments, volume.topologies))


def has_no_host(state: State, volume: Volume) -> bool:
    """Whether all hosts that had the volume's disk have left the cluster. A host that is only down hasn't left."""
    if (row := state.replicas.of(volume)) is not None:
        return all(state.node(copy.node_id) is None for copy in row.pair.copies)
    return bool(volume.topologies) and not Places(state, volume.plugin_id).reaching(place_of(volume))
