"""Writes volumes as text that `volume_file` can read: HCL as in Nomad's volume files, or the API's JSON."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any

from volstore.common.text import in_quotes, json_text

Body = list[tuple[str, Any]]
"""The items of a block, in order: a text, a number, a list of texts, or the body of a block."""

_FIELDS = (
    ("id", "ID"), ("name", "Name"), ("namespace", "Namespace"), ("external_id", "ExternalID"),
    ("plugin_id", "PluginID"), ("snapshot_id", "SnapshotID"), ("clone_id", "CloneID"),
)  # fmt: skip
_SIZES = (("capacity", "Capacity"), ("capacity_min", "RequestedCapacityMin"), ("capacity_max", "RequestedCapacityMax"))
_MAPS = (("parameters", "Parameters"), ("context", "Context"), ("secrets", "Secrets"))
_UNITS = ("EiB", "PiB", "TiB", "GiB", "MiB", "KiB")
_INTERPOLATION = re.compile(r"\$(?=\{)")


def as_json(volumes: Sequence[dict[str, Any]]) -> str:
    """A body for `PUT /v1/volumes`."""
    return json_text({"Volumes": volumes}, indent=4, sort_keys=True) + "\n"


def as_hcl(volume: dict[str, Any]) -> str:
    """A file of one volume, which Nomad reads too. `volume` is a `definition`; its Secrets are None if unknown."""
    return _text(_body(volume))


def as_block(volume: dict[str, Any]) -> str:
    """The same as a block, of which a file may have many."""
    id, *rest = _body(volume)
    return f"volume {_quoted(id[1])} {{\n{_text(rest, 1)}}}\n"


def _body(volume: dict[str, Any]) -> Body:
    body: Body = [(name, volume[field]) for name, field in _FIELDS if volume.get(field)]
    body.insert(1, ("type", "csi"))
    body += [(name, _size(volume[field])) for name, field in _SIZES if volume.get(field)]
    if volume.get("Secrets", {}) is None:
        body.append(("keep_secrets", True))
    for one in volume.get("RequestedCapabilities") or []:
        body.append(("capability", _modes(one)))
    options = volume.get("MountOptions") or {}
    if options:
        named = (("fs_type", options.get("FSType")), ("mount_flags", options.get("MountFlags")))
        body.append(("mount_options", [(name, value) for name, value in named if value]))
    if request := volume.get("RequestedTopologies"):
        kinds = (("required", request.get("Required")), ("preferred", request.get("Preferred")))
        asked = [(kind, [_topology("topology", one) for one in found]) for kind, found in kinds if found]
        body.append(("topology_request", asked))
    body += [_topology("topologies", one) for one in volume.get("Topologies") or []]
    return body + [(name, _map(volume[field])) for name, field in _MAPS if volume.get(field)]


def _modes(capability: dict[str, str]) -> Body:
    return [("access_mode", capability["AccessMode"]), ("attachment_mode", capability["AttachmentMode"])]


def _topology(name: str, topology: dict[str, Any]) -> tuple[str, Body]:
    """Flat topologies are written like the others: HCL has no other notation."""
    segments = topology.get("Segments", {})
    return name, [("segments", _map(segments or {} if "Segments" in topology else topology))]


def _map(mapping: dict[str, str]) -> Body:
    """Its names may be any text."""
    return [(_quoted(name), value) for name, value in sorted(mapping.items())]


def _size(number: int) -> str | int:
    """The size in the largest unit without a remainder."""
    for power, unit in zip(range(len(_UNITS), 0, -1), _UNITS, strict=True):
        if number % 1024**power == 0:
            return f"{number // 1024**power}{unit}"
    return number


def _text(body: Body, depth: int = 0) -> str:
    """Values first, their equals signs aligned, then the blocks."""
    margin = "  " * depth
    values = [(name, value) for name, value in body if not _is_block(value)]
    width = max((len(name) for name, _ in values), default=0)
    lines = [f"{margin}{name:<{width}} = {_value(value)}\n" for name, value in values]
    for name, value in body:
        if _is_block(value):
            lines.append("\n" if values else "")
            lines.append(f"{margin}{name} {{\n{_text(value, depth + 1)}{margin}}}\n")
    return "".join(lines)


def _is_block(value: Any) -> bool:
    return isinstance(value, list) and (not value or isinstance(value[0], tuple))


def _value(value: Any) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_quoted, value))}]"
    return _quoted(value) if isinstance(value, str) else json.dumps(value)


def _quoted(text: str) -> str:
    """`${` would begin an expression, in which quotes don't end the string."""
    return _INTERPOLATION.sub(r"\\u0024", in_quotes(text))
