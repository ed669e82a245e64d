"""Turns Nomad's volume specification (HCL or JSON, as `nomad volume register` takes it) into the API's volumes.

The decoder's rules are those of Nomad's command/volume_register_csi.go. Nomad silently drops parts of some files. Here
nothing is dropped: repeated blocks are merged, and unknown parts are refused (docs/volume-files.md).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from volstore.formats.hcl import api_json, json_form, parser
from volstore.formats.hcl.fields import (
    FieldError,
    Schema,
    blocks,
    cut,
    decoded,
    map_of,
    merged,
    one,
    read_fields,
    show,
    size,
    text,
    text_map,
    texts,
    written,
    written_text,
)
from volstore.formats.hcl.tree import HclError, Item, Items, Value


class VolumeFileError(ValueError):
    """The file can't be a volume; the text names the file, line and column where known, and what would be right."""


@dataclass(frozen=True, slots=True)
class VolumeFile:
    """The volumes of a file in the API's spelling (`{"ID": …, "PluginID": …}`), with the fields that it sets alone.

    `warnings` for the user, one sentence each. `keeps_secrets`: the file doesn't know secrets, as it comes from a
    read. So its volumes without any keep those that they have.
    """

    volumes: list[dict[str, Any]]
    warnings: list[str] = field(default_factory=list)
    keeps_secrets: bool = False


def parse(source: str, name: str) -> VolumeFile:
    """Parse the file. `name` is its name in errors. Raises VolumeFileError.

    A text that begins with `{` or `[` is JSON: a volume specification, the API's body or answer, or a list of either.
    Everything else is HCL: one volume, as Nomad has it, or many, each in a block `volume "ID" { … }`. The server judges
    what the fields hold, except for an `id`: without one there is no address to send them to.
    """
    source = source.removeprefix("\ufeff")
    try:
        if json_form.is_json(source) or source.lstrip(" \t\r\n").startswith("["):
            return _from_json(json_form.parse_value(source, last_commas=True))
        items = parser.parse(source, hcl2_objects=True)
        if items and items[0].name == _BLOCK:
            return _file([_volume(_in_block(item)) for item in items], [])
        return _file([_volume(items)], [])
    except (FieldError, HclError) as error:
        place = "" if error.place is None else ":{}:{}".format(*error.place)
        raise VolumeFileError(f"{name}{place}: {error}") from None


def register_body(volumes: list[dict[str, Any]]) -> dict[str, Any]:
    """The body of `PUT /v1/volume/csi/:id` as Nomad's clients send it."""
    return {"Volumes": volumes}


def _from_json(value: Value) -> VolumeFile:
    objects = api_json.objects_of(value)
    volumes: list[dict[str, Any]] = []
    warnings: list[str] = []
    for items in objects:
        if api_json.is_api_volume(items):
            volume, found = api_json.read_volume(items)
            volume[_KEEP] = api_json.hides_secrets(items)
            warnings += found
        else:
            volume = _volume(items)
        volumes.append(volume)
    return _file(volumes, warnings)


def _file(volumes: list[dict[str, Any]], warnings: list[str]) -> VolumeFile:
    """One request keeps the secrets of all its volumes, or of none."""
    keeping = [volume for volume in volumes if volume.pop(_KEEP, False)]
    for volume in volumes if keeping else ():
        if volume.get("Secrets") == {}:
            raise FieldError(f"volume {show(volume['ID'])} removes its secrets in a file that keeps them: do one")
    return VolumeFile(_each_once(volumes), warnings, bool(keeping))


def _each_once(volumes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Raises FieldError for a volume that is there twice."""
    seen: set[tuple[str, str]] = set()
    for volume in volumes:
        key = volume.get("Namespace", ""), volume["ID"]
        if key in seen:
            raise FieldError(f"volume {show(volume['ID'])} is there twice")
        seen.add(key)
    return volumes


_BLOCK, _KEEP = "volume", "keep_secrets"


def _in_block(item: Item) -> Items:
    """The volume of a block, in a file with many volumes. Its label is the volume's ID."""
    if item.name != _BLOCK:
        raise FieldError(f'unexpected key {cut(item.name)} beside blocks {_BLOCK} "ID" {{ … }}', item.place)
    if len(item.keys) != 2 or not isinstance(item.value, tuple):
        raise FieldError(f'a volume is a block with one label, its ID: {_BLOCK} "ID" {{ … }}', item.place)
    return (Item(("id",), item.keys[1], item.place), *item.value)


def _volume(items: Items) -> dict[str, Any]:
    if not items:
        raise FieldError("there is no volume in it")
    kind = next((item for item in items if item.name.lower() == "type"), None)
    if kind is None:
        raise FieldError('unknown volume type: there is no type; write type = "csi"')
    if not isinstance(kind.value, str) or kind.value.lower() != "csi":
        raise FieldError(f'unknown volume type {show(kind.value)}: it must be "csi"', kind.place)
    volume = read_fields(items, _VOLUME, "a volume", any_case=True)
    del volume["type"]
    if not volume.get("ID"):
        raise FieldError('missing volume id: write id = "…"')
    return volume


def _mount_options(group: list[Item]) -> dict[str, Any]:
    return read_fields(merged(group), _MOUNT_OPTIONS, "mount_options")


def _capabilities(group: list[Item]) -> list[dict[str, Any]]:
    return [read_fields(items, _CAPABILITY, "a capability") for items in blocks(group)]


def _topology_request(group: list[Item]) -> dict[str, Any]:
    return read_fields(_nested(merged(group)), _TOPOLOGY_REQUEST, "topology_request")


def _nested(items: Items) -> Items:
    """In HCL 1, `a b { … }` is short for `a { b { … } }`."""
    return tuple(
        Item(item.keys[:1], (Item(item.keys[1:], item.value, item.place),), item.place) if item.keys[1:] else item
        for item in items
    )


def _requested(group: list[Item]) -> list[dict[str, Any]]:
    """The topologies in `required { topology { segments { … } } … }`: one for each non-empty `segments`."""
    return [
        topology
        for items in blocks(group)
        for topologies in read_fields(_nested(items), _REQUIRED, group[0].name).values()
        for topology in topologies
    ]


def _topologies(group: list[Item]) -> list[dict[str, Any]]:
    return [topology for items in blocks(group) for topology in read_fields(items, _TOPOLOGY, "a topology").get("", [])]


def _segments(group: list[Item]) -> list[dict[str, Any]]:
    return [{"Segments": map_of(group[0].name, items, written)} for items in blocks(group) if items]


def _old_topologies(group: list[Item]) -> list[dict[str, Any]]:
    return [read_fields(items, _OLD_TOPOLOGY, "a topology") for items in blocks(group)]


def _type(group: list[Item]) -> str | None:
    return decoded(one(group).value)


def _switch(group: list[Item]) -> bool:
    item = one(group)
    if not isinstance(item.value, bool):
        raise FieldError(f"{item.name} must be true or false, not {show(item.value)}", item.place)
    return item.value


# Names in files → names in the API. `topologies` is 0.11's, `access_mode` and `attachment_mode` 1.0's.
_VOLUME: Schema = {
    "type": ("type", _type),
    "id": ("ID", text),
    "name": ("Name", text),
    "namespace": ("Namespace", text),
    "external_id": ("ExternalID", text),
    "plugin_id": ("PluginID", text),
    "access_mode": ("AccessMode", text),
    "attachment_mode": ("AttachmentMode", text),
    "capability": ("RequestedCapabilities", _capabilities),
    "capacity": ("Capacity", size),
    "capacity_min": ("RequestedCapacityMin", size),
    "capacity_max": ("RequestedCapacityMax", size),
    "clone_id": ("CloneID", text),
    "snapshot_id": ("SnapshotID", text),
    "mount_options": ("MountOptions", _mount_options),
    "secrets": ("Secrets", text_map),
    _KEEP: (_KEEP, _switch),
    "parameters": ("Parameters", text_map),
    "context": ("Context", text_map),
    "topologies": ("Topologies", _old_topologies),
    "topology_request": ("RequestedTopologies", _topology_request),
}
FILE_NAMES = {api_name: name for name, (api_name, _) in _VOLUME.items()}
"""Maps the API's names of fields to those in files."""
_MOUNT_OPTIONS: Schema = {"fs_type": ("FSType", written_text), "mount_flags": ("MountFlags", texts)}
_CAPABILITY: Schema = {"access_mode": ("AccessMode", text), "attachment_mode": ("AttachmentMode", text)}
_OLD_TOPOLOGY: Schema = {"segments": ("Segments", text_map)}
_TOPOLOGY: Schema = {"segments": ("", _segments)}
_REQUIRED: Schema = {"topology": ("", _topologies)}
_TOPOLOGY_REQUEST: Schema = {"required": ("Required", _requested), "preferred": ("Preferred", _requested)}
