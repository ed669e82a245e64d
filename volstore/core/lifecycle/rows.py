"""The rows of a volume's life: operations, disks, snapshots, and questions to a controller."""

from __future__ import annotations

from msgspec import field
from msgspec.structs import asdict

from volstore.core.acl.rows import Caller
from volstore.core.store.frozen import Frozen
from volstore.core.volumes.rows import Topology, TopologyRequest, Volume

OPERATION, VOLUME_SNAPSHOT = "volume_operation", "volume_snapshot"
"""The kinds of resource."""
OPERATION_PREFIX, QUESTION_PREFIX = "vop-", "ask-"

CREATE, EXPAND, DELETE = "create", "expand", "delete"
SNAPSHOT, DELETE_SNAPSHOT, CLEAN_UP = "snapshot", "delete-snapshot", "clean-up"
QUEUED, ASSIGNED = "queued", "assigned"
DONE, FAILED, CANCELLED, LEAKED = "done", "failed", "cancelled", "leaked"

CREATE_VOLUME, DELETE_VOLUME, EXPAND_VOLUME = "CreateVolume", "DeleteVolume", "ControllerExpandVolume"
CUT_SNAPSHOT, REMOVE_SNAPSHOT = "CreateSnapshot", "DeleteSnapshot"
VALIDATE, LIST_VOLUMES, LIST_SNAPSHOTS = "ValidateVolumeCapabilities", "ListVolumes", "ListSnapshots"
"""CSI's methods."""

SECOND = 10**9
NEVER = 2**62
"""The `not_before` of a create or snapshot that waits for a clean-up."""


class Root(Frozen, frozen=True):
    """What users get of a disk's file system: a subdirectory, or its top. `owner` and `group` are numbers or names on
    the host, and `mode` is octal. Empty ones stay as they are."""

    subdirectory: str = ""
    owner: str = ""
    group: str = ""
    mode: str = ""


class Disk(Frozen, frozen=True, kw_only=True):
    """What is known of a disk that was made or grown here. It stays when its volume is only deregistered.

    `csi_name`: the name under which the driver made it; "" if it was only registered. `home`: the node whose controller
    made it, if the disk may lie on that host. `asked`: the least and most bytes of its create. `late_until`: log time
    until which an unanswered create may make it again. `may_return`: a delete began before then, so a clean-up follows.
    `expand_to`: the size to which its file system must still grow, and `expanded_on`: the nodes that have done that.
    """

    plugin_id: str
    external_id: str
    namespace: str
    volume_id: str
    csi_name: str = ""
    class_name: str = ""
    root: Root | None = None
    home: str = ""
    asked: tuple[int, int] = (0, 0)
    late_until: int = 0
    expand_to: int = 0
    expanded_on: tuple[str, ...] = ()
    expand_error: str = ""
    may_return: bool = False


class FullDisk(Disk, frozen=True, kw_only=True):
    """A disk as of level 10."""

    born: int = 0
    """The index at which this life of the disk began. Drivers use IDs again, so the ID alone is no identity (lives.py).
    """
    size: int = 0
    """The bytes that the disk certainly has, also if its driver states no capacity; 0 if they are unknown."""
    doubtful_size: int = 0
    """The bytes that it may have, after an expansion without a certain result."""
    expands_until: int = 0
    """The log time until which an unanswered expansion may still set the disk to `doubtful_size`."""
    directory: str = ""
    """Where on a share the disk lies, if a parameter or a plain name chose that (parameters.py)."""


def full_disk(disk: Disk) -> FullDisk:
    return disk if isinstance(disk, FullDisk) else FullDisk(**asdict(disk))


class VolumeSnapshot(Frozen, frozen=True, kw_only=True):
    """A snapshot that was taken here. `id` is the driver's, and `external_id` its source's.

    `created`: the driver's date, seconds since 1970. `taken_at`: log time. `secrets` are those of its source, for the
    time when that is gone. `place`, `home` and `subdirectory` are its source's. The last two fields are as in Disk.
    """

    plugin_id: str
    id: str
    namespace: str
    name: str
    csi_name: str
    volume_id: str
    external_id: str
    size: int = 0
    created: int = 0
    taken_at: int = 0
    ready: bool = False
    scheduled: bool = False
    parameters: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    place: tuple[Topology, ...] = ()
    home: str = ""
    subdirectory: str = ""
    create_index: int = 0
    modify_index: int = 0
    late_until: int = 0
    may_return: bool = False

    def __repr__(self) -> str:
        return f"VolumeSnapshot({self.plugin_id}, {self.id})"

    @property
    def key(self) -> str:
        return snapshot_key(self.plugin_id, self.id)

    @property
    def position(self) -> str:
        """Its place in lists, oldest first."""
        return f"{self.create_index:020}.{self.key}"


class FullSnapshot(VolumeSnapshot, frozen=True, kw_only=True):
    """A snapshot as of level 10. These fields describe its source at the time when the snapshot was begun."""

    source_born: int = 0
    """The life of the source's disk: its `born`."""
    class_name: str = ""
    capacity: int = 0
    """The source's bytes; 0 if they were unknown. The driver's `size` is often only the bytes that were in use."""
    must_grow: bool = False
    """The source's file system was still smaller than its disk."""


def full_snapshot(row: VolumeSnapshot) -> FullSnapshot:
    return row if isinstance(row, FullSnapshot) else FullSnapshot(**asdict(row))


def snapshot_key(plugin_id: str, id: str) -> str:
    """A plugin's ID has no slash."""
    return f"{plugin_id}/{id}"


class VolumeOperation(Frozen, frozen=True, kw_only=True):
    """An operation on a volume or a snapshot. All times but the two dates are log times."""

    id: str = ""
    kind: str
    call: str
    """The CSI method of the present or next attempt."""
    plugin_id: str
    namespace: str
    volume_id: str
    state: str = QUEUED
    name: str = ""
    """The user's name of the volume or snapshot."""
    csi_name: str = ""
    """The driver's name of it. Nothing else gets this name while the operation `holds`."""
    external_id: str = ""
    """The disk that it works on or has made; for a snapshot, the source."""
    snapshot_id: str = ""

    volume: Volume | None = None
    """The definition for CreateVolume and ControllerExpandVolume, without secrets."""
    empty: tuple[str, ...] = ()
    """As in RegisterVolumesV4."""
    topologies: TopologyRequest | None = None
    parameters: dict[str, str] = field(default_factory=dict)
    """Of a snapshot."""
    secrets: dict[str, str] = field(default_factory=dict)
    class_name: str = ""
    root: Root | None = None
    scheduled: bool = False
    offline: bool = False
    """An expansion during which no node may have the disk."""
    caller: Caller | None = None
    """Who asked, for the volume's history."""

    place: tuple[Topology, ...] = ()
    """Where its disk lies or shall lie. A controller there makes the calls."""
    home: str = ""
    """A node whose own storage may hold that disk."""
    attempt: int = 0
    executor: str = ""
    executor_at: Topology | None = None
    lease_until: int = 0
    not_before: int = 0
    failures: int = 0
    """Attempts in a row that failed. `refusals`: those of them in which the driver gave an error."""
    refusals: int = 0
    doubt: bool = False
    """A failed attempt may have had its effect."""
    late_until: int = 0
    """Until then, a call without an answer may still take effect."""
    cancelled: bool = False
    """It ends with its present attempt."""

    rounds: int = 0
    """A clean-up's finished rounds, abandoned copies, and how often a snapshot wasn't ready."""
    partner: str = ""
    """The clean-up that it began, or the expansion of a copy that came out too small. Of a clean-up: the create or
    snapshot that waits for it."""
    with_source: bool = True
    """CreateVolume names the source. A clean-up first tries without it: that copies nothing."""
    looked_at: int = 0
    """When a clean-up last asked for the ID."""

    code: str = ""
    error: str = ""
    status: int = 0
    """The HTTP status of `error`."""
    forget_at: int = 0
    create_time: int = 0
    modify_time: int = 0
    create_index: int = 0
    modify_index: int = 0
    failover: str = ""
    """The own setting of the volume that a create makes; "" for none."""

    def __repr__(self) -> str:
        return f"VolumeOperation({self.id}, {self.kind}, {self.namespace}/{self.volume_id}, {self.state})"

    @property
    def ended(self) -> bool:
        return self.state not in (QUEUED, ASSIGNED)

    @property
    def of_snapshot(self) -> bool:
        return self.call in (CUT_SNAPSHOT, REMOVE_SNAPSHOT)

    @property
    def copies(self) -> bool:
        """Whether its disk is a restore or a clone."""
        return self.volume is not None and bool(self.volume.snapshot_id or self.volume.clone_id)

    def holds(self, now: int) -> bool:
        """Whether anything of it may still happen or exist at the driver, without a row of its own."""
        return not self.ended or self.state == LEAKED or self.late_until > now


class FullOperation(VolumeOperation, frozen=True, kw_only=True):
    """An operation that was begun at level 10 or later."""

    source_born: int = 0
    """Of a snapshot: the life of its source's disk."""
    source_size: int = 0
    """Of a snapshot or a copy: the bytes of its source; 0 if they are unknown."""
    must_grow: bool = False
    """The source's file system is still smaller than its disk."""
    offered: tuple[Topology, ...] = ()
    """Of a create that requires no topology: those of the plugin's nodes, so that some node can reach the disk."""
    exhausted: tuple[Topology, ...] = ()
    """Of a create: the places whose controllers had no room for the disk."""
    source_first: bool = False
    """Of a copy's clean-up: it repeats the very call that may have made the copy, before it tries others."""
    directory: str = ""
    """As in FullDisk."""
    progress_at: int = 0
    """The log time at which the operation was begun, or a clean-up last finished a round."""
    facts: dict[str, str] = field(default_factory=dict)
    """Of a create: the facts that its volume was given with."""
    reverts: bool = False
    """Of a create: its volume exists, and gets the new disk in place of its own (kept/reverting.py)."""
    snapshots_survive: bool = False
    """Of a revert: the former disk may be destroyed although it has snapshots."""


def full_operation(operation: VolumeOperation) -> FullOperation:
    return operation if isinstance(operation, FullOperation) else FullOperation(**asdict(operation))


class CallResult(Frozen, frozen=True, kw_only=True):
    """What counts of a driver's answer. `id` and `size` are of the volume or snapshot."""

    id: str = ""
    size: int = 0
    context: dict[str, str] = field(default_factory=dict)
    topologies: tuple[Topology, ...] = ()
    created: int = 0
    ready: bool = False
    needs_node: bool = False

    def __repr__(self) -> str:
        """The context may hold credentials."""
        return f"CallResult({self.id})"


class Question(Frozen, frozen=True, kw_only=True):
    """A call that changes nothing, made once by `node_id`. `args` and `answer` are JSON. `code` is empty until the node
    has reported. The row is removed at `until`, in log time."""

    id: str = ""
    call: str
    plugin_id: str
    node_id: str
    args: bytes
    secrets: dict[str, str] = field(default_factory=dict)
    until: int = 0
    code: str = ""
    message: str = ""
    answer: bytes = b""

    def __repr__(self) -> str:
        return f"Question({self.id}, {self.call}, {self.plugin_id})"
