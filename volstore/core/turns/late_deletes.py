"""Keeps a delete from being cancelled while a host may still carry it out.

A cancelled delete bars its volume only for some minutes. A host that is paused with the turn removes the volume
whenever it goes on. By then another host may have mounted the volume, and would write into extents that the next volume
gets.
"""

from __future__ import annotations

from volstore.core.lifecycle.rows import DELETE
from volstore.core.rules import Refusal
from volstore.core.state import State


def cancel_refusal(state: State, operation_id: str) -> Refusal | None:
    """A shared group's identity is a segment of its volumes' topology."""
    operation = state.lifecycle.operations.get(operation_id)
    if operation is None or operation.kind != DELETE or operation.ended or not operation.attempt:
        return None
    groups = {value for topology in operation.place for value in (topology.segments or {}).values()}
    for ticket in state.tickets:
        if ticket.granted and ticket.group in groups:
            return Refusal(
                409,
                f"operation {operation.id} can't be cancelled now: node {ticket.node_id} has the turn to change volume "
                f"group {ticket.group_name}, and may be deleting the volume; repeat once that turn has ended",
            )
    return None
