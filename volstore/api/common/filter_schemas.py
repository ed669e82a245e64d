"""The fields that a filter can use, for the rows of each list."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter, methodcaller
from typing import Any

import msgspec

from volstore.api.acl.views import AclPolicyItem, AclRoleView, AclTokenView, NamespaceView
from volstore.api.common.filters import shape_of
from volstore.api.common.views import ZERO_TIME
from volstore.api.nodes.plugin_views import PluginItem
from volstore.api.nodes.views import NodeView, TopologyView, fingerprint_view, node_view, topology_view
from volstore.api.volumes.views import TopologyRequestView, VolumeItem, VolumeView, plugin_of, topology_request_view
from volstore.core.model import Node, Plugin, Volume, dates, shown_modes, shows_controller
from volstore.core.nodes.rows import reported
from volstore.formats.filter.schema import (
    DYNAMIC,
    INT64,
    STRING,
    UINT64,
    Getter,
    Nullable,
    Record,
    Schema,
    Sequence,
    Table,
)

PLUGIN = shape_of(PluginItem, "structs.CSIPlugin")
NAMESPACE = shape_of(NamespaceView, "structs.Namespace")
ACL_POLICY = shape_of(AclPolicyItem, "structs.ACLPolicy")
ACL_ROLE = shape_of(AclRoleView, "structs.ACLRole")
ACL_TOKEN = shape_of(AclTokenView, "structs.ACLToken")

VolumeRow = tuple[Volume, Plugin | None]
"""A volume with its plugin. A filter reads its fields here: making each volume's view would take ten times as long."""

_OPTIONS = Record({"FSType": (STRING, attrgetter("fs_type"))}, "structs.CSIMountOptions")


def _of_volume(name: str) -> Getter:
    get = attrgetter(name)
    return lambda row: get(row[0])


def _of_plugin(name: str) -> Getter:
    get = attrgetter(name)
    return lambda row: get(row[1] or plugin_of(row[0]))


def _controller_required(row: VolumeRow) -> bool:
    return row[1] is not None and shows_controller(row[1])


def _topologies(row: VolumeRow) -> list[TopologyView]:
    return [topology_view(topology) for topology in row[0].topologies]


def _requested_topologies(row: VolumeRow) -> TopologyRequestView | None:
    request = row[0].requested_topologies
    return None if request is None else topology_request_view(row[0], request)


_COMPUTED: dict[str, Getter] = {
    "access_mode": lambda row: shown_modes(row[0])[0],
    "attachment_mode": lambda row: shown_modes(row[0])[1],
    "controller_required": _controller_required,
    "create_time": lambda row: dates(row[0])[0],
    "current_readers": lambda row: len(row[0].read_claims),
    "current_writers": lambda row: len(row[0].write_claims),
    "modify_time": lambda row: dates(row[0])[1],
    "provider_version": _of_plugin("version"),
    "read_allocs": lambda row: dict.fromkeys(row[0].read_claims),
    "requested_topologies": _requested_topologies,
    "resource_exhausted": lambda row: ZERO_TIME,
    "topologies": _topologies,
    "version": _of_plugin("version"),
    "write_allocs": lambda row: dict.fromkeys(row[0].write_claims),
}
_PLUGINS = frozenset(
    {"controllers_expected", "controllers_healthy", "nodes_expected", "nodes_healthy", "provider", "schedulable"}
)
"""Fields that are computed, and fields of the plugin. All others are the volume's."""


def _volume_shape() -> Record:
    fields: dict[str, tuple[Schema, Getter]] = {}
    for view in (VolumeItem, VolumeView):
        shapes = shape_of(view).fields
        for field in msgspec.structs.fields(view):
            if field.encode_name in shapes:
                of = _of_plugin if field.name in _PLUGINS else _of_volume
                fields[field.encode_name] = shapes[field.encode_name][0], _COMPUTED.get(field.name) or of(field.name)
    fields["MountOptions"] = Nullable(_OPTIONS), _of_volume("mount_options")
    return Record(fields, "structs.CSIVolume")


VOLUME = _volume_shape()
LISTED_VOLUME = Record(
    {
        field.encode_name: VOLUME.fields[field.encode_name]
        for field in msgspec.structs.fields(VolumeItem)
        if field.encode_name in VOLUME.fields
    },
    "structs.CSIVolume",
)
"""For callers that may list a namespace's volumes but not read them."""


_NODES = frozenset({"create_index", "datacenter", "id", "modify_index", "name", "node_class", "status"})
_REPORTED = frozenset({"attributes", "http_addr", "meta", "node_pool"})
"""Fields that a filter reads directly from a node's row and its report."""
_NODES_PLUGINS = {"csi_controller_plugins": "controller_plugins", "csi_node_plugins": "node_plugins"}
"""Maps fields of the view to fields of the row."""


def _node_shape() -> Record:
    names = {field.encode_name: field.name for field in msgspec.structs.fields(NodeView)}
    fields: dict[str, tuple[Schema, Getter]] = {}
    for name, (shape, of_view) in shape_of(NodeView).fields.items():
        get = attrgetter(names[name])
        if names[name] in _NODES:
            fields[name] = shape, get
        elif names[name] in _REPORTED:
            fields[name] = shape, _of_reported(get)
        elif names[name] in _NODES_PLUGINS:
            fields[name] = shape, _fingerprints(attrgetter(_NODES_PLUGINS[names[name]]))
        else:
            fields[name] = shape, _of_node_view(of_view)
    return Record(fields, "structs.Node")


def _of_reported(get: Getter) -> Getter:
    return lambda node: get(reported(node))


def _fingerprints(get: Getter) -> Getter:
    return lambda node: {id: fingerprint_view(seen) for id, seen in get(node).items()}


def _of_node_view(of_view: Getter) -> Callable[[Node], Any]:
    return lambda node: of_view(node_view(node))


NODE = _node_shape()


def _allocation_shape() -> Record:
    texts = (
        "ID",
        "EvalID",
        "Name",
        "Namespace",
        "NodeID",
        "NodeName",
        "JobID",
        "JobType",
        "TaskGroup",
        "DesiredStatus",
        "DesiredDescription",
        "ClientStatus",
        "ClientDescription",
        "FollowupEvalID",
        "NextAllocation",
    )
    fields: dict[str, tuple[Schema, Getter]] = {name: (STRING, _member(name, "")) for name in texts}
    for name in ("JobVersion", "CreateIndex", "ModifyIndex"):
        fields[name] = UINT64, _member(name, 0)
    for name in ("CreateTime", "ModifyTime"):
        fields[name] = INT64, _member(name, 0)
    fields["TaskStates"] = Table(DYNAMIC), _member("TaskStates", {})
    fields["PreemptedAllocations"] = Sequence(STRING), _member("PreemptedAllocations", [])
    fields["PreemptedByAllocation"] = STRING, _member("PreemptedByAllocation", "")
    for name in ("AllocatedResources", "DeploymentStatus", "RescheduleTracker"):
        fields[name] = DYNAMIC, methodcaller("get", name)
    return Record(fields, "structs.Allocation")


def _member(name: str, absent: str | int | dict[str, Any] | list[str]) -> Callable[[dict[str, Any]], Any]:
    """Stubs are kept as reported. A filter treats a value of another type than `absent` as absent."""
    kind = type(absent)

    def get(stub: dict[str, Any]) -> Any:
        found = stub.get(name)
        return found if isinstance(found, kind) else absent

    return get


ALLOCATION = _allocation_shape()
