"""Garbage collection: nodes that were down for too long, and claims on nodes that are gone.

The leader proposes these commands regularly; `apply` checks each again, by log time (logtime.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from volstore.core.attach.apply import departure_refusal
from volstore.core.attach.unlisted import may_have_more
from volstore.core.commands import ClaimKey, Command, FreeClaims, SweepClaims, SweepNode
from volstore.core.holders import claims_of, is_alive
from volstore.core.host_volumes.commands import DeleteHostVolume
from volstore.core.model import UNPUBLISHING, Key, Volume
from volstore.core.nodes.apply import drained
from volstore.core.nodes.commands import EndDrain
from volstore.core.ordered import Ordered
from volstore.core.rules import check_sweep_node
from volstore.core.state import State

CLAIMS_AT_ONCE = 64
"""The most claims that one command releases."""


def abandoned(state: State, node_gc_threshold: float, most: int, *, running: bool = False) -> list[Command]:
    """The first `most` commands of `steps`, without pauses."""
    return list(islice(filter(None, steps(state, node_gc_threshold, running=running)), most))


def steps(state: State, node_gc_threshold: float, *, running: bool) -> Iterator[Command | None]:
    """The commands that free abandoned nodes and claims, and None for each row that needs none. The caller may pause
    after each, while the state changes. `node_gc_threshold` is in seconds; `running` is the field of SweepNode.
    """
    yield from _drained(state)
    yield from _never_made(state)
    yield from _nodes_down_for_long(state, round(node_gc_threshold * 1e9), running)
    yield from _in_parts(_orphaned(state), SweepClaims)
    yield from _in_parts(_left(state), FreeClaims)


def _drained(state: State) -> Iterator[Command | None]:
    """End drains whose node is empty: the server that began such a drain may have died before it ended it."""
    return (EndDrain(node.id) if drained(state, node) else None for node in list(state.nodes()))


def _never_made(state: State) -> Iterator[Command | None]:
    """Host volumes that their node failed to make, after their request has ended: others would wait for them for
    ever."""
    for volume in list(state.host_volumes.volumes):
        failed = volume.error and not volume.path and not volume.leaving
        yield DeleteHostVolume(volume.id, True, volume.modify_index) if failed else None


def _in_parts(keys: Iterator[ClaimKey | None], command: type[SweepClaims | FreeClaims]) -> Iterator[Command | None]:
    part: list[ClaimKey] = []
    for key in keys:
        if key is None:
            yield None
            continue
        part.append(key)
        if len(part) == CLAIMS_AT_ONCE:
            yield command(tuple(part))
            part.clear()
    if part:
        yield command(tuple(part))


def _nodes_down_for_long(state: State, down_for: int, running: bool) -> Iterator[Command | None]:
    """Removing a node removes its plugin instances and claims too. It is refused if the node reported meanwhile."""
    for node in list(state.nodes()):
        yield None
        if node.status == "down" and departure_refusal(state, node.id) is None and not may_have_more(state, node.id):
            command = SweepNode(node.id, node.modify_index, down_for, running)
            if check_sweep_node(state, command) is None:
                yield command


def _orphaned(state: State) -> Iterator[ClaimKey | None]:
    """Claims of ended or unknown allocations on nodes that aren't registered.

    An allocation that may still run keeps its claims: its node may not have reported itself yet.
    """
    found: dict[Key, dict[str, set[str]]] = {}
    for node_id in list(state.claimed_node_ids()):
        if state.node(node_id) is not None:
            continue
        for volume in state.volumes_claimed_on(node_id):
            yield None
            key = (volume.namespace, volume.id)
            if key not in found:  # all of its nodes at once: a volume that thousands share may be on thousands
                found[key] = _dead_by_node(state, volume)
            for allocation_id in sorted(found[key].get(node_id, ())):
                yield ClaimKey(volume.namespace, volume.id, allocation_id, node_id)


def _left(state: State) -> Iterator[ClaimKey | None]:
    """Claims whose node exists, but whose allocation was deleted: no report will end them any more.

    Deleting an allocation means that it has ended; Nomad frees such claims, too. A claim that its node is already
    unmounting ends by that node's report.
    """
    deleted: Ordered[str] = Ordered()
    for allocation_id in state.claiming_allocation_ids():
        yield None
        if state.allocation(allocation_id) is None:
            deleted.add(allocation_id)
    for allocation_id in deleted:
        yield None
        for volume in state.volumes_claimed_by(allocation_id):
            held = (claim for claim in claims_of(volume, allocation_id) if claim.state != UNPUBLISHING)
            for node_id in sorted({claim.node_id for claim in held}):
                if state.node(node_id) is not None:
                    yield ClaimKey(volume.namespace, volume.id, allocation_id, node_id)


def _dead_by_node(state: State, volume: Volume) -> dict[str, set[str]]:
    """The allocations that claim the volume and have ended or vanished, by the nodes that their claims name."""
    dead: dict[str, set[str]] = {}
    for by_allocation in (volume.read_claims, volume.write_claims, volume.past_claims):
        for claim in by_allocation.values():
            if not is_alive(state, claim):
                dead.setdefault(claim.node_id, set()).add(claim.allocation_id)
    return dead
