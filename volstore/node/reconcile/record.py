"""The node agent's record of a volume, and its view of the host: the input of `steps`, and the output of `transitions`.

A record holds no secret. All of it is rebuilt from the registry's work and the host's mounts when it is lost.
"""

from __future__ import annotations

from dataclasses import dataclass, field

import msgspec

from volstore.linux.mountinfo import Mount
from volstore.node.reconcile.paths import VolumeKey

ABSENT = "absent"
STARTED = "started"
DONE = "done"
UNDOING = "undoing"
"""Phases of staging and of each target: nothing is there; a set-up call was made with an unknown outcome; it succeeded
and was seen; it is being undone. An undo that has begun is finished before the next set-up."""


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a set-up. `doubt`: an earlier failed call may still take effect. `unanswered`: the driver may
    still execute a call. Undoing it proves nothing: the driver finds nothing to undo, and mounts the volume afterwards.
    `clean`: successful undo calls in a row after which the host was clean. `force`: a user wants it gone, even without
    the driver. `owed`: it was, or is being, removed that way, and the driver doesn't know yet.
    """

    phase: str = ABSENT
    doubt: bool = False
    unanswered: bool = False
    clean: int = 0
    force: bool = False
    owed: bool = False

    @property
    def cleans_needed(self) -> int:
        return 2 if self.doubt else 1


def inside(whole: str, subdirectory: str) -> str:
    return f"{whole.rstrip('/')}/{subdirectory}" if subdirectory else whole


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """One allocation's target. `path` is the user's; `bound`: the origin of our mount there. `made`: the node agent
    made that directory or file. `sealed`: it has made it immutable, or has found that it can't. `subdirectory`:
    what users get of the volume, if not all of it."""

    allocation_id: str
    namespace: str
    volume_id: str
    read_only: bool
    path: str = ""
    progress: Progress = Progress()
    bound: tuple[str, str] | None = None
    made: bool = False
    sealed: bool = False
    subdirectory: str = ""

    def directory(self, whole: str) -> str:
        """The path of what users get, from that of the whole volume."""
        return inside(whole, self.subdirectory)


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A device behind a volume. `device` and `file_system` are "major:minor", the second as in the table of mounts.
    `life` tells it from later devices with that number. `sources`: where it was mounted before the volume was."""

    device: str
    life: str
    file_system: str = ""
    sources: tuple[str, ...] = ()


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a volume on this host. `stage_mounts`: staging made a mount, which not all drivers do. `disks`: its
    devices, until the kernel has said that they are free."""

    plugin_id: str
    external_id: str
    block: bool
    boot_id: str
    stage: Progress = Progress()
    stage_mounts: bool = False
    targets: dict[str, Target] = {}
    disks: tuple[Disk, ...] = ()
    one_writer: bool = False
    """The volume has had a queue of standbys while it was here. That still counts when the last standby has stopped,
    because its service may have left a container behind that writes on."""

    @property
    def key(self) -> VolumeKey:
        return VolumeKey(self.plugin_id, self.external_id)

    def progress(self, item: str) -> Progress | None:
        """The progress of a target, or, with an empty item, of staging."""
        if not item:
            return self.stage
        return self.targets[item].progress if item in self.targets else None

    @property
    def unanswered(self) -> bool:
        """Whether a driver may still mount it, so that no other node may have the volume."""
        return self.stage.unanswered or any(target.progress.unanswered for target in self.targets.values())

    @property
    def lingers(self) -> bool:
        """Whether its mounts are gone, but a disk may still be in use."""
        parts = [self.stage, *(target.progress for target in self.targets.values())]
        return bool(self.disks) and all(part.phase == ABSENT for part in parts)

    @property
    def nothing_left(self) -> bool:
        """Whether nothing is there, no call is owed, and no earlier call can still take effect."""
        if self.disks:
            return False
        parts = [self.stage, *(target.progress for target in self.targets.values())]
        return all(part.phase == ABSENT and not part.doubt and not part.owed for part in parts) and not any(
            target.bound for target in self.targets.values()
        )


@dataclass(frozen=True, slots=True)
class Seen:
    """The host's mounts of one volume. `targets` and `paths` are by allocation. `below`: mount points inside targets.
    `devices`: targets with a device node from the driver. `foreign`: mount points below the volume's directory without
    a record or claim.
    """

    staging: tuple[Mount, ...] = ()
    targets: dict[str, tuple[Mount, ...]] = field(default_factory=dict)
    below: dict[str, tuple[str, ...]] = field(default_factory=dict)
    paths: dict[str, tuple[Mount, ...]] = field(default_factory=dict)
    devices: frozenset[str] = frozenset()
    foreign: tuple[str, ...] = ()

    def shows(self, item: str) -> bool:
        """Whether something is at an allocation's target."""
        return bool(self.targets.get(item)) or item in self.devices


@dataclass(frozen=True, slots=True)
class PluginView:
    """The facts about a plugin for `steps`. `why_not`: why it can't be called now, or empty.

    `trusts_read_only`: its block devices honour readonly; `verifies`: its mounts show in mountinfo. `lacks_storage`:
    it runs, and is unhealthy only because it doesn't reach its storage.
    """

    why_not: str = ""
    stages: bool = False
    trusts_read_only: bool = False
    verifies: bool = True
    lacks_storage: bool = False

    @property
    def why_no_unmount(self) -> str:
        """A volume must be able to leave a host that has lost its storage, or its service could run nowhere."""
        return "" if self.lacks_storage else self.why_not
