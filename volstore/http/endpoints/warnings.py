"""Warnings in the answer to a register: ignored fields, and likely problems."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping

from volstore.core.merging import reads_as_init_writes
from volstore.core.model import READER_AS_INIT_WRITES, READER_ONLY, Volume, is_top_level
from volstore.core.state import State
from volstore.http.json.shape import printable

SHOWN = 20
"""The most warnings in one answer."""

SHARING = 20
"""The most volumes on one disk counted for a warning."""

Visible = Callable[[str], bool]
"""Whether the caller may learn the names of volumes in a namespace."""

_CSI_STRING, _CSI_MAP = 128, 4096
"""CSI's "Size Limits": the bytes of a string, and of all keys and values of a map. Mount flags count as a map."""
_SECRET_KEY = re.compile(r"[-_.0-9A-Za-z]+").fullmatch
"""CSI's "Secrets Requirements"."""
_STAYING = {
    "name": "Name",
    "external_id": "ExternalID",
    "context": "Context",
    "parameters": "Parameters",
    "topologies": "Topologies",
    "requested_topologies": "RequestedTopologies",
    "snapshot_id": "SnapshotID",
    "clone_id": "CloneID",
    "capacity": "Capacity",
    "requested_capacity_min": "RequestedCapacityMin",
    "requested_capacity_max": "RequestedCapacityMax",
}
"""The fields that an existing volume keeps if they aren't given, with their names in the API."""


def listed(texts: list[tuple[str, str]]) -> str:
    """Warnings in Nomad's layout, each from a volume's ID and a text."""
    points = [f'* volume "{printable(id)}": {text}' for id, text in texts[:SHOWN]]
    more = [f"* and {len(texts) - SHOWN} more"] if len(texts) > SHOWN else []
    return "\n".join([f"{len(texts)} warning(s):", "", *points, *more])


def of(state: State, given: Volume, row: Volume, visible: Visible, schedulable: bool) -> Iterator[str]:
    """The warnings for a volume as `given`. `state` and `row` are those after its registration."""
    if not schedulable:
        yield f'nothing of plugin "{row.plugin_id}" is healthy yet, so it can\'t be claimed until that changes'
    others = state.sharing_disk(row, SHARING + 1) if row.external_id else []
    if others:
        yield _sharing(row, others, visible)
    if row.create_index != row.modify_index and not row.secrets and _lost_secrets(state, row):
        yield "its secrets are removed, as none were given; keep_secrets=true would have kept them"
    if reads_as_init_writes(given):
        yield f'access mode "{READER_AS_INIT_WRITES}" is none of CSI\'s, and is read as "{READER_ONLY}"'
    if given.requested_capabilities and (given.access_mode or given.attachment_mode) and not is_top_level(row):
        yield from _ignored_modes(given)
    if given.requested_topologies is not None and given.requested_topologies != row.requested_topologies:
        yield "its topology request is ignored: a volume that exists stays where it is"
    if given.topologies and given.topologies != row.topologies:
        yield "its Topologies are ignored: a volume that exists stays where it is"
    if given.requested_capacity_min > row.capacity > 0:
        yield "the requested capacity is noted, but volstore doesn't expand volumes"
    if not given.requested_capabilities and row.create_index != row.modify_index:
        kept = [shown for name, shown in _STAYING.items() if getattr(row, name) and not getattr(given, name)]
        request = given.requested_topologies
        if "Topologies" in kept and request is not None and request.required == row.topologies:
            kept.remove("Topologies")  # they follow the request
        if kept:
            yield f"it exists, and keeps what wasn't given: {', '.join(kept)}"
    if given.snapshot_id and given.clone_id:
        yield "it has both SnapshotID and CloneID, though a disk has one source; both are stored"
    if given.id.startswith("-"):
        yield "its ID begins with a dash, so commands take it for an option unless -- comes before it"
    yield from _beyond_csi(given)


def other_namespace(used: str, asked: str) -> str:
    return f'it is in namespace "{used}", which it names itself, and not in "{printable(asked)}" of the request'


def _beyond_csi(given: Volume) -> Iterator[str]:
    """Values that a driver may refuse. The keys of secrets aren't quoted: a misplaced value may stand there."""
    options = given.mount_options
    for name, size, most in (
        ("ExternalID", len(given.external_id.encode()), _CSI_STRING),
        ("FSType", len(options.fs_type.encode()) if options else 0, _CSI_STRING),
        ("MountFlags", len("".join(options.mount_flags).encode()) if options else 0, _CSI_MAP),
        ("Secrets", _bytes_of(given.secrets), _CSI_MAP),
        ("Context", _bytes_of(given.context), _CSI_MAP),
        ("Parameters", _bytes_of(given.parameters), _CSI_MAP),
    ):
        if size > most:
            yield f"{name} has {size} bytes, and CSI allows {most}: its driver may refuse that"
    if not all(map(_SECRET_KEY, given.secrets)):
        yield "a key of its Secrets isn't made of letters, digits, - _ and . as CSI demands: its driver may refuse it"


def _bytes_of(values: Mapping[str, str]) -> int:
    return len("".join((*values, *values.values())).encode()) if values else 0


def _ignored_modes(given: Volume) -> Iterator[str]:
    for mode, known in (
        (given.access_mode, [one.access_mode for one in given.requested_capabilities]),
        (given.attachment_mode, [one.attachment_mode for one in given.requested_capabilities]),
    ):
        if mode and mode not in known:
            yield f'mode "{mode}" is ignored: its capabilities say how it can be used'


def _lost_secrets(state: State, row: Volume) -> bool:
    return state.recorder.table.last_moved((row.namespace, row.id), row.modify_index, "secrets")


def _sharing(row: Volume, others: list[Volume], visible: Visible) -> str:
    named = [f'"{other.id}" of namespace "{other.namespace}"' for other in others if visible(other.namespace)]
    which = f"volume {named[0]}" if named else "a volume of another namespace"
    count = f"over {SHARING - 1}" if len(others) > SHARING else str(len(others) - 1)
    more = f" and {count} more" if len(others) > 1 else ""
    return (
        f'{which}{more} of the same plugin has the external ID "{printable(row.external_id)}" too: two writers of '
        "one disk destroy each other's data, and claims on one volume don't count for the other"
    )
