"""Estimates the work of a command in `apply`, in bytes of rows that every member encodes and hashes.

A short request can name much. So the estimate counts the stored rows that it names, without its own bytes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from volstore.core.attachments.commands import ReportAttachments
from volstore.core.claims import counts
from volstore.core.commands import (
    Command,
    DeleteAllocation,
    DeleteNode,
    DeregisterVolume,
    DetachVolume,
    MergeVolumes,
    ReleaseClaim,
    SetNodeStatus,
    StoreAllocations,
    UpdateVolumes,
    UseVolume,
)
from volstore.core.model import Key, Node
from volstore.core.nodes.commands import ReportNode
from volstore.core.state import State
from volstore.core.store.tables import AT_MOST_LATER

HISTORY_SHARE = 8
"""So many bytes of a volume's history count as one of its row: they are only hashed."""
LEAST_REWRITTEN = 2048
"""A short row costs as much as one of so many bytes, with its indexes and events."""
_LOOKED_AT = LEAST_REWRITTEN // 4
"""The cost of a row that is compared, or of one more claim of a rewritten volume."""


def effort_of(state: State, command: Command, most: int) -> int:
    """The estimate for a command of an ordinary token or a node. Counting may stop beyond `most`."""
    match command:
        case MergeVolumes() | UpdateVolumes():
            stored = sum([of_volume(state, volume.namespace, volume.id) for volume in command.volumes])
            return min(stored, most) + (len(command.volumes) - 1) * LEAST_REWRITTEN
        case UseVolume() | ReleaseClaim():
            # A crowd claims one volume in turn, and its row is encoded once for all of them.
            is_cheap = state.volume_waits_for_encoding(command.namespace, command.id)
            return LEAST_REWRITTEN if is_cheap else of_volume(state, command.namespace, command.id)
        case DetachVolume() | DeregisterVolume():
            return of_volume(state, command.namespace, command.id)
        case StoreAllocations():
            return _of_allocations(state, [one.id for one in command.allocations], most)
        case DeleteAllocation():
            return _of_allocations(state, [command.id], most)
        case ReportNode():
            others = (
                _plugins(command.node) * LEAST_REWRITTEN + state.host_volumes.count_on(command.node.id) * _LOOKED_AT
            )
            return _of_node(state, command.node.id) + others
        case SetNodeStatus() | DeleteNode():
            return _of_node(state, command.id)
        case ReportAttachments():
            rows = sum(1 + len(row.claims) for row in state.attachments.on_node(command.node_id))
            return (rows + len(command.volumes) + len(command.unexpected)) * _LOOKED_AT
    return 0


def of_volume(state: State, namespace: str, id: str) -> int:
    """The effort to store a volume again; 0 if there is none."""
    size = state.volume_bytes(namespace, id)
    return size and size + state.recorder.table.bytes_of((namespace, id)) // HISTORY_SHARE


def of_claims(state: State, allocation_ids: Iterable[str]) -> Iterator[tuple[str, int]]:
    """A report rewrites the volumes that its allocations claim. Yields each claim's allocation, with the effort of all
    claims so far."""
    seen, crowded, total = set[Key](), 0, 0
    for id in allocation_ids:
        for key in state.keys_claimed_by(id):
            if key in seen:
                total += _LOOKED_AT
            else:
                seen.add(key)
                row = state.volume(*key)
                is_crowded = row is not None and counts.size(row) > counts.MANY
                crowded += is_crowded
                is_put_off = is_crowded and crowded <= AT_MOST_LATER
                total += LEAST_REWRITTEN if is_put_off else max(of_volume(state, *key), LEAST_REWRITTEN)
            yield id, total


def _of_allocations(state: State, ids: list[str], most: int) -> int:
    claims = 0
    for _, claims in of_claims(state, ids):
        if claims > most:
            break
    plugins = sum([len(state.plugins_run_by(id)) for id in ids])
    return claims + plugins * LEAST_REWRITTEN + len(ids) * LEAST_REWRITTEN // 2


def _of_node(state: State, id: str) -> int:
    node = state.node(id)
    return 0 if node is None else state.node_bytes(id) + _plugins(node) * LEAST_REWRITTEN


def _plugins(node: Node) -> int:
    return len(node.node_plugins) + len(node.controller_plugins)
