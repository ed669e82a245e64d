"""Spells a volume's row with the API's names, so that it can be compared with a file or written as one."""

from typing import Any

from volstore.registry.core.volumes.rows import Topology, Volume, registered_modes


def in_api_names(row: Volume) -> dict[str, Any]:
    """Return the fields that a user can set, and `CreateIndex`. Unlike a read, this has the secrets and mount flags."""
    options, request = row.mount_options, row.requested_topologies
    access_mode, attachment_mode = registered_modes(row)
    return {
        "ID": row.id,
        "CreateIndex": row.create_index,
        "Name": row.name,
        "Namespace": row.namespace,
        "ExternalID": row.external_id,
        "PluginID": row.plugin_id,
        "RequestedCapabilities": [
            {"AccessMode": capability.access_mode, "AttachmentMode": capability.attachment_mode}
            for capability in row.requested_capabilities
        ],
        "AccessMode": access_mode,
        "AttachmentMode": attachment_mode,
        "MountOptions": options and {"FSType": options.fs_type, "MountFlags": list(options.mount_flags)},
        "Secrets": dict(row.secrets),
        "Parameters": dict(row.parameters),
        "Context": dict(row.context),
        "Meta": dict(row.meta),
        "Capacity": row.capacity,
        "RequestedCapacityMin": row.requested_capacity_min,
        "RequestedCapacityMax": row.requested_capacity_max,
        "CloneID": row.clone_id,
        "SnapshotID": row.snapshot_id,
        "Topologies": _topologies(row.topologies),
        "RequestedTopologies": request
        and {"Required": _topologies(request.required), "Preferred": _topologies(request.preferred)},
    }


def _topologies(topologies: tuple[Topology, ...]) -> list[dict[str, Any]]:
    return [
        dict(topology.segments or {}) if topology.flat else {"Segments": topology.segments} for topology in topologies
    ]
