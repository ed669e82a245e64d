"""Finds volumes that no node can reach, although their plugin is healthy.

A volume with a topology can be mounted only on the nodes that report that topology. If those nodes are down or gone,
the plugin is still healthy on the other nodes. The volume then counts as schedulable, and nothing else would tell the
operator that it can't be used.
"""

import heapq
from collections.abc import Iterator, Mapping
from functools import cache, partial
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from volstore.common.text import printable, shortened
from volstore.registry.core.attachments.reach import Place, Places, place_of
from volstore.registry.core.facts.values import advice
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.queries import VolumeKeys
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.census import Sorting, rows
from volstore.registry.health.replicas.cures import has_lost_both_hosts

_NAMED = 3


class UnreachableVolumes(NamedTuple):
    """The `number` volumes of one plugin and one topology that no node can mount, and the `first` few of them. `why`
    says which nodes would reach them, and what to do. If exactly one node would reach them, `node_id` names it, and
    otherwise it is ""."""

    plugin_id: str
    first: list[Key]
    number: int
    why: str
    node_id: str


class Placed(NamedTuple):
    """A group of volumes that have the same topologies, and need the same advice if no node reaches them."""

    plugin_id: str
    place: Place
    has_backup: bool
    is_replicated: bool


def _placed(state: State, volume: Volume) -> Placed | None:
    if not volume.topologies:
        return None
    repositories = catalogue.repositories_of(state, volume) if state.volume_backups.repositories else ()
    has_backup = any(saved.files and not saved.leaving for row in repositories for saved in row.backups)
    return Placed(volume.plugin_id, place_of(volume), has_backup, state.replicas.of(volume) is not None)


PLACES = Sorting(_placed)


def of_all(state: State) -> Iterator[UnreachableVolumes]:
    """Yield the volumes that no healthy node reaches. The volumes of a plugin that is healthy nowhere are left out,
    because that plugin is reported as a problem of its own."""
    return _unreachable(state, PLACES.groups(state))


def of_one(state: State, volume: Volume) -> Iterator[UnreachableVolumes]:
    if (group := _placed(state, volume)) is not None:
        yield from _unreachable(state, {group: [(volume.namespace, volume.id)]})


def _unreachable(state: State, groups: Mapping[Placed, VolumeKeys | list[Key]]) -> Iterator[UnreachableVolumes]:
    places = cache(partial(Places, state))
    lost: dict[tuple[str, Place], dict[Placed, VolumeKeys | list[Key]]] = {}
    for group, keys in groups.items():
        nodes = places(group.plugin_id)
        if nodes.healthy and nodes.healthy.isdisjoint(nodes.reaching(group.place)):
            # The problem of such a volume's copies says how to restore it, and this one would advise giving it up.
            left = _with_a_host(state, rows(state, keys)) if group.is_replicated else keys
            if left:
                lost.setdefault((group.plugin_id, group.place), {})[group] = left
    found = []
    for (plugin_id, place), parts in lost.items():
        reaching = sorted(places(plugin_id).reaching(place))
        first = list(islice(heapq.merge(*parts.values()), _NAMED))
        saved = min((next(iter(keys)) for group, keys in parts.items() if group.has_backup), default=None)
        why = _why(state, plugin_id, place, reaching, saved and state.volume(*saved))
        only = reaching[0] if len(reaching) == 1 else ""
        found.append(UnreachableVolumes(plugin_id, first, sum(map(len, parts.values())), why, only))
    return iter(sorted(found, key=attrgetter("first")))


def _with_a_host(state: State, volumes: list[Volume]) -> list[Key]:
    return [(volume.namespace, volume.id) for volume in volumes if not has_lost_both_hosts(state, volume)]


def _why(state: State, plugin_id: str, place: Place, reaching: list[str], saved: Volume | None) -> str:
    """`saved` is the first of the volumes that has a backup. Giving up is advised only if there is none."""
    if reaching:
        names = ", ".join(node_name(state, id) for id in reaching[:_NAMED]) + (", …" if reaching[_NAMED:] else "")
        return f"plugin {plugin_id} has that storage only on {names}, where it is down or unhealthy"
    where = " or ".join(",".join(map("=".join, segments)) for segments in place)
    otherwise = "use volstore volume deregister"
    if saved is not None:
        revert = advice("volume revert", saved, **{"from-backup": catalogue.last_with_files(state, saved)})
        otherwise = f"restore the last backup with `{revert}`"
    return (
        f"no node's plugin {plugin_id} is at {printable(shortened(where, 200))}; connect the host that has that "
        f"storage, or, if the storage is gone, {otherwise}"
    )
