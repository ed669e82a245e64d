"""The row of a class, and the schedule of snapshots that a class or a volume may have."""

from __future__ import annotations

from msgspec import field
from msgspec.structs import asdict

from volstore.core.acl.rights import glob_matches
from volstore.core.store.frozen import Frozen
from volstore.core.volumes.rows import Capability, MountOptions, TopologyRequest

CLASS = "class"
"""The kind in tombstones and events."""
MANUAL, AUTOMATIC = "manual", "automatic"
FAILOVERS = (MANUAL, AUTOMATIC)


class Schedule(Frozen, frozen=True):
    """A snapshot each `every` nanoseconds, of which those of the last `keep` nanoseconds stay."""

    every: int = 0
    keep: int = 0


class VolumeClass(Frozen, frozen=True, kw_only=True):
    """A new volume gets a copy of the fields from `plugin_id` to `mode`. Those after `prefix` hold for the class's
    volumes as they are at the moment.

    `namespaces`: names or globs of those in which it may be used. `owner`, `group` and `mode` are those of a volume's
    root, as chown and chmod take them. Sizes are bytes, 0 for none. `prefix`: an unknown name that begins with it asks
    a container engine's plugin for a volume of this class. `delete_on_remove`: an engine's remove deletes the volume.
    """

    name: str = ""
    description: str = ""
    namespaces: tuple[str, ...] = ()
    plugin_id: str = ""
    parameters: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    capabilities: tuple[Capability, ...] = ()
    mount_options: MountOptions | None = None
    topologies: TopologyRequest | None = None
    default_size: int = 0
    owner: str = ""
    group: str = ""
    mode: str = ""
    prefix: str = ""
    max_size: int = 0
    failover: str = MANUAL
    delete_on_remove: bool = False
    schedule: Schedule | None = None
    create_index: int = 0
    modify_index: int = 0

    def __repr__(self) -> str:
        """Only the name: secrets and mount flags must not reach a log."""
        return f"VolumeClass({self.name})"

    def serves(self, namespace: str) -> bool:
        return any(glob_matches(glob, namespace) for glob in self.namespaces)


class GuardedClass(VolumeClass, frozen=True, kw_only=True):
    """A class as of level 10. Only a class that sets one of these fields has this form."""

    keep_deleted: int = 0
    """The nanoseconds for which a deleted volume of the class stays in the bin; 0: its disk is destroyed at once."""
    protected: bool = False
    """The class can't be deleted, and its volumes are protected unless they say otherwise."""
    snapshot_parameters: dict[str, str] = field(default_factory=dict)
    """For the plugin, with each snapshot of the class's volumes."""


def guarded(row: VolumeClass) -> GuardedClass:
    return row if isinstance(row, GuardedClass) else GuardedClass(**asdict(row))


def keep_deleted_of(row: VolumeClass | None) -> int:
    return row.keep_deleted if isinstance(row, GuardedClass) else 0
