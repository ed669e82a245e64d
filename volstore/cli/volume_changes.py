"""Compares definitions with existing volumes, field by field: what would registering them change?"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from volstore.cli.definitions import Key
from volstore.core.merging import REDACTED
from volstore.core.model import READER_AS_INIT_WRITES, READER_ONLY
from volstore.hcl.api_json import definition
from volstore.hcl.volume_file import FILE_NAMES
from volstore.text import shortened

CREATED, CHANGED, UNKNOWN, SAME = "+", "~", "?", "="
"""The kinds of changes. Unknown: only fields that reads hide may differ."""
_LONGEST_VALUE = 60
"""The most characters of a value in a line."""
_GIVEN_AGAIN = ("PluginID", "RequestedCapabilities", "RequestedTopologies", "MountOptions")
"""Fields that a register removes, or for which it is refused, if they aren't given."""
_REFUSED = " (refused: deregister it first)"
_NEVER = frozenset(("Name", "ExternalID", "CloneID", "SnapshotID", "PluginID", "Parameters"))
"""Fields that can't be changed once they are set."""


@dataclass(frozen=True, slots=True)
class Change:
    """`body`: the volume to register. `differences`: in words, without secrets."""

    key: Key
    kind: str
    body: dict[str, Any]
    differences: list[str]

    @property
    def name(self) -> str:
        return "/".join(self.key)


def change(given: dict[str, Any], there: dict[str, Any] | None, *, hidden: bool) -> Change:
    """The change that registering `given` would make to the existing volume `there`. `hidden`: `there` comes from a
    read, so its secrets and mount flags are unknown.
    """
    top_level = not given.get("RequestedCapabilities")
    given = _as_kept(given)
    key = given["Namespace"], given["ID"]
    if there is None:
        return Change(key, CREATED, _with_top_level_modes(given) if top_level else given, [])
    body = {**{name: there[name] for name in _GIVEN_AGAIN if name in there}, **given}
    if "MountOptions" in there:
        body["MountOptions"] = there["MountOptions"] | given.get("MountOptions", {})
    unseen = ["secrets"] if hidden and "Secrets" in given else []
    if hidden and _flags(there) == [REDACTED] != _flags(body):
        unseen.append("mount flags")
    differences = list(_differences(body, there, "mount flags" not in unseen, "secrets" not in unseen))
    if top_level and "RequestedCapabilities" in given and not any(_REFUSED in one for one in differences):
        body = _with_top_level_modes(body)
    if differences:
        return Change(key, CHANGED, body, differences)
    if unseen:
        return Change(key, UNKNOWN, body, [f"{' and '.join(unseen)} can't be compared without -secrets"])
    return Change(key, SAME, body, [])


def _with_top_level_modes(volume: dict[str, Any]) -> dict[str, Any]:
    """A definition with one capability as it was given, so that reads show its modes."""
    modes = volume.get("RequestedCapabilities") or [{}]
    return {name: value for name, value in volume.items() if name != "RequestedCapabilities"} | dict(modes[0])


def _as_kept(given: dict[str, Any]) -> dict[str, Any]:
    """The definition as the registry would store it, with the mode of Nomad 1.1 replaced."""
    volume = definition(given)
    if "RequestedCapabilities" in volume:
        volume["RequestedCapabilities"] = [
            {**one, "AccessMode": READER_ONLY} if one.get("AccessMode") == READER_AS_INIT_WRITES else one
            for one in volume["RequestedCapabilities"]
        ]
    return volume


def _flags(volume: dict[str, Any]) -> Any:
    return volume.get("MountOptions", {}).get("MountFlags")


def _differences(body: dict[str, Any], there: dict[str, Any], flags: bool, secrets: bool) -> Iterator[str]:
    """The differences in words. `flags` and `secrets`: whether these can be compared. Their values are never shown."""
    for field, value in body.items():
        name, old = FILE_NAMES[field], there.get(field)
        if field == "Secrets":
            if secrets and value != old:
                yield "secrets changed"
        elif field == "MountOptions":
            before = (old or {}).get("FSType")
            if value.get("FSType") != before:
                yield f"fs_type {_shown(before)} → {_shown(value.get('FSType'))}"
            if flags and _flags(body) not in (_flags(there), [REDACTED]):
                yield "mount_flags changed"
        elif _wrapped(value) != _wrapped(old):
            refused = _REFUSED if old and field in _NEVER else ""
            yield f"{name} {_shown(old)} → {_shown(value)}{refused}"


def _wrapped(value: Any) -> Any:
    """Topologies in one form: `{"zone": "a"}` becomes `{"Segments": {"zone": "a"}}`."""
    if isinstance(value, dict) and ("Required" in value or "Preferred" in value):
        return {kind: _wrapped(topologies) for kind, topologies in value.items()}
    if isinstance(value, list):
        return [one.get("Segments", one) if isinstance(one, dict) else one for one in value]
    return value


def _shown(value: Any) -> str:
    return "nothing" if value is None else shortened(json.dumps(value, ensure_ascii=False), _LONGEST_VALUE)
