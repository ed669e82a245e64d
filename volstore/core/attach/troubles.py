"""Problems on hosts with agents, for operators: volumes that don't leave, failing calls, unexpected mounts."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.core.attach.restored import silence, unchecked
from volstore.core.attach.rows import ATTACH, DETACHING, LEAVING, Attachment
from volstore.core.state import State
from volstore.text import shortened

FAILURES = 3
"""Failures in a row after which a controller's call is reported."""
_SHOWN = 300
"""The most characters shown of a message from a node or driver."""


def stuck(state: State) -> Iterator[Attachment]:
    """Volumes that should leave their node, but whose node or controller reported an error."""
    for row in state.attachments.rows:
        if row.state in (LEAVING, DETACHING) and (row.error or any(claim.error for claim in row.claims)):
            yield row


def descriptions(state: State) -> Iterator[str]:
    """All problems as texts, with possible remedies."""
    if state.attachments.used and (why := unchecked(state)):
        yield why
    for id in state.attachments.unheard():
        node = state.node(id)
        if node is not None and node.status == "down" and not state.attachments.hosts.rows[id].fenced:
            yield silence(state, id)
    for row in stuck(state):
        why = row.error or next(claim.error for claim in row.claims if claim.error)
        yield f"volume {row.volume_id} ({row.external_id}) doesn't leave node {row.node_id}: {shortened(why, _SHOWN)}"
    for call in state.attachments.calls:
        if call.failures >= FAILURES:
            help = "" if call.kind == ATTACH else f"; if that was done by other means: volstore node cancel {call.id}"
            yield (
                f"operation {call.id} ({call.kind} {call.external_id}, node {call.node_id}) failed {call.failures} "
                f"times in a row: {call.code}: {shortened(call.error, _SHOWN)}{help}"
            )
    for host in state.attachments.hosts:
        if host.unexpected:
            first = host.unexpected[0]
            yield (
                f"node {host.id} has {len(host.unexpected)} mounts that the registry doesn't list, as "
                f"{first.external_id or first.path}: run volstore node adopt there, or fence it if it is off"
            )
        if host.revoked:
            yield f"node {host.id} hasn't given up {len(host.revoked)} volumes that a fence took from it"
