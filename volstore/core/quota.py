"""Bounds the bytes that the tokens of a namespace can make every member hold.

Each table has the bound for itself, so that too many volumes don't stop allocations. A full table refuses only what
makes it grow. The member that gets a request checks this, not `apply`: the bound is its setting, and commands keep
their effect. So the requests under way may exceed it.
"""

from __future__ import annotations

from msgspec.msgpack import encode

from volstore.core import cost
from volstore.core.claims.rules import is_held
from volstore.core.commands import Command, MergeVolumes, StoreAllocations, UpdateVolumes, UseVolume
from volstore.core.host_volumes.commands import PutHostVolume
from volstore.core.host_volumes.tables import volume_ids
from volstore.core.model import Allocation, Volume
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.volumes.register import RETAKEN

WITH_CLAIMS = 2
"""Claims are part of their volumes' rows. They are taken until those have so many times the bound."""
SMALL_STUB_BYTES = 1024
"""An allocation may always grow to this size, and double when it ends: its end releases its claims."""
REWRITTEN_BYTES = 2 * 1024 * 1024
"""The most bytes of stored volumes that one batch may name. `apply` encodes and hashes all of each in one turn of the
loop, however little the request says about it."""
VOLUMES_OF_ONE = 512
"""The most volumes that one allocation may claim. Its end frees them all in one turn of the loop."""


def room_refusal(most_bytes: int, state: State, command: Command) -> Refusal | None:
    """The refusal of a command that adds to a table in which its namespace has `most_bytes` already."""
    match command:
        case MergeVolumes() | UpdateVolumes():
            for volume in command.volumes:
                if state.volume_sizes.of(volume.namespace) >= most_bytes and _volume_grows(state, volume):
                    return _full(volume.namespace, "volumes", most_bytes)
        case UseVolume():
            return _claim_refusal(WITH_CLAIMS * most_bytes, state, command)
        case StoreAllocations():
            refusals = (allocation_room_refusal(most_bytes, state, one) for one in command.allocations)
            return next(filter(None, refusals), None) or next(iter(too_much_claimed(state, command).values()), None)
        case PutHostVolume() if state.host_volumes.sizes.of(command.volume.namespace) >= most_bytes:
            old = state.host_volumes.get(command.volume.id)
            if old is None or _any_grows(old, command.volume, "capabilities", "parameters"):
                return _full(command.volume.namespace, "host volumes", most_bytes)
    return None


def _claim_refusal(most_bytes: int, state: State, command: UseVolume) -> Refusal | None:
    if state.volume_sizes.of(command.namespace) >= most_bytes:
        refusal = _full(command.namespace, "volumes and claims", most_bytes)
    elif len(state.keys_claimed_by(command.allocation_id)) >= VOLUMES_OF_ONE:
        refusal = Refusal(413, f"validation: an allocation may claim {VOLUMES_OF_ONE} volumes: release some first")
    else:
        return None
    row = state.volume(command.namespace, command.id)
    return None if row is None or is_held(row, command) else refusal


def _volume_grows(state: State, given: Volume) -> bool:
    old = state.volume(given.namespace, given.id)
    return (
        old is None
        or len(given.requested_capabilities) > len(old.requested_capabilities)
        or _any_grows(old, given, "secrets", "context", "mount_options")
        or (bool(given.access_mode) and _any_grows(old, given, *RETAKEN))
    )


def _any_grows(old: object, given: object, *fields: str) -> bool:
    return any(len(encode(getattr(given, name))) > len(encode(getattr(old, name))) for name in fields)


def rewriting_refusal(state: State, command: Command) -> Refusal | None:
    """The refusal of a batch that names more than REWRITTEN_BYTES, whoever sends it."""
    if not isinstance(command, (MergeVolumes, UpdateVolumes)) or len(command.volumes) == 1:
        return None
    stored = sum([cost.of_volume(state, volume.namespace, volume.id) for volume in command.volumes])
    if stored <= REWRITTEN_BYTES:
        return None
    return Refusal(
        413,
        f"validation: Volumes: these volumes hold {stored} bytes with their histories, and one request may change "
        f"{REWRITTEN_BYTES}: send fewer at once",
    )


def too_much_claimed(state: State, command: StoreAllocations) -> dict[str, Refusal]:
    """The allocations to leave out, so that the volumes of the others hold at most REWRITTEN_BYTES.

    Those that end now come first, and the first of them passes with any volumes. So a repeated report ends them all,
    whatever other tenants claim.
    """

    def ends(one: Allocation) -> bool:
        return one.ended and not ((old := state.allocation(one.id)) is not None and old.ended)

    def rank(one: Allocation) -> tuple[bool, int]:
        volumes = len(state.keys_claimed_by(one.id))
        return volumes > 0 and not ends(one), volumes

    ordered = sorted(command.allocations, key=rank)
    ids = [one.id for one in ordered]
    first = next((id for id, total in cost.of_claims(state, ids) if total > REWRITTEN_BYTES), None)
    if first is None:
        return {}
    place = ids.index(first)
    is_alone = not place or not state.keys_claimed_by(ids[place - 1])
    if is_alone and ends(ordered[place]):
        place += 1
    return dict.fromkeys(
        ids[place:],
        Refusal(
            413,
            f"validation: with this allocation's volumes, the request would change more than {REWRITTEN_BYTES} bytes: "
            "report fewer at once, or release some volumes",
        ),
    )


def allocation_room_refusal(most_bytes: int, state: State, given: Allocation) -> Refusal | None:
    old = state.allocation(given.id)
    if state.host_volumes.claim_sizes.of(given.namespace) >= most_bytes and _may_claim_more(old, given):
        return _full(given.namespace, "task groups' claims", most_bytes)
    if state.allocation_sizes.of(given.namespace) < most_bytes:
        return None
    if old is None or old.namespace != given.namespace or (old.ended and not given.ended):
        return _full(given.namespace, "allocations", most_bytes)
    times = 2 if given.ended and not old.ended else 1
    grows = len(encode(given.stub)) > max(times * len(encode(old.stub)), SMALL_STUB_BYTES)
    return _full(given.namespace, "allocations", most_bytes) if grows else None


def _may_claim_more(old: Allocation | None, given: Allocation) -> bool:
    """Whether a report may bind a task group to more host volumes than the last one did."""

    def asked(one: Allocation) -> tuple[object, ...]:
        return one.namespace, one.job_id, one.stub.get("TaskGroup"), one.stub.get("Job"), volume_ids(one)

    return bool(volume_ids(given)) and (old is None or asked(old) != asked(given))


def _full(namespace: str, what: str, most_bytes: int) -> Refusal:
    return Refusal(
        413,
        f"validation: the {what} of namespace {short(namespace)} have reached {most_bytes} bytes: remove some, or ask "
        "an operator to raise limits_namespace_bytes",
    )
