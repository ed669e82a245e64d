"""Reads volumes from the API's JSON: a register's body, an answer, the output of `volume status -json`, or a list of
these.

Computed fields are left out. Placeholders of hidden values are never registered as values.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from volstore.formats.hcl.fields import FieldError, cut, show, unknown
from volstore.formats.hcl.tree import Item, Items, Number, Place, Value

_SETTABLE = (
    "ID", "Name", "Namespace", "ExternalID", "PluginID", "AccessMode", "AttachmentMode", "Topologies", "MountOptions",
    "Secrets", "Parameters", "Context", "RequestedCapabilities", "RequestedCapacityMin", "RequestedCapacityMax",
    "Capacity", "CloneID", "SnapshotID", "RequestedTopologies",
)  # fmt: skip
_COMPUTED = (
    "Allocations", "ReadAllocs", "WriteAllocs", "ReadClaims", "WriteClaims", "PastClaims", "Schedulable", "Provider",
    "ProviderVersion", "ControllerRequired", "ControllersHealthy", "ControllersExpected", "NodesHealthy",
    "NodesExpected", "ResourceExhausted", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime", "CurrentReaders",
    "CurrentWriters", "Version", "Attachments", "PublishContext",
)  # fmt: skip
_NAMES = {name.lower(): name for name in (*_SETTABLE, *_COMPUTED)}
_IN_FILES_TOO = frozenset(("id", "name", "namespace", "secrets", "parameters", "context", "topologies"))
_OF_THE_ANSWER = frozenset(("warnings", "index", "nexttoken", "lastcontact", "knownleader"))
_MODES = ("AccessMode", "AttachmentMode")
_CLAIMS = frozenset(("readallocs", "writeallocs", "readclaims", "writeclaims", "pastclaims", "allocations"))
_HIDDEN = "[REDACTED]"
_LONGEST_NUMBER = 400
"""Characters of a number; a float's longest plain spelling has 340."""


def objects_of(value: Value) -> list[Items]:
    """The volumes of a JSON text: one object, a list of them, or the list in a body's `Volumes`. Raises FieldError."""
    if isinstance(value, tuple):
        wrapped = [item for item in value if item.name.lower() == "volumes"]
        if not wrapped:
            return [value]
        for item in value:
            # Go's clients send every field that they know, most of them empty.
            if item is not wrapped[0] and item.value and item.name.lower() not in _OF_THE_ANSWER:
                raise FieldError(f"unexpected key {cut(item.name)} beside {wrapped[0].name}", item.place)
        value, place = wrapped[0].value, wrapped[0].place
    else:
        place = 1, 1
    if not isinstance(value, list) or not value:
        raise FieldError(f"a list of volumes with at least one is needed, not {_describe(value)}", place)
    objects: list[Items] = []
    for number, element in enumerate(value):
        if not isinstance(element, tuple):
            raise FieldError(f"volume {number + 1} of the list must be an object, not {show(element)}", place)
        objects.append(element)
    return objects


def _describe(value: Value) -> str:
    return "an empty one" if value == [] else show(value)


def is_api_volume(items: Items) -> bool:
    """Whether an object has the API's names rather than a volume file's (`type`, `plugin_id`, …)."""
    names = {item.name for item in items}
    if any(name.lower() in _NAMES and name.lower() not in _IN_FILES_TOO for name in names):
        return True
    return "ID" in names and not any(name.lower() == "type" for name in names)


def read_volume(items: Items) -> tuple[dict[str, Any], list[str]]:
    """The volume's settable fields, and warnings. Raises FieldError."""
    volume: dict[str, Any] = {}
    computed: set[str] = set()
    seen: set[str] = set()
    for item in items:
        name = _NAMES.get(item.name.lower())
        if item.name.lower() in seen:
            raise FieldError(f"{cut(item.name)} is there twice", item.place)
        seen.add(item.name.lower())
        if name is None:
            _check_type(item)
        elif name in _COMPUTED:
            computed.add(name)
        elif item.value is not None:
            volume[name] = plain(item.value, item.place)
            _check_shown(name, volume[name], item.place)
    if not isinstance(volume.get("ID"), str) or not volume["ID"]:
        raise FieldError('missing volume id: write "ID": "…"')
    if not computed:
        return volume, []
    return _of_an_answer(volume, computed, used=any(item.value and item.name.lower() in _CLAIMS for item in items))


def hides_secrets(items: Items) -> bool:
    """Whether the volume has null for its secrets, as answers and exports do."""
    return any(item.name.lower() == "secrets" and item.value is None for item in items)


def _check_type(item: Item) -> None:
    if item.name.lower() != "type":
        raise unknown(item, _SETTABLE, "a volume")
    if not isinstance(item.value, str) or item.value.lower() != "csi":
        raise FieldError(f'unknown volume type {show(item.value)}: it must be "csi"', item.place)


def _check_shown(name: str, value: Any, place: Place) -> None:
    """Refuse the placeholders of hidden secrets. Hidden mount flags stay: the server replaces them by the known ones,
    or refuses them."""
    if name == "Secrets" and isinstance(value, dict) and _HIDDEN in value.values():
        raise FieldError(
            f"{name} holds {_HIDDEN}, which an answer shows for a hidden value: write the value, or remove {name}",
            place,
        )


def _of_an_answer(volume: dict[str, Any], computed: set[str], *, used: bool) -> tuple[dict[str, Any], list[str]]:
    """A volume from an answer, without its modes of use, which the user didn't choose. `Namespace` stays."""
    identifier = show(volume["ID"])
    if {"CurrentReaders", "CurrentWriters"} & computed:
        raise FieldError(
            f"volume {identifier} is a row of a list, which lacks capabilities, parameters and context: "
            f"take what `volume status -json ID` prints"
        )
    if volume.get("RequestedCapabilities"):
        volume["RequestedCapabilities"] = _offered(volume, used=used)
        # An unused volume shows only modes of its own: it stays in that form.
        has_own_modes = not used and volume["RequestedCapabilities"] == [{name: volume.get(name) for name in _MODES}]
        for name in ("RequestedCapabilities",) if has_own_modes else _MODES:
            volume.pop(name, None)
    if volume.get("MountOptions"):
        return volume, []
    return volume, [
        f"volume {identifier} comes from an answer that hides mount options: it is registered with none, unless you "
        "add them"
    ]


def _offered(answer: Mapping[str, Any], *, used: bool) -> Any:
    """The capabilities of a volume from an answer. Modes that no claim chose and that aren't its first capability are
    the only ones in which it is used: they replace the capabilities, or a copy would let more writers in."""
    modes, capabilities = {name: answer.get(name) for name in _MODES}, answer["RequestedCapabilities"]
    if not all(modes.values()) or not isinstance(capabilities, list):
        return capabilities
    return capabilities if modes in (capabilities if used else capabilities[:1]) else [modes]


def definition(answer: Mapping[str, Any]) -> dict[str, Any]:
    """The user's definition of a volume from an answer. Registering it again makes the same volume. It has no empty,
    computed or hidden fields, except mount flags: "[REDACTED]" there keeps the present ones.
    """
    volume = {name: answer[name] for name in _SETTABLE if answer.get(name)}
    modes = {name: volume[name] for name in _MODES if name in volume}
    if "RequestedCapabilities" in volume and "CreateIndex" in answer:
        used = any(value and name.lower() in _CLAIMS for name, value in answer.items())
        volume["RequestedCapabilities"] = _offered(volume, used=used)
    if "RequestedCapabilities" in volume or len(modes) == 2:  # Nomad before 1.1 has only the modes
        volume.setdefault("RequestedCapabilities", [modes])
        volume = {name: value for name, value in volume.items() if name not in modes}
    for name in ("MountOptions", "RequestedTopologies"):
        if said := {key: value for key, value in volume.pop(name, {}).items() if value}:
            volume[name] = said
    if volume.get("Topologies") == volume.get("RequestedTopologies", {}).get("Required"):
        volume.pop("Topologies", None)
    return volume


def plain(value: Value, place: Place) -> Any:
    """The value as plain Python objects, like those of the json module. Raises FieldError for a key that is there
    twice."""
    if isinstance(value, list):
        return [plain(element, place) for element in value]
    if isinstance(value, Number):
        number = None if len(value.text) > _LONGEST_NUMBER else float(value.text)
        if number is None or not math.isfinite(number):
            raise FieldError("a number is too large", place)
        return number if value.is_float else int(value.text)
    if not isinstance(value, tuple):
        return value
    mapping: dict[str, Any] = {}
    for item in value:
        if item.name in mapping:
            raise FieldError(f"{cut(item.name)} is there twice", item.place)
        mapping[item.name] = plain(item.value, item.place)
    return mapping
