"""Refuses a planned move to a standby that lacks a bound file.

That lack is no obstacle in the queue, because the service may be able to do without the file, and such a standby is
better than none when the holder is dead.
"""

from volstore.protocol.phrases import LACKS_FILE
from volstore.registry.core.nodes.commands import UpdateDrain
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.rules import Refusal
from volstore.registry.core.standbys.commands import MoveVolume
from volstore.registry.core.standbys.queue import next_up
from volstore.registry.core.standbys.rows import HOLDING, Standby, inventory_of
from volstore.registry.core.state import State


def move_refusal(state: State, move: MoveVolume) -> Refusal | None:
    return _refusal(state, state.standbys.get(*state.standbys.queue_of((move.namespace, move.id)), move.node_id))


def drain_refusal(state: State, update: UpdateDrain) -> Refusal | None:
    held = (row for row in state.standbys.on_node(update.id) if row.state == HOLDING and update.drain is not None)
    return next(filter(None, (_refusal(state, next_up(state, row.namespace, row.volume_id)) for row in held)), None)


def _refusal(state: State, row: Standby | None) -> Refusal | None:
    if row is None or (found := inventory_of(row)) is None or not found.doubt.startswith(LACKS_FILE):
        return None
    text = f"the service on volume {row.volume_id} can't move to node {node_name(state, row.node_id)}: {found.doubt}"
    return Refusal(409, f"{text}. That node notices the change within 20 s")
