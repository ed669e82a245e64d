"""The registry's work for this node, the node's reports, and the interfaces for both.

The shapes are those of `GET /v1/node/:id/work`, `PUT /v1/node/:id/attachments` and `PUT /v1/operation/:id/outcome`. All
are plain values. No repr shows fields with secrets.
"""

from __future__ import annotations

from typing import Any, Protocol

import msgspec

from volstore.common.fence_devices import OFF_SECONDS, STATUS_SECONDS
from volstore.common.volume_users import HOLD_SUFFIX

ATTACHING, ATTACHED, LEAVING, DETACHING = "attaching", "attached", "leaving", "detaching"
FILE_SYSTEM, BLOCK_DEVICE = "file-system", "block-device"
READ, WRITE = "read", "write"

_CAPITALS = {"id": "ID", "ids": "IDs", "fs": "FS", "ns": "Ns"}


def is_hold(allocation_id: str) -> bool:
    return allocation_id.endswith(HOLD_SUFFIX)


def _go_name(name: str) -> str:
    return "".join(_CAPITALS.get(word, word.capitalize()) for word in name.split("_"))


class _Shape(msgspec.Struct, frozen=True, kw_only=True, rename=_go_name):
    """An object whose members have Go's names."""


class Claim(_Shape, frozen=True, kw_only=True):
    """One allocation's use of a volume on this node.

    `released`: the registry has ended it, so the target must be removed, and the registry waits for the report. Never
    end a claim that isn't listed. `path`: the user's mount point, or empty. `reported`: this node reported a target for
    it, and hasn't reported its end yet. `force`: unmount it even without the plugin.
    """

    allocation_id: str
    namespace: str
    volume_id: str
    mode: str = WRITE
    path: str = ""
    released: bool = False
    reported: bool = False
    force: bool = False
    job_id: str = ""


class Root(_Shape, frozen=True, kw_only=True):
    """What users get of a disk's file system: a `subdirectory`, or its top. `owner` and `group` are numbers or names,
    and `mode` is octal. Empty ones stay as they are."""

    subdirectory: str = ""
    owner: str = ""
    group: str = ""
    mode: str = ""


class Attachment(_Shape, frozen=True, kw_only=True):
    """A physical volume that this node has, gets or loses. Only `attached` ones are staged and published.

    `staged`: as this node last reported it. `error`: why a controller's call for it failed, in words. `epoch` is the
    index at which the attachment was made. `code`: gRPC's name of that error, until the call is repeated. `awaits`: the
    controller's call that it waits for, in words. `namespace` and `volume_id`: the volume as which it came here.
    `expand_to`: the disk has grown to so many bytes, and its file system must follow; 0 if nothing is pending.
    `one_writer`: a queue of standbys allows one writing node, although the access mode allows many.
    """

    plugin_id: str
    external_id: str
    state: str
    epoch: int = 0
    staged: bool = False
    access_mode: str = "single-node-writer"
    attachment_mode: str = FILE_SYSTEM
    fs_type: str = ""
    mount_flags: list[str] = []  # msgspec copies it
    volume_context: dict[str, str] = {}
    publish_context: dict[str, str] = {}
    secrets: dict[str, str] = {}
    claims: list[Claim] = []
    error: str = ""
    code: str = ""
    awaits: str = ""
    namespace: str = ""
    volume_id: str = ""
    expand_to: int = 0
    root: Root | None = None
    one_writer: bool = False

    @property
    def subdirectory(self) -> str:
        """What users get of the volume, if not all of it."""
        return self.root.subdirectory if self.root is not None and self.attachment_mode == FILE_SYSTEM else ""

    def __repr__(self) -> str:
        return f"Attachment({self.plugin_id}, {self.external_id}, {self.state}, {self.claims})"


class Operation(_Shape, frozen=True, kw_only=True):
    """A controller call that the registry assigned to this node. `args` are the fields of the CSI request of `kind`.

    It may be started only within `lease_ns` of sending the poll that brought it. `kind` is `attach`, `detach`, or the
    name of a CSI method. `long`: the call has no deadline but its lease, which the node renews.
    """

    id: str
    attempt: int
    kind: str
    plugin_id: str
    lease_ns: int
    args: dict[str, Any] = {}
    secrets: dict[str, str] = {}
    long: bool = False

    def __repr__(self) -> str:
        return f"Operation({self.id}, attempt {self.attempt}, {self.kind}, {self.plugin_id})"


class Revoked(_Shape, frozen=True, kw_only=True):
    """A volume that a fence took from this node: everything of it must be removed."""

    plugin_id: str
    external_id: str


class HostVolume(_Shape, frozen=True, kw_only=True):
    """A host volume of this node. `todo`: make or change it; `leaving`: remove it. `registered`: somebody else made its
    directory."""

    id: str
    name: str
    namespace: str = "default"
    plugin_id: str
    node_pool: str = "default"
    host_path: str = ""
    parameters: dict[str, str] = {}
    capacity_min_bytes: int = 0
    capacity_max_bytes: int = 0
    registered: bool = False
    todo: bool = False
    leaving: bool = False

    def __repr__(self) -> str:
        """Parameters may hold credentials."""
        return f"HostVolume({self.namespace}/{self.name}, {self.id})"


class Sickness(_Shape, frozen=True, kw_only=True):
    """Another node on which a service's volume doesn't work. This node looks at the storage, through its plugins and
    by that node's `ways`. `reaches`: what it has reported for this `index`."""

    index: int
    plugin_ids: list[str] = []
    ways: list[str] = []
    reaches: bool | None = None


class Service(_Shape, frozen=True, kw_only=True):
    """`relief`: the name of another node that could take over. `pause_ns`: how long the service must still wait after
    its `failures`. `is_sick`, `is_blocked`: this node has reported so. `was_here`: it is the last holder."""

    relief: str = ""
    failures: int = 0
    pause_ns: int = 0
    was_here: bool = False
    is_sick: bool = False
    is_blocked: bool = False
    sickness: Sickness | None = None


class Standby(_Shape, frozen=True, kw_only=True):
    """This node's place in a volume's queue. `state`: "waiting", "called" or "holding". `holder`: the name of another
    node that has the volume. `obstacle`: why this node can't take it, in words. `service`: None from servers that
    know no reports about services."""

    namespace: str
    volume_id: str
    run_id: str
    state: str
    holder: str = ""
    obstacle: str = ""
    service: Service | None = None


class Switch(_Shape, frozen=True, kw_only=True):
    """One fence device. `never_suspended`: its "off" always means that the machine has no power."""

    program: str
    options: dict[str, str] = {}
    never_suspended: bool = False
    off_seconds: float = OFF_SECONDS
    status_seconds: float = STATUS_SECONDS

    def __repr__(self) -> str:
        return f"Switch({self.program})"


class Ticket(_Shape, frozen=True, kw_only=True):
    """This node's request for the turn to change a shared volume group. `obstacle`: why it isn't granted, in words."""

    id: str
    granted: bool = False
    obstacle: str = ""


class FenceDevice(_Shape, frozen=True, kw_only=True):
    """How another node's host is powered off. `revision` changes with the programs and their options. Servers of 0.2.0
    send no `groups`. `watched`: it is to be checked often."""

    node_id: str
    program: str
    options: dict[str, str] = {}
    revision: int = 0
    groups: list[list[Switch]] = []
    watched: bool = False

    def __repr__(self) -> str:
        return f"FenceDevice({self.node_id}, {self.program})"

    @property
    def in_groups(self) -> list[list[Switch]]:
        return self.groups or [[Switch(program=self.program, options=self.options)]]


class FenceAttempt(_Shape, frozen=True, kw_only=True):
    """Power a host off, within `lease_ns`, which counts as an operation's. `was_cut`: an earlier attempt has."""

    id: str
    attempt: int
    device: FenceDevice
    lease_ns: int
    was_cut: bool = False


class Fencing(_Shape, frozen=True, kw_only=True):
    """`has_device`: this node itself can be fenced. `checks`: the devices to check regularly. `power_on`: the attempts
    whose proof was accepted, and whose hosts are to be switched on again."""

    has_device: bool = False
    attempts: list[FenceAttempt] = []
    checks: list[FenceDevice] = []
    power_on: list[FenceAttempt] = []
    switched_off: bool = False
    """This node is fenced because its device has switched it off, and not by an operator's word."""


class Work(_Shape, frozen=True, kw_only=True):
    """The registry's whole work for this node. `index` grows with every change. `held_ns`: how long the registry held
    the poll, so that leases can be counted from the answer. `restored_index`: the index of the registry's last restore;
    it may not know earlier work of this node."""

    index: int
    held_ns: int = 0
    attachments: list[Attachment] = []
    operations: list[Operation] = []
    revoked: list[Revoked] = []
    host_volumes: list[HostVolume] = []
    restored_index: int = 0
    fencing: Fencing | None = None
    standbys: list[Standby] = []
    tickets: list[Ticket] = []


class TargetReport(_Shape, frozen=True, kw_only=True):
    """One allocation's target: `state` is "publishing", "published" or "unpublishing". `error` is in words."""

    allocation_id: str
    state: str
    read_only: bool = False
    path: str = ""
    error: str = ""


class AttachmentReport(_Shape, frozen=True, kw_only=True):
    """`staged` is true until unstaging is certain. `error`: the reason why staging or unstaging waits."""

    plugin_id: str
    external_id: str
    staged: bool
    targets: list[TargetReport]
    error: str = ""


class Unexpected(_Shape, frozen=True, kw_only=True):
    """A mount of ours that the registry doesn't list. `path` is on the host; unknown IDs are empty."""

    path: str
    plugin_id: str = ""
    external_id: str = ""
    allocation_id: str = ""


class HostReport(_Shape, frozen=True, kw_only=True):
    """Everything on this host, collected after the node had read the work of `work_index`. Claims released at
    `work_index` or before that aren't listed are gone. Later releases may be unknown to this node, so nothing follows
    for them.
    """

    boot_id: str
    work_index: int
    attachments: list[AttachmentReport]
    unexpected: list[Unexpected]


class Outcome(_Shape, frozen=True, kw_only=True, omit_defaults=True):
    """The result of an operation's attempt: gRPC's `code` or NOT_SENT, the driver's message, and the answer's fields.
    `unanswered`: the driver gave no result, and may still execute the call.
    """

    attempt: int
    code: str
    message: str = ""
    result: dict[str, Any] = {}
    unanswered: bool = False

    def __repr__(self) -> str:
        return f"Outcome(attempt {self.attempt}, {self.code}, {self.message})"


class Expansion(_Shape, frozen=True, kw_only=True):
    """The result of growing a disk's file system to `capacity_bytes`, for `PUT /v1/node/:id/expansion`."""

    plugin_id: str
    external_id: str
    capacity_bytes: int
    error: str = ""


class Usage(_Shape, frozen=True, kw_only=True):
    """What isn't known is 0."""

    used_bytes: int = 0
    available_bytes: int = 0
    total_bytes: int = 0
    used_inodes: int = 0
    available_inodes: int = 0
    total_inodes: int = 0


class Measure(_Shape, frozen=True, kw_only=True):
    """How a mounted volume fares, for `PUT /v1/node/:id/usage`. `condition`: why its plugin finds it abnormal; "" if it
    doesn't, None if it hasn't answered."""

    plugin_id: str
    external_id: str
    usage: Usage | None = None
    condition: str | None = None


class RegistryUnavailable(Exception):
    """No usable answer came. The request may still have arrived."""


class WorkSource(Protocol):
    """The source of work."""

    async def poll(self, index: int) -> Work:
        """Wait until the work's index exceeds `index`, or for a while. Returns the work, never an older one than
        before. Raises RegistryUnavailable.
        """


class Reports(Protocol):
    """The receiver of reports. Each method raises RegistryUnavailable."""

    async def attachments(self, report: HostReport) -> None: ...

    async def outcome(self, operation_id: str, outcome: Outcome) -> bool:
        """False: the attempt was superseded, and the outcome is dropped."""
