"""Warns of thin pools that have promised more room than they have."""

from collections.abc import Iterable, Iterator

from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.replicas.room import promised
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import IN_TEXT, NOTICE, Problem, declare

OVERBOOKED = declare("pool-overbooked", NOTICE, "A pool has promised more room than it has.", IN_TEXT)


def warning(state: State, volume: Volume) -> str:
    """Say which of the volume's pools have promised more than they have, or return ""."""
    row = state.replicas.of(volume)
    return "" if row is None else _overbooking(state, row.plugin_id, (copy.node_id for copy in row.pair.copies))


def of_pools(state: State) -> Iterator[Problem]:
    """A create at first use, as by Docker or fstab, has nobody to print a warning to. So health has the warning too."""
    for pool in state.replicas.pools:
        if text := _overbooking(state, pool.plugin_id, [pool.node_id]):
            yield Problem(OVERBOOKED, text, pool.node_id, pool.plugin_id)


def _overbooking(state: State, plugin_id: str, node_ids: Iterable[str]) -> str:
    found = []
    for node_id in node_ids:
        pool = state.replicas.pools.get((plugin_id, node_id))
        if pool is not None and (total := promised(state, *pool.key)) > pool.size:
            found.append(f"{total >> 20} MiB in a pool of {pool.size >> 20} MiB on {host_name(state, node_id)}")
    text = f"the replicated volumes may together take {', and '.join(sorted(found))}"
    return f"{text}. A full pool fails all of its copies, so enlarge it before the volumes fill" if found else ""
