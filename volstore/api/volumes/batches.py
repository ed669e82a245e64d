"""Registers a batch that is too large for one command. `call.cuts` says where its pieces begin."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from volstore.api.lifecycle import registering
from volstore.api.volumes import registers
from volstore.api.volumes.body import REGISTER
from volstore.api.volumes.facts import FactsByVolume
from volstore.api.volumes.registered import Registered
from volstore.core.facts.commands import RegisterWithFacts, facts_refusal
from volstore.core.rules import quoted
from volstore.core.store.errors import ApiError
from volstore.core.volumes.commands import RegisterVolumes, rewriting_refusal
from volstore.core.volumes.merging import check_merge
from volstore.core.volumes.rows import Key, Volume
from volstore.http import toolkit as http


async def command_of(call: http.Call, given: Sequence[Volume]) -> tuple[RegisterVolumes, FactsByVolume]:
    """Return the same as `registers.command_of`, and let other tasks run meanwhile."""
    volumes = list[Volume]()
    whole, facts = registers.command_of(call, ())
    with call.in_slices():
        for start in range(0, len(given), REGISTER.most):
            part, its_facts = registers.command_of(call, given[start : start + REGISTER.most])
            volumes += part.volumes
            whole.empty.update(part.empty)
            whole.failover.update(part.failover)
            facts.update(its_facts)
            await http.next_slice()
    return replace(whole, volumes=tuple(volumes)), facts


async def register(call: http.Call, command: RegisterVolumes, facts: FactsByVolume) -> http.Reply:
    """Register the batch in several commands. All volumes are checked before any is written, so only a failure or
    another request can stop the batch halfway."""
    if call.query.given("cas"):
        raise ApiError(400, "validation: cas needs a batch that is written in one piece: send fewer volumes at once")
    answer = Registered(call, registering.unchecked(call.service.registry.state, command))
    pieces = await http.Pieces.begin(call, command)
    registry, seen, commands, is_repeated = call.service.registry, set[Key](), [], http.repeats(call)
    with call.in_slices():
        for volumes in pieces.of(command.volumes):
            await http.next_slice()
            keys = [(volume.namespace, volume.id) for volume in volumes]
            empty = {key: command.empty[key] for key in keys if key in command.empty}
            failover = {key: command.failover[key] for key in keys if key in command.failover}
            commands.append(piece := replace(command, volumes=tuple(volumes), empty=empty, failover=failover))
            if twice := seen.intersection(keys):
                raise ApiError(400, f"validation: volume id {quoted(min(twice)[1])} is given twice")
            seen.update(keys)
            refusal = check_merge(registry.state, piece) or rewriting_refusal(registry.state, piece)
            refusal = refusal or facts_refusal(registry.state, RegisterWithFacts(piece, facts))
            if refusal is not None and not is_repeated:
                await http.settle(pieces.call_of(0), ApiError(*refusal))  # This returns if another copy came first.
                is_repeated = True
    for number, piece in enumerate(commands):
        keys = [(volume.namespace, volume.id) for volume in piece.volumes]
        its_facts = {key: facts[key] for key in keys if key in facts}
        await pieces.commit(number, RegisterWithFacts(piece, its_facts) if its_facts else piece)
        answer.add(piece)
    return pieces.reply(answer.json(pieces.index))
