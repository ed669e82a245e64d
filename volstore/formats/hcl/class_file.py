"""Files of classes as the API's classes: blocks `class "NAME" { … }` in HCL or JSON, or what `class status --json`
prints."""

from __future__ import annotations

from typing import Any

from volstore.common.units import parse_duration
from volstore.formats.hcl import json_form, parser, volume_file
from volstore.formats.hcl.fields import (
    FieldError,
    Schema,
    merged,
    one,
    read_fields,
    show,
    size,
    text,
    text_map,
    texts,
    unknown,
    written_text,
)
from volstore.formats.hcl.parser import HclError, Item, Items, Value

_FORM = 'class "NAME" { … }'


class ClassFileError(ValueError):
    """The text names the file, line and column where known, and what would be right."""


def parse(source: str, name: str) -> list[dict[str, Any]]:
    """The classes of a file, at least one. Errors call it `name`. Raises ClassFileError."""
    try:
        if json_form.is_json(source) or source.lstrip().startswith("["):
            classes = _of_json(json_form.parse_value(source, last_commas=True))
        else:
            classes = _of_blocks(parser.parse(source, hcl2_objects=True))
    except (HclError, FieldError) as error:
        place = "" if error.place is None else ":{}:{}".format(*error.place)
        raise ClassFileError(f"{name}{place}: {error}") from None
    if not classes:
        raise ClassFileError(f"{name}: there is no class in it: write {_FORM}")
    names = [found["Name"] for found in classes]
    if twice := next((found for found in names if names.count(found) > 1), None):
        raise ClassFileError(f"{name}: class {show(twice)} is there twice")
    return classes


def _of_json(value: Value) -> list[dict[str, Any]]:
    classes = []
    for items in value if isinstance(value, list) else [value]:
        if not isinstance(items, tuple):
            raise FieldError(f"a class must be an object, not {show(items)}")
        classes += [_of_the_api(items)] if any(item.name == "Name" for item in items) else _of_blocks(items)
    return classes


def _of_the_api(items: Items) -> dict[str, Any]:
    """The server judges its fields. Without `Secrets`, the class keeps those that it has."""
    found: dict[str, Any] = volume_file.plain(items, items[0].place)
    if not isinstance(found["Name"], str) or not found["Name"]:
        raise FieldError('missing class name: write "Name": "…"')
    return found


def _of_blocks(items: Items) -> list[dict[str, Any]]:
    classes = []
    for item in items:
        if item.name in _CLASS:
            raise FieldError(f"{item.name} belongs inside a block {_FORM}", item.place)
        if item.name != "class":
            raise unknown(item, ("class",), "the file")
        if len(item.keys) == 1 and isinstance(item.value, tuple):  # as JSON has it: the names are keys of an object
            classes += [_class(named.name, named) for named in item.value]
        else:
            classes.append(_class(item.keys[-1], item))
    return classes


def _class(name: str, item: Item) -> dict[str, Any]:
    if not name or not isinstance(item.value, tuple) or len(item.keys) > 2:
        raise FieldError(f"expected a block with a name: {_FORM}", item.place)
    found = {"Name": name, "Secrets": {}, **read_fields(item.value, _CLASS, "a class")}
    if not found.get("PluginID"):
        raise FieldError(f'class {show(name)} needs a plugin: write plugin_id = "…"', item.place)
    if found.get("Namespaces") == []:
        raise FieldError(f'class {show(name)} would serve no namespace: name one, or write ["*"] for all', item.place)
    return found


def _duration(group: list[Item]) -> str:
    found = written_text(group)
    try:
        parse_duration(found)
    except ValueError as error:
        raise FieldError(f"{group[0].name}: {error}", one(group).place) from None
    return found


def _schedule(group: list[Item]) -> dict[str, Any]:
    return read_fields(merged(group), _SCHEDULE, "snapshot_schedule")


_SCHEDULE: Schema = {"every": ("Every", _duration), "keep": ("Keep", _duration)}
_OF_VOLUMES = volume_file.VOLUME
_CLASS: Schema = {
    "description": ("Description", text),
    "namespaces": ("Namespaces", texts),
    "plugin_id": ("PluginID", text),
    "parameters": ("Parameters", text_map),
    "secrets": ("Secrets", text_map),
    "capability": ("Capabilities", _OF_VOLUMES["capability"][1]),
    "mount_options": _OF_VOLUMES["mount_options"],
    "topology_request": ("Topologies", _OF_VOLUMES["topology_request"][1]),
    "default_size": ("DefaultSize", size),
    "max_size": ("MaxSize", size),
    "owner": ("Owner", written_text),
    "group": ("Group", written_text),
    "mode": ("Mode", written_text),
    "prefix": ("Prefix", text),
    "failover": ("Failover", text),
    "delete_on_remove": ("DeleteOnRemove", volume_file.switch),
    "snapshot_schedule": ("SnapshotSchedule", _schedule),
    "snapshot_parameters": ("SnapshotParameters", text_map),
    "keep_deleted": ("KeepDeleted", _duration),
    "protected": ("Protected", volume_file.switch),
}
