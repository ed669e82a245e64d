"""Leaves out the allocations of a batch that lack room in their namespaces or in one command. The others are stored."""

from __future__ import annotations

import asyncio

from volstore.core.commands import Command, StoreAllocations
from volstore.core.errors import ApiError
from volstore.core.room import allocation_room_refusal, too_much_claimed
from volstore.core.rules import Refusal
from volstore.http.server.call import Call
from volstore.http.server.slices import next_slice

_AT_ONCE = 16
"""Allocations compared with their stored rows in one slice. Each may have 256 KiB."""


async def fitting(call: Call, command: Command) -> Command:
    """Raises ApiError 413 if none is left."""
    assert isinstance(command, StoreAllocations)
    with call.in_slices():
        if not await _refused(call, command):
            return command
        # This node's state may be old.
        deadline = asyncio.get_running_loop().time() + call.service.settings.deadline
        await call.service.registry.barrier(stale=False, deadline=deadline)
        refused = await _refused(call, command)
    if len(refused) == len(command.allocations):
        raise ApiError(*next(iter(refused.values())))
    call.left_out.extend((id, refusal.text) for id, refusal in refused.items())
    return StoreAllocations(tuple(one for one in command.allocations if one.id not in refused))


async def _refused(call: Call, command: StoreAllocations) -> dict[str, Refusal]:
    refused, compared, most_bytes = {}, 0, call.service.settings.namespace_bytes
    for one in command.allocations:
        state = call.service.registry.state
        if refusal := allocation_room_refusal(most_bytes, state, one):
            refused[one.id] = refusal
        compared += state.allocation_sizes.of(one.namespace) >= most_bytes
        if compared == _AT_ONCE:
            compared = 0
            await next_slice()
    others = StoreAllocations(tuple(one for one in command.allocations if one.id not in refused))
    return refused | too_much_claimed(call.service.registry.state, others)
