"""Reads a server's volumes as definitions: the fields that a user has set, with the API's names (hcl/api_json.py)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from volstore.cli.common.output import Failed
from volstore.client import HttpError, SyncClient, segment

if TYPE_CHECKING:
    from volstore.core.model import Topology, Volume

_PAGE = "1000"
_AT_ONCE = 8
"""Parallel requests: reading volumes one by one would mostly wait for the network."""
T = TypeVar("T")

Key = tuple[str, str]
"""A volume's namespace and ID."""


def listed(client: SyncClient, path: str, **parameters: str) -> Iterator[dict[str, Any]]:
    """All rows of a list, page by page. Raises ClientError."""
    token = ""
    while True:
        rows, token = client.page(path, {**parameters, "per_page": _PAGE, "next_token": token})
        yield from rows
        if not token:
            return


def each(keys: Collection[Key], read: Callable[[Key], T]) -> dict[Key, T]:
    """The results of `read` for each key, several in parallel. Raises the exceptions of `read`."""
    from concurrent.futures import ThreadPoolExecutor  # imported here: `volume status` starts faster without it

    pool = ThreadPoolExecutor(_AT_ONCE)
    try:
        return dict(zip(keys, pool.map(read, keys), strict=True))
    finally:
        pool.shutdown(cancel_futures=True)


def read_definitions(client: SyncClient, keys: Collection[Key]) -> dict[Key, dict[str, Any]]:
    """The definitions of the existing volumes. Raises ClientError."""
    from volstore.formats.hcl.api_json import definition

    found = each(keys, lambda key: read_volume(client, key))
    return {key: definition(volume) for key, volume in found.items() if volume is not None}


def read_volume(client: SyncClient, key: Key) -> dict[str, Any] | None:
    """A volume from the API; None if it doesn't exist. Raises ClientError."""
    try:
        found: dict[str, Any] = client.get(f"/v1/volume/csi/{segment(key[1])}", namespace=key[0])
    except HttpError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return None
    return found


def rows_of_backup(client: SyncClient, key_file: Path | None) -> dict[Key, Volume]:
    """All volumes with the fields that reads hide, from a backup. `key_file` decrypts it if necessary. Raises
    Failed."""
    from volstore.cli.backups import NOW, read_state

    try:
        return {(row.namespace, row.id): row for row in read_state(client, NOW, key_file).newest_volumes()}
    except Failed as error:
        raise Failed(f"{error.message}; only a backup shows secrets") from None


def of_row(row: Volume) -> dict[str, Any]:
    """The definition of a volume from a backup, with its secrets and mount flags."""
    from volstore.core.model import registered_modes
    from volstore.formats.hcl.api_json import definition

    options, request = row.mount_options, row.requested_topologies
    access_mode, attachment_mode = registered_modes(row)
    return definition(
        {
            "ID": row.id,
            "CreateIndex": row.create_index,
            "Name": row.name,
            "Namespace": row.namespace,
            "ExternalID": row.external_id,
            "PluginID": row.plugin_id,
            "RequestedCapabilities": [
                {"AccessMode": one.access_mode, "AttachmentMode": one.attachment_mode}
                for one in row.requested_capabilities
            ],
            "AccessMode": access_mode,
            "AttachmentMode": attachment_mode,
            "MountOptions": options and {"FSType": options.fs_type, "MountFlags": list(options.mount_flags)},
            "Secrets": row.secrets,
            "Parameters": row.parameters,
            "Context": row.context,
            "Capacity": row.capacity,
            "RequestedCapacityMin": row.requested_capacity_min,
            "RequestedCapacityMax": row.requested_capacity_max,
            "CloneID": row.clone_id,
            "SnapshotID": row.snapshot_id,
            "Topologies": _topologies(row.topologies),
            "RequestedTopologies": request
            and {"Required": _topologies(request.required), "Preferred": _topologies(request.preferred)},
        }
    )


def _topologies(topologies: tuple[Topology, ...]) -> list[dict[str, Any]]:
    return [dict(one.segments or {}) if one.flat else {"Segments": one.segments} for one in topologies]
