"""Volumes whose claims and allocations are too much for one turn of the loop."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any

from msgspec.structs import asdict, replace

from volstore.core.model import Claim, Plugin, Volume
from volstore.core.state import State
from volstore.http.endpoints.large_views import ROW_BYTES, Pieces, Render, encode_in_slices, encoded, stubs, weight
from volstore.http.endpoints.paging import in_order, itself, picked
from volstore.http.endpoints.volume_views import (
    AttachedVolumeView,
    Sees,
    VolumeView,
    attachment_views,
    claim_views,
    nobody,
    volume_view,
)

_CLAIMS_AT_ONCE = 100


def weight_of_claims(state: State, volume: Volume) -> int:
    return weight(state, chain(volume.read_claims, volume.write_claims)) + ROW_BYTES * len(volume.past_claims)


def without_claims(state: State, volume: Volume, plugin: Plugin | None) -> VolumeView:
    """The view of a volume in use, with its modes."""
    view = volume_view(state, replace(volume, read_claims={}, write_claims={}, past_claims={}), plugin, nobody)
    return replace(view, access_mode=volume.access_mode, attachment_mode=volume.attachment_mode)


def crowded_view(state: State, volume: Volume, sees: Sees) -> Render:
    """The answer to a read. This takes a reference to each allocation; the result does the rest in slices."""
    view = AttachedVolumeView(**asdict(without_claims(state, volume, state.plugin_row(volume.plugin_id))))
    attachments = attachment_views(state, volume)
    ids = chain(volume.read_claims, volume.write_claims.keys() - volume.read_claims.keys())
    found = list(filter(None, map(state.allocation, ids)))

    async def render() -> bytes:
        allocations = await in_order(await picked(found, sees), lambda one: (one.id not in volume.read_claims, one.id))
        parts = _claim_parts(volume, *[await in_order(list(claims), itself) for claims in _kinds(volume)])
        return await encoded(view, allocations=stubs(allocations), attachments=_portions(attachments), **parts)

    return render


def crowded_payload(state: State, volume: Volume, plugin: Plugin | None, buffer: bytearray) -> Iterator[None]:
    """Write the volume as events show it into an empty buffer; yields after each slice."""
    parts = _claim_parts(volume, *(sorted(claims) for claims in _kinds(volume)))
    yield
    yield from encode_in_slices(without_claims(state, volume, plugin), parts, buffer)


def _kinds(volume: Volume) -> tuple[dict[str, Claim], ...]:
    return volume.read_claims, volume.write_claims, volume.past_claims


def _claim_parts(volume: Volume, readers: list[str], writers: list[str], past: list[str]) -> dict[str, Pieces]:
    return {
        "past_claims": _claims(volume.past_claims, past),
        "read_allocs": map(dict.fromkeys, _portions(readers)),
        "read_claims": _claims(volume.read_claims, readers),
        "write_allocs": map(dict.fromkeys, _portions(writers)),
        "write_claims": _claims(volume.write_claims, writers),
    }


def _portions(rows: list[Any]) -> Iterator[list[Any]]:
    return (rows[at : at + _CLAIMS_AT_ONCE] for at in range(0, len(rows), _CLAIMS_AT_ONCE))


def _claims(claims: dict[str, Claim], ids: list[str]) -> Iterator[dict[str, Any]]:
    return (claim_views({id: claims[id] for id in some}) for some in _portions(ids))
