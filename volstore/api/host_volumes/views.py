"""The API's views of dynamic host volumes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import UNSET, UnsetType

from volstore.api.claims.allocation_views import stub_of
from volstore.api.common.views import View
from volstore.api.volumes.views import CapabilityView
from volstore.core.acl.callers import Rights, sees_allocation
from volstore.core.host_volumes.commands import users
from volstore.core.host_volumes.rows import HostVolume
from volstore.core.model import Allocation
from volstore.core.state import State


class ConstraintView(View):
    """A constraint on nodes, as in Nomad's jobs."""

    l_target: str
    operand: str
    r_target: str


class HostVolumeItem(View):
    """A host volume in a list. Times are nanoseconds since 1970."""

    capacity_bytes: int
    create_index: int
    create_time: int
    id: str
    modify_index: int
    modify_time: int
    name: str
    namespace: str
    node_id: str
    node_pool: str
    plugin_id: str
    state: str


class HostVolumeView(View, kw_only=True):
    """A single host volume. `Error`: why its node failed to make, change or remove it."""

    allocations: list[dict[str, Any]] | UnsetType = UNSET
    capacity_bytes: int
    constraints: list[ConstraintView] | UnsetType = UNSET
    create_index: int
    create_time: int
    error: str | UnsetType = UNSET
    host_path: str
    id: str
    modify_index: int
    modify_time: int
    name: str
    namespace: str
    node_id: str
    node_pool: str
    parameters: dict[str, str] | UnsetType = UNSET
    plugin_id: str
    requested_capabilities: list[CapabilityView]
    requested_capacity_max_bytes: int
    requested_capacity_min_bytes: int
    state: str


class HostVolumePutView(View):
    index: int
    volume: HostVolumeView
    warnings: str


def host_volume_item(volume: HostVolume) -> HostVolumeItem:
    return HostVolumeItem(
        capacity_bytes=volume.capacity,
        create_index=volume.create_index,
        create_time=volume.create_time,
        id=volume.id,
        modify_index=volume.modify_index,
        modify_time=volume.modify_time,
        name=volume.name,
        namespace=volume.namespace,
        node_id=volume.node_id,
        node_pool=volume.node_pool,
        plugin_id=volume.plugin_id,
        state=volume.state,
    )


def visible_users(state: State, rights: Rights, volume: HostVolume) -> list[Allocation]:
    used_by = filter(None, map(state.allocation, users(state, volume)))
    return [one for one in used_by if sees_allocation(state, rights, one)]


def host_volume_view(volume: HostVolume, allocations: Iterable[Allocation] = ()) -> HostVolumeView:
    return HostVolumeView(
        allocations=[stub_of(one) for one in allocations] or UNSET,
        capacity_bytes=volume.capacity,
        constraints=[
            ConstraintView(l_target=one.left, operand=one.operand, r_target=one.right) for one in volume.constraints
        ]
        or UNSET,
        create_index=volume.create_index,
        create_time=volume.create_time,
        error=volume.error or UNSET,
        host_path=volume.path,
        id=volume.id,
        modify_index=volume.modify_index,
        modify_time=volume.modify_time,
        name=volume.name,
        namespace=volume.namespace,
        node_id=volume.node_id,
        node_pool=volume.node_pool,
        parameters=volume.parameters or UNSET,
        plugin_id=volume.plugin_id,
        requested_capabilities=[
            CapabilityView(access_mode=one.access_mode, attachment_mode=one.attachment_mode)
            for one in volume.capabilities
        ],
        requested_capacity_max_bytes=volume.capacity_max,
        requested_capacity_min_bytes=volume.capacity_min,
        state=volume.state,
    )
