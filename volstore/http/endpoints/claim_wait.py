"""A claim with `wait` is answered once its volume is attached to the allocation's node."""

from __future__ import annotations

import asyncio

from volstore.core.acl.check import may
from volstore.core.attach.restored import waits
from volstore.core.attach.rows import ATTACHED, Attachment
from volstore.core.claim_rules import is_held
from volstore.core.commands import Command, UseVolume
from volstore.core.errors import ApiError
from volstore.core.log_format import Outcome
from volstore.core.model import READ
from volstore.core.state import State
from volstore.core.wording import for_people
from volstore.http.server.call import Call
from volstore.http.server.caller import permission_denied
from volstore.http.server.watch_topics import WorkTopic

LOOK_SECONDS = 1.0
"""Seconds between two looks while a claim waits for other hosts after a restore: their reports don't wake it."""


def attachment_of(state: State, command: UseVolume) -> Attachment | None:
    """None on a node without an agent. Raises ApiError 409 if the claim isn't held."""
    volume = state.volume(command.namespace, command.id)
    if volume is None or not is_held(volume, command):
        raise ApiError(409, "the claim was released while it waited for its volume")
    claim = (volume.read_claims if command.mode == READ else volume.write_claims)[command.allocation_id]
    return state.attachments.get((volume.plugin_id, volume.external_id, claim.node_id))


async def until_attached(call: Call, command: Command, outcome: Outcome) -> None:
    """Raises ApiError: 503 when the time is over, 403 if the caller has lost its right to the answer's secrets."""
    if not call.query.given("wait") or not isinstance(command, UseVolume):
        return
    registry, loop, caller = call.service.registry, asyncio.get_running_loop(), call.caller
    until = loop.time() + (call.query.wait if caller.may_wait(registry.state) else 0)
    while (row := attachment_of(registry.state, command)) is not None:
        why = waits(registry.state, row)
        if row.state == ATTACHED and not why:
            return
        if loop.time() >= until or registry.watch.closed or registry.watch.cut_off:
            why = for_people(registry.state, why or row.error) or f"operation {row.operation_id} goes on"
            raise ApiError(
                503,
                f"the volume is claimed, but not attached yet: {why}; repeat the claim, or release it",
                retry_after=1,
            )
        end = min(until, loop.time() + LOOK_SECONDS) if why else until
        await registry.watch.wait(WorkTopic(row.node_id), end, sources=caller.sources(registry.state))
        if call.is_in_a_crowd():
            await call.turn()
        if caller.restricted and not may(registry.state, caller.rights(registry.state), command):
            raise permission_denied()
