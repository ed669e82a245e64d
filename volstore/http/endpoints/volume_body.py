"""Reads the body of a register: `{"Volumes": [{…}]}` or one flat volume. The fields of a volume are in a table."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Any

from msgspec import structs

from volstore.core.errors import ApiError
from volstore.core.model import KEPT_EMPTY, Volume
from volstore.http.endpoints.kinds import (
    CAPABILITY,
    IDENTIFIER,
    LONGEST_NAME,
    MOUNT_OPTIONS,
    NAME,
    TEXT_MAP,
    TOPOLOGY,
    TOPOLOGY_REQUEST,
)
from volstore.http.endpoints.volume_views import AttachedVolumeView, ClaimedVolumeView, VolumeItem
from volstore.http.json.names import REQUESTS, Names
from volstore.http.json.reader import InvalidBody, in_one_turn, read_json
from volstore.http.json.shape import Integer, Kind, ListOf, Misshapen, Nullable, Object, Text, expected
from volstore.http.json.typed import Typed


class WithEmpty(Volume, frozen=True):
    """A volume that was given with empty lists or maps, which mean something else than absent ones. `empty`: their
    names, as in PutVolumes."""

    empty: tuple[str, ...] = ()


_MAY_BE_EMPTY = {
    "context": "context",
    "parameters": "parameters",
    "topologies": "topologies",
    "requestedtopologies.required": "required",
    "requestedtopologies.preferred": "preferred",
    "mountoptions.mountflags": "mount_flags",
}
_HAS_EMPTY_LIST = re.compile(rb'(?:Required|Preferred|MountFlags)"\s*+:\s*+\[\s*+]').search
_HAS_EMPTY_FIELD = re.compile(rb'"(?:Context|Parameters|Topologies)"\s*+:\s*+[\[{]\s*+[]}]').search


def _empty_in(value: dict[str, Any], around: str = "") -> Iterator[str]:
    for name, member in value.items():
        if member in ([], {}) and (found := _MAY_BE_EMPTY.get(around + name.lower())):
            yield found
        elif isinstance(member, dict) and not around and name.lower() in ("requestedtopologies", "mountoptions"):
            yield from _empty_in(member, f"{name.lower()}.")


class _VolumeKind(Object[Volume]):
    """A volume in the list; null is refused."""

    __slots__ = ()

    def read(self, value: object) -> Volume:
        if value is None:
            raise Misshapen("missing volume definition: expected an object, got null")
        volume = Object.read(self, value)
        empty = tuple(sorted(_empty_in(value))) if isinstance(value, dict) else ()
        if not volume.access_mode:  # only a volume with top-level modes loses fields so
            empty = tuple(name for name in empty if name in KEPT_EMPTY)
        fields: tuple[Any, ...] = (*structs.astuple(volume), empty) if empty else ()
        return WithEmpty(*fields) if empty else volume


_BESIDE = ("PolicyOverride", *REQUESTS)

VOLUME = _VolumeKind(
    partial(structs.replace, Volume(id="", namespace="")),  # the request's, if it names none
    {
        # The rules check the ID's length, as clients know their text.
        "ID": ("id", Text(longest=LONGEST_NAME)),
        "Namespace": ("namespace", NAME),
        "Name": ("name", NAME),
        "ExternalID": ("external_id", NAME),
        "PluginID": ("plugin_id", IDENTIFIER),
        "AccessMode": ("access_mode", NAME),
        "AttachmentMode": ("attachment_mode", NAME),
        "Topologies": ("topologies", ListOf(TOPOLOGY)),
        "MountOptions": ("mount_options", Nullable(MOUNT_OPTIONS)),
        "Secrets": ("secrets", TEXT_MAP),
        "Parameters": ("parameters", TEXT_MAP),
        "Context": ("context", TEXT_MAP),
        "RequestedCapabilities": ("requested_capabilities", ListOf(CAPABILITY)),
        "RequestedCapacityMin": ("requested_capacity_min", Integer()),
        "RequestedCapacityMax": ("requested_capacity_max", Integer()),
        "Capacity": ("capacity", Integer()),
        "CloneID": ("clone_id", NAME),
        "SnapshotID": ("snapshot_id", NAME),
        "RequestedTopologies": ("requested_topologies", Nullable(TOPOLOGY_REQUEST)),
    },
    passed=(
        *(
            field.encode_name
            for view in (VolumeItem, AttachedVolumeView, ClaimedVolumeView)
            for field in structs.fields(view)
        ),
        *_BESIDE,
    ),
)
_VOLUMES = ListOf(VOLUME)
_SENT = (
    *("ID", "Name", "ExternalID", "Namespace", "RequestedTopologies", "Topologies", "AccessMode", "AttachmentMode"),
    *("MountOptions", "Secrets", "Parameters", "Context", "Capacity", "RequestedCapacityMin", "RequestedCapacityMax"),
    *("RequestedCapabilities", "CloneID", "SnapshotID", "ReadAllocs", "WriteAllocs", "Allocations", "Schedulable"),
    *("PluginID", "Provider", "ProviderVersion", "ControllerRequired", "ControllersHealthy", "ControllersExpected"),
    *("NodesHealthy", "NodesExpected", "ResourceExhausted", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime"),
)
"""The fields that Nomad's Go client sends for each volume, in its order. The registry computes some of them itself."""
_AROUND = ("PolicyOverride", "Region", "Namespace", "SecretID")
_ALIKE = ("RequestedTopologies", "Topologies", "RequestedCapabilities")
_typed = Typed("Volumes", VOLUME, _VOLUMES.most, _SENT, _AROUND, ("Namespace",), _ALIKE)

_MISSING = "missing volume definition"


class RegisterKind:
    """The whole body, read as a list of at least one volume."""

    list_name, most = "Volumes", _VOLUMES.most
    member: Kind[Volume] = VOLUME
    names = Names(("Volumes",), _BESIDE, with_namespace=True)

    def read(self, value: object) -> tuple[Volume, ...]:
        if value is None:
            raise Misshapen(f'{_MISSING}: expected {{"Volumes": [...]}}')
        if not isinstance(value, dict):
            raise expected("an object", value)
        if not self.names.any_of(value):
            if VOLUME.names.any_of(value):
                return (VOLUME.read(value),)
            raise Misshapen(f'{_MISSING}: expected {{"Volumes": [...]}} or the fields of a volume')
        value = self.names.exact(value)
        try:
            volumes = _VOLUMES.read(value["Volumes"])
        except Misshapen as error:
            raise error.inside("Volumes") from None
        if not volumes:
            raise Misshapen(f"{_MISSING}: Volumes is empty")
        return volumes

    def stored_values(self, member: Volume, text: bytes) -> int:
        request, options = member.requested_topologies, member.mount_options
        topologies = member.topologies + (request.required + request.preferred if request else ())
        flags = options.mount_flags if options else ()
        flat = member.context, member.parameters, member.secrets, member.requested_capabilities, flags, topologies
        return sum(map(len, flat)) + sum(len(one.segments or ()) for one in topologies)

    def too_large(self, error: Misshapen) -> Volume:
        raise error

    def schema(self) -> dict[str, Any]:
        volume = {**VOLUME.schema(), "type": "object"}
        return {
            "anyOf": [
                {
                    "type": "object",
                    "properties": {"Volumes": {"type": "array", "minItems": 1, "items": volume}},
                    "required": ["Volumes"],
                },
                {**volume, "required": ["PluginID"], "not": {"required": ["Volumes"]}},
            ]
        }


REGISTER = RegisterKind()


def read_volumes(body: bytes) -> tuple[Volume, ...]:
    """The volumes in the body of a register. Only their form is checked. Raises InvalidBody. The text for a missing
    definition begins like Nomad's, as clients look for it.
    """
    typed = _typed.read(body) if in_one_turn(body) and not _HAS_EMPTY_LIST(body) else None
    if typed is not None and not (any(volume.access_mode for volume in typed) and _HAS_EMPTY_FIELD(body)):
        return typed
    try:
        return read_json(body, REGISTER)
    except InvalidBody as error:
        text = error.text.removeprefix("validation: ")
        if not text.startswith(_MISSING):
            raise
        raise ApiError(400, text) from None
