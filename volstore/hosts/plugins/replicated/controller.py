"""The calls of CSI's controller service. They only check a request, and store nothing.

When a call has succeeded, the servers change their row of the disk, and the hosts of both copies follow that row.
"""

from typing import Any

from volstore.hosts.csi.requests import Range, Unsupported, confirmation, required, rpcs, size_range
from volstore.hosts.csi.serving import Answer, Refusal
from volstore.hosts.plugins.lvm import file_systems, programs
from volstore.hosts.plugins.lvm.controller import DEFAULT_SIZE, capabilities_in, check_parameters, content_for, size_for
from volstore.hosts.plugins.lvm.group import BLOCK
from volstore.hosts.plugins.replicated.naming import volume_id_for, volume_id_in
from volstore.protocol.replicas import CONTENT

EXTENT = 4 * 2**20
_LARGEST = 2**50


def answers() -> dict[str, Answer]:
    return {
        "ControllerGetCapabilities": _get_capabilities,
        "CreateVolume": _create,
        "DeleteVolume": _delete,
        "ControllerExpandVolume": _expand,
        "ValidateVolumeCapabilities": _validate,
    }


async def _get_capabilities(request: dict[str, Any]) -> dict[str, Any]:
    return rpcs("CREATE_DELETE_VOLUME", "EXPAND_VOLUME")


async def _create(request: dict[str, Any]) -> dict[str, Any]:
    volume_id, content = volume_id_for(required(request, "name")), content_for(capabilities_in(request))
    if "volume_content_source" in request:
        raise Refusal(
            "INVALID_ARGUMENT", "replicated volumes have no snapshots and no clones: restore a backup instead"
        )
    check_parameters(request, "hosts")
    if content != BLOCK:
        programs.find(f"mkfs.{content}")
    size = _size(size_range(request), smallest=file_systems.SMALLEST[content])
    return {"volume": {"volume_id": volume_id, "capacity_bytes": size, "volume_context": {CONTENT: content}}}


async def _delete(request: dict[str, Any]) -> dict[str, Any]:
    required(request, "volume_id")
    return {}


async def _expand(request: dict[str, Any]) -> dict[str, Any]:
    volume_id_in(request)
    if not (wanted := size_range(request)).least:
        raise Refusal("INVALID_ARGUMENT", "required_bytes is missing")
    return {"capacity_bytes": _size(wanted, smallest=1), "node_expansion_required": True}


async def _validate(request: dict[str, Any]) -> dict[str, Any]:
    volume_id = volume_id_in(request)
    try:
        capabilities = capabilities_in(request)
        content = request.get("volume_context", {}).get(CONTENT) or content_for(capabilities)
        for capability in capabilities:
            capability.check(volume_id, content)
    except Unsupported as refusal:
        return {"message": refusal.text}
    return confirmation(request)


def _size(wanted: Range, *, smallest: int) -> int:
    if wanted.least > _LARGEST:
        raise Refusal("OUT_OF_RANGE", "a replicated volume has at most 1 PiB, which is DRBD's limit")
    return size_for(EXTENT, wanted, smallest=smallest, usual=DEFAULT_SIZE)
