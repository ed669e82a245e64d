"""The API's views of volumes, made from rows."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import astuple, replace

from volstore.core.alike import remembering
from volstore.core.merging import REDACTED
from volstore.core.model import (
    KEPT_EMPTY,
    Allocation,
    Capability,
    Claim,
    MountOptions,
    Plugin,
    Topology,
    TopologyRequest,
    Volume,
    dates,
    given_empty,
    is_top_level,
    shown_modes,
    shows_controller,
)
from volstore.core.state import State
from volstore.http.endpoints.allocation_view import stub_of
from volstore.http.endpoints.node_views import TopologyView, topology_view
from volstore.http.endpoints.views import ZERO_TIME, View, encode


class CapabilityView(View):
    access_mode: str
    attachment_mode: str


class TopologyRequestView(View):
    preferred: list[TopologyView] | None
    required: list[TopologyView] | None


class ClaimView(View):
    allocation_id: str
    mode: int
    node_id: str
    state: int


class MountOptionsView(View):
    """In plain reads, the flags show as `[REDACTED]`: they may contain credentials."""

    fs_type: str
    mount_flags: list[str] | None


_NO_OPTIONS = MountOptionsView("", None)
"""As Nomad shows a volume without any: typed clients take no null."""


class VolumeItem(View):
    """A volume in a list."""

    access_mode: str
    attachment_mode: str
    controller_required: bool
    controllers_expected: int
    controllers_healthy: int
    create_index: int
    create_time: int
    current_readers: int
    current_writers: int
    external_id: str
    id: str
    modify_index: int
    modify_time: int
    name: str
    namespace: str
    nodes_expected: int
    nodes_healthy: int
    plugin_id: str
    provider: str
    resource_exhausted: str
    schedulable: bool
    topologies: list[TopologyView]


class VolumeView(View):
    """A single volume."""

    access_mode: str
    allocations: list[dict[str, Any]]
    attachment_mode: str
    capacity: int
    clone_id: str
    context: dict[str, str]
    controller_required: bool
    controllers_expected: int
    controllers_healthy: int
    create_index: int
    create_time: int
    external_id: str
    id: str
    modify_index: int
    modify_time: int
    mount_options: MountOptionsView
    name: str
    namespace: str
    nodes_expected: int
    nodes_healthy: int
    parameters: dict[str, str]
    past_claims: dict[str, ClaimView]
    plugin_id: str
    provider: str
    provider_version: str
    read_allocs: dict[str, None]
    read_claims: dict[str, ClaimView]
    requested_capabilities: list[CapabilityView] | None
    requested_capacity_max: int
    requested_capacity_min: int
    requested_topologies: TopologyRequestView | None
    resource_exhausted: str
    schedulable: bool
    secrets: None
    snapshot_id: str
    topologies: list[TopologyView]
    version: str
    write_allocs: dict[str, None]
    write_claims: dict[str, ClaimView]


class ClaimedVolumeView(VolumeView):
    """A volume in the answer to a claim, with the secrets and options needed to mount it."""

    secrets: dict[str, str] | None  # type: ignore[assignment]  # a reader has none
    publish_context: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    """Only after a `wait`."""


class VolumeAttachmentView(View):
    """A volume on a node with an agent. `OperationID`: the pending controller call, or empty."""

    node_id: str
    operation_id: str
    staged: bool
    state: str


class AttachedVolumeView(VolumeView):
    """A volume in a read. `Attachments` is absent if it has none."""

    attachments: list[VolumeAttachmentView] | msgspec.UnsetType = msgspec.UNSET


class RegisteredView(View):
    """The answer to a register: the volumes as in reads."""

    volumes: list[VolumeView]
    warnings: str


def plugin_of(volume: Volume) -> Plugin:
    """In place of one that isn't there: as the volume remembers it."""
    return Plugin(id=volume.plugin_id, provider=volume.provider, version=volume.provider_version)


def volume_item(volume: Volume, plugin: Plugin | None) -> VolumeItem:
    shown = plugin or plugin_of(volume)
    readers, writers, (created, modified) = volume.read_claims, volume.write_claims, dates(volume)
    access, attachment = shown_modes(volume)
    # Arguments by position, in the order of the names, as in volume_view: a list may have 100,000 of them.
    return VolumeItem(
        access,
        attachment,
        shows_controller(shown),
        shown.controllers_expected,
        shown.controllers_healthy,
        volume.create_index,
        created,
        len(readers),
        len(writers),
        volume.external_id,
        volume.id,
        volume.modify_index,
        modified,
        volume.name,
        volume.namespace,
        shown.nodes_expected,
        shown.nodes_healthy,
        volume.plugin_id,
        shown.provider,
        ZERO_TIME,  # resource_exhausted
        shown.schedulable,
        _topologies(volume.topologies) if volume.topologies else [],
    )


Sees = Callable[[Allocation], bool]
"""Whether the caller may see an allocation's stub."""


def nobody(allocation: Allocation) -> bool:
    """For answers that show no allocations."""
    return False


def volume_view(state: State, volume: Volume, plugin: Plugin | None, sees: Sees) -> VolumeView:
    shown = plugin or plugin_of(volume)
    request = volume.requested_topologies
    # A fast path for volumes without claims, which are most, above all in the answers to registers.
    readers, writers, past = volume.read_claims, volume.write_claims, volume.past_claims
    (access, attachment), (created, modified), empty = shown_modes(volume), dates(volume), given_empty(volume)
    options = volume.mount_options
    # Arguments by position, in the order of the names: passing 37 by name would double the time for a view.
    return VolumeView(
        access,
        _claimants(state, volume, sees) if (readers or writers) and sees is not nobody else [],
        attachment,
        volume.capacity,
        volume.clone_id,
        volume.context,
        shows_controller(shown),
        shown.controllers_expected,
        shown.controllers_healthy,
        volume.create_index,
        created,
        volume.external_id,
        volume.id,
        volume.modify_index,
        modified,
        _NO_OPTIONS if options is None and not empty else _hidden_options(options or MountOptions(), empty),
        volume.name,
        volume.namespace,
        shown.nodes_expected,
        shown.nodes_healthy,
        volume.parameters,
        claim_views(past) if past else {},
        volume.plugin_id,
        shown.provider,
        shown.version,
        dict.fromkeys(readers) if readers else {},
        claim_views(readers) if readers else {},
        _capabilities(volume.requested_capabilities),
        volume.requested_capacity_max,
        volume.requested_capacity_min,
        None if request is None else topology_request_view(volume, request),
        ZERO_TIME,  # resource_exhausted
        shown.schedulable,
        None,  # secrets
        volume.snapshot_id,
        _topologies(volume.topologies) if volume.topologies else [],
        shown.version,
        dict.fromkeys(writers) if writers else {},
        claim_views(writers) if writers else {},
    )


def with_attachments(state: State, volume: Volume, json: bytes) -> bytes:
    """Turn the JSON of a VolumeView into that of an AttachedVolumeView. Attachments change without the volume's row, so
    they aren't cached with it."""
    views = attachment_views(state, volume)
    return b'%b,"Attachments":%b}' % (json[:-1], encode(views)) if views else json


def attachment_views(state: State, volume: Volume) -> list[VolumeAttachmentView]:
    """Those for other volumes of the same disk aren't shown."""
    rows, key = state.attachments.of_volume(volume.plugin_id, volume.external_id), (volume.namespace, volume.id)
    if not rows:
        return []
    return [VolumeAttachmentView(*row.shown) for row in sorted(rows, key=lambda row: row.node_id) if key in row.volumes]


def _claimants(state: State, volume: Volume, sees: Sees) -> list[dict[str, Any]]:
    """The allocations with claims on the volume, readers first."""
    ids = [*sorted(volume.read_claims), *sorted(volume.write_claims.keys() - volume.read_claims.keys())]
    return [stub_of(found) for id in ids if (found := state.allocation(id)) is not None and sees(found)]


@lru_cache(maxsize=64)
def _capabilities(capabilities: tuple[Capability, ...]) -> list[CapabilityView]:
    """One shared list for all volumes with the same capabilities."""
    return [
        CapabilityView(access_mode=wanted.access_mode, attachment_mode=wanted.attachment_mode)
        for wanted in capabilities
    ]


def claimed_volume_view(
    state: State, volume: Volume, plugin: Plugin | None, allocation_id: str, sees: Sees, *, held: bool
) -> ClaimedVolumeView:
    """The view for the answer to an allocation's claim or release. `held`: the allocation holds the volume now and gets
    everything needed to mount it. So it must not be cached, nor shown to anybody else. It has only this allocation's
    claims, so that its cost doesn't depend on the number of claims.
    """

    def own(claims: dict[str, Claim]) -> dict[str, Claim]:
        return {allocation_id: claims[allocation_id]} if allocation_id in claims else {}

    alone = replace(
        volume,
        read_claims=own(volume.read_claims),
        write_claims=own(volume.write_claims),
        past_claims=own(volume.past_claims),
    )
    shown = ClaimedVolumeView(*astuple(volume_view(state, alone, plugin, sees)))
    if volume.in_use:  # by others too
        shown.access_mode, shown.attachment_mode = volume.access_mode, volume.attachment_mode
    if held:
        if (options := volume.mount_options) is not None:
            flags = list(options.mount_flags) or shown.mount_options.mount_flags
            shown.mount_options = MountOptionsView(options.fs_type, flags)
        shown.secrets = volume.secrets
    return shown


def _hidden_options(options: MountOptions, empty: tuple[str, ...]) -> MountOptionsView:
    if options.mount_flags:
        return MountOptionsView(options.fs_type, [REDACTED])
    return MountOptionsView(options.fs_type, [] if "mount_flags" in empty else None)


def topology_request_view(volume: Volume, request: TopologyRequest) -> TopologyRequestView:
    """A list that wasn't given is null, as in today's Nomad. A volume with top-level modes always has both lists."""
    return _request_view((request, KEPT_EMPTY if is_top_level(volume) else given_empty(volume)))


@remembering
def _request_view(given: tuple[TopologyRequest, tuple[str, ...]]) -> TopologyRequestView:
    request, empty = given
    return TopologyRequestView(
        _topologies(request.preferred) if request.preferred or "preferred" in empty else None,
        _topologies(request.required) if request.required or "required" in empty else None,
    )


@remembering
def _topologies(topologies: tuple[Topology, ...]) -> list[TopologyView]:
    return [topology_view(topology) for topology in topologies]


def claim_views(claims: dict[str, Claim]) -> dict[str, ClaimView]:
    return {
        allocation_id: ClaimView(
            allocation_id=claim.allocation_id, mode=claim.mode, node_id=claim.node_id, state=claim.state
        )
        for allocation_id, claim in claims.items()
    }
