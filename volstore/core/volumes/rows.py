"""The row of a volume, in its forms of all levels, and the modes in which it can be used."""

from __future__ import annotations

from typing import Any

from msgspec import field
from msgspec.structs import astuple

from volstore.core.claims.rows import Claim
from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.store.frozen import Frozen

ACCESS_MODES = (
    "single-node-reader-only",
    "single-node-writer",
    "multi-node-reader-only",
    "multi-node-single-writer",
    "multi-node-multi-writer",
)
READER_ONLY = "single-node-reader-only"
READER_AS_INIT_WRITES = "single-node-reader"
"""Not a mode of CSI. Nomad 1.1's `volume init` wrote it; it is read as READER_ONLY."""
ACCESS_MODES_TODAY = (
    *ACCESS_MODES,
    "single-node-single-writer",
    "single-node-multi-writer",
    READER_AS_INIT_WRITES,
)
"""The access modes since level 3, with those that CSI 1.5 added."""
SINGLE_NODE_MODES = (
    "single-node-reader-only",
    "single-node-writer",
    "single-node-single-writer",
    "single-node-multi-writer",
)
ATTACHMENT_MODES = ("file-system", "block-device")
Key = tuple[str, str]
"""A volume's namespace and ID."""
REDACTED = "[REDACTED]"
"""Shown by reads instead of the mount flags."""


class Topology(Frozen, frozen=True):
    """Where a volume can be reached. `flat`: it was given as `{"k": "v"}`, not as `{"Segments": {…}}`."""

    segments: dict[str, str] | None = None
    flat: bool = False


class MountOptions(Frozen, frozen=True):
    fs_type: str = ""
    mount_flags: tuple[str, ...] = ()

    def __repr__(self) -> str:
        """Mount flags may hold credentials."""
        return "MountOptions(…)"


class Capability(Frozen, frozen=True):
    access_mode: str = ""
    attachment_mode: str = ""


class TopologyRequest(Frozen, frozen=True):
    required: tuple[Topology, ...] = ()
    preferred: tuple[Topology, ...] = ()


class Volume(Frozen, frozen=True):
    """A registered volume. `provider` and `provider_version` are the plugin's at its registration.

    While the volume is in use (`in_use`), its modes are those of use: the first claim chooses them from
    `requested_capabilities`. Otherwise they have no meaning.

    `create_index` and `modify_index` are the FSM's; `touch_index` also moves when the allocations in its answer change.
    Blocking queries wait for it and for the plugin's.
    """

    id: str
    namespace: str = DEFAULT_NAMESPACE
    name: str = ""
    external_id: str = ""
    plugin_id: str = ""
    access_mode: str = ""
    attachment_mode: str = ""
    topologies: tuple[Topology, ...] = ()
    mount_options: MountOptions | None = None
    secrets: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, str] = field(default_factory=dict)
    context: dict[str, str] = field(default_factory=dict)
    requested_capabilities: tuple[Capability, ...] = ()
    requested_capacity_min: int = 0
    requested_capacity_max: int = 0
    capacity: int = 0
    clone_id: str = ""
    snapshot_id: str = ""
    requested_topologies: TopologyRequest | None = None
    provider: str = ""
    provider_version: str = ""
    read_claims: dict[str, Claim] = field(default_factory=dict)
    write_claims: dict[str, Claim] = field(default_factory=dict)
    past_claims: dict[str, Claim] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0
    touch_index: int = 0

    def __repr__(self) -> str:
        """Only the volume's name: secrets and mount options must not reach a log."""
        return f"Volume({self.namespace}/{self.id})"

    @property
    def in_use(self) -> bool:
        return bool(self.read_claims or self.write_claims or self.past_claims)


class DatedVolume(Volume, frozen=True):
    """A volume as of level 3. Both times are dates, nanoseconds since 1970; 0 if they weren't recorded yet."""

    create_time: int = 0
    modify_time: int = 0


class StatedVolume(DatedVolume, frozen=True):
    """A volume as of level 9, with the form in which it was registered. Only rows that differ from the defaults have
    this type.

    `top_level`: its modes were given as `AccessMode` and `AttachmentMode`, so reads show them while it is unused, too.
    `own_modes`: these modes, if they aren't its first capability. It is then used in them alone.
    `empty`: those of KEPT_EMPTY that were given as empty lists, which reads tell from absent ones.
    """

    top_level: bool = False
    own_modes: Capability | None = None
    empty: tuple[str, ...] = ()


KEPT_EMPTY = ("required", "preferred", "mount_flags")


def is_top_level(volume: Volume) -> bool:
    """Whether the volume has modes of its own. All have that were last registered before level 3."""
    return volume.top_level if isinstance(volume, StatedVolume) else not isinstance(volume, DatedVolume)


def shown_modes(volume: Volume) -> tuple[str, str]:
    """The access and attachment mode in reads: those of use, else the volume's own. Without any they are empty, as in
    today's Nomad."""
    if volume.read_claims or volume.write_claims or volume.past_claims:
        return volume.access_mode, volume.attachment_mode
    return registered_modes(volume)


def registered_modes(volume: Volume) -> tuple[str, str]:
    """The volume's own access and attachment mode; empty if it has capabilities alone."""
    if type(volume) is Volume:
        return volume.access_mode, volume.attachment_mode
    if isinstance(volume, StatedVolume) and volume.top_level:
        own = volume.own_modes or volume.requested_capabilities[0]
        return own.access_mode, own.attachment_mode
    return "", ""


def given_empty(volume: Volume) -> tuple[str, ...]:
    """The names of the lists that were given as empty ones."""
    return volume.empty if isinstance(volume, StatedVolume) else ()


def stated(volume: Volume, top_level: bool, own_modes: Capability | None, empty: tuple[str, ...]) -> StatedVolume:
    """The same volume as of level 9, in this form."""
    fields: tuple[Any, ...] = (
        *astuple(dated(volume))[: len(DatedVolume.__struct_fields__)],
        top_level,
        own_modes,
        empty,
    )
    return StatedVolume(*fields)


def dated(volume: Volume) -> DatedVolume:
    """The same volume as of level 3, or later."""
    return volume if isinstance(volume, DatedVolume) else DatedVolume(*astuple(volume))


def dates(row: Volume) -> tuple[int, int]:
    """The volume's creation date, and the date of its last registration or change."""
    return (row.create_time, row.modify_time) if isinstance(row, DatedVolume) else (0, 0)
