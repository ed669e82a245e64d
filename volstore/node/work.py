"""Declares the messages between the servers and the node agent: the node's work, and its reports.

The *work* is everything that the servers want of this node, and always comes whole. The classes mirror the JSON of `GET
/v1/node/:id/work`, `PUT /v1/node/:id/attachments` and `PUT /v1/operation/:id/outcome`. They are plain values, and their
reprs leave out the fields that may hold secrets.
"""

from __future__ import annotations

import time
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


def lease_clock() -> float:
    """Return the seconds on the clock by which leases are counted.

    Unlike `time.monotonic`, it goes on while the machine is suspended. The servers' time goes on too, so a node that
    wakes up must find that its lease is over, and that another node may have the operation by now.
    """
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _go_name(name: str) -> str:
    return "".join(_CAPITALS.get(word, word.capitalize()) for word in name.split("_"))


class _Shape(msgspec.Struct, frozen=True, kw_only=True, rename=_go_name):
    """The base of all messages. In JSON, their fields have names in Go's style, such as `VolumeID`."""


class Claim(_Shape, frozen=True, kw_only=True):
    """One allocation's right to use a volume on this node.

    - `path` is the user's mount point, or empty.
    - `released` says that the claim has been ended. Its target must be removed, and the servers wait for the report of
      that. A claim that is merely missing from the work is never a reason to unmount.
    - `reported` says that this node has reported a target for the claim, and hasn't yet reported its removal.
    - `force` asks to unmount the target even without the plugin.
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
    """The directory of a disk's file system that users get, which is `subdirectory` or the top. `owner` and `group` are
    numbers or names, and `mode` is octal. An empty field leaves that property as it is."""

    subdirectory: str = ""
    owner: str = ""
    group: str = ""
    mode: str = ""


class Attachment(_Shape, frozen=True, kw_only=True):
    """A disk that this node has, is getting, or is losing. It is staged and published only in the state `attached`.

    - `epoch` is the log index at which the attachment was made.
    - `staged` is what this node last reported.
    - `error` says why a controller's CSI call for the disk failed. `code` is gRPC's name for that error, until the call
      is repeated. `awaits` describes the controller's call that the disk is waiting for.
    - `namespace` and `volume_id` name the volume under which the disk came to this node.
    - `expand_to` is the size in bytes to which the file system must still grow, or 0.
    - `one_writer` says that a queue of standbys allows only one writing node, although the access mode allows many.
    """

    plugin_id: str
    external_id: str
    state: str
    epoch: int = 0
    staged: bool = False
    access_mode: str = "single-node-writer"
    attachment_mode: str = FILE_SYSTEM
    fs_type: str = ""
    mount_flags: list[str] = []  # msgspec gives each instance its own copy of this default.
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
        """The part of the volume that users get, or "" if they get all of it."""
        return self.root.subdirectory if self.root is not None and self.attachment_mode == FILE_SYSTEM else ""

    def __repr__(self) -> str:
        return f"Attachment({self.plugin_id}, {self.external_id}, {self.state}, {self.claims})"


class Operation(_Shape, frozen=True, kw_only=True):
    """A CSI call to a plugin's controller that the servers have assigned to this node.

    `kind` is `attach`, `detach`, or the name of a CSI method, and `args` are the fields of the request. The call may
    begin only within `lease_ns` of the servers' answer. `long` says that the call has no time limit except its lease,
    which the node renews.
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
    """A disk that a fence has taken from this node. Everything of it must be removed from the host."""

    plugin_id: str
    external_id: str


class HostVolume(_Shape, frozen=True, kw_only=True):
    """A host volume of this node. `todo` asks the node to create or change it, and `leaving` asks the node to remove
    it. `registered` says that somebody else made its directory."""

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
        """Leave out the parameters, which may hold credentials."""
        return f"HostVolume({self.namespace}/{self.name}, {self.id})"


class Sickness(_Shape, frozen=True, kw_only=True):
    """Says that a service's volume doesn't work on another node, so this node should check the storage.

    It checks through the plugins in `plugin_ids`, and through `ways`, which say how the sick node reaches the storage.
    `reaches` is what this node has reported so far for the sickness that began at `index`.
    """

    index: int
    plugin_ids: list[str] = []
    ways: list[str] = []
    reaches: bool | None = None


class Standing(_Shape, frozen=True, kw_only=True):
    """What a `volstore run` says about itself (volstore/core/standbys/rows.py)."""

    unready: str = ""
    obstacle: str = ""
    addresses: tuple[str, ...] = ()
    is_failing: bool = False


class Service(_Shape, frozen=True, kw_only=True):
    """What the servers know about the service of a queue.

    - `relief` is the name of another node that could take the service over.
    - `pause_ns` is how long the service must still wait after its `failures`.
    - `was_here` says that this node was the last holder.
    - `is_sick`, `is_blocked` and `standing` say what this node has reported. Older servers take no `standing`.
    """

    relief: str = ""
    failures: int = 0
    pause_ns: int = 0
    was_here: bool = False
    is_sick: bool = False
    is_blocked: bool = False
    sickness: Sickness | None = None
    standing: Standing | None = None


class Standby(_Shape, frozen=True, kw_only=True):
    """This node's row in a volume's queue.

    - `state` is "waiting", "called" or "holding".
    - `holder` is the name of another node that has the volume.
    - `obstacle` says why this node can't take the volume.
    - `service` is None if the servers are too old to take reports about services.
    """

    namespace: str
    volume_id: str
    run_id: str
    state: str
    holder: str = ""
    obstacle: str = ""
    service: Service | None = None


class Switch(_Shape, frozen=True, kw_only=True):
    """One fence device. `never_suspended` says that its "off" always means that the machine has no power."""

    program: str
    options: dict[str, str] = {}
    never_suspended: bool = False
    off_seconds: float = OFF_SECONDS
    status_seconds: float = STATUS_SECONDS

    def __repr__(self) -> str:
        return f"Switch({self.program})"


class Ticket(_Shape, frozen=True, kw_only=True):
    """This node's request for the turn to change a shared volume group. `obstacle` says why it isn't granted yet."""

    id: str
    granted: bool = False
    obstacle: str = ""


class FenceDevice(_Shape, frozen=True, kw_only=True):
    """Says how to switch off another node's host.

    `revision` changes whenever the programs or their options change. Servers of version 0.2.0 send only one program,
    and no `groups`. `watched` asks for frequent checks.
    """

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
    """Asks this node to switch a host off within `lease_ns` of the servers' answer. `was_cut` says that an earlier
    attempt has already cut the power."""

    id: str
    attempt: int
    device: FenceDevice
    lease_ns: int
    was_cut: bool = False


class Fencing(_Shape, frozen=True, kw_only=True):
    """The part of the work that concerns fences.

    - `has_device` says that this node's own host has a fence device.
    - `checks` lists the devices that this node checks regularly.
    - `power_on` lists the attempts whose proof was accepted, and whose hosts must be switched on again.
    """

    has_device: bool = False
    attempts: list[FenceAttempt] = []
    checks: list[FenceDevice] = []
    power_on: list[FenceAttempt] = []
    switched_off: bool = False
    """Whether this node is fenced because its device switched it off, rather than because an operator said so."""


class Work(_Shape, frozen=True, kw_only=True):
    """Everything that the servers want of this node.

    - `index` grows with every change.
    - `held_ns` is how long the server held the poll, so that the node can count leases from the answer.
    - `restored_index` is the index of the last restore of a backup. The servers may not know what they asked of this
      node before it.
    """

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
    """The state of one allocation's target, which is "waiting", "publishing", "published" or "unpublishing". `error` is
    a message for people."""

    allocation_id: str
    state: str
    read_only: bool = False
    path: str = ""
    error: str = ""


class AttachmentReport(_Shape, frozen=True, kw_only=True):
    """What this host has of one disk. `staged` is true until it is certain that the disk is unstaged. `error` says why
    staging or unstaging waits."""

    plugin_id: str
    external_id: str
    staged: bool
    targets: list[TargetReport]
    error: str = ""


class Unexpected(_Shape, frozen=True, kw_only=True):
    """A mount below the base directory that the servers don't list. `path` is its path on the host, and unknown IDs are
    empty."""

    path: str
    plugin_id: str = ""
    external_id: str = ""
    allocation_id: str = ""


class HostReport(_Shape, frozen=True, kw_only=True):
    """Everything that is on this host, collected after the node had read the work of `work_index`.

    If a claim was released at or before `work_index` and the report doesn't list it, its mount is gone. The node may
    not know of later releases yet, so the report proves nothing about those.
    """

    boot_id: str
    work_index: int
    attachments: list[AttachmentReport]
    unexpected: list[Unexpected]


class Outcome(_Shape, frozen=True, kw_only=True, omit_defaults=True):
    """The result of one attempt of an operation.

    `code` is gRPC's code or NOT_SENT, `message` is the plugin's message, and `result` has the fields of its answer.
    `unanswered` says that the plugin gave no result, and may still execute the CSI call.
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
    """How full a volume is. A figure that isn't known is 0."""

    used_bytes: int = 0
    available_bytes: int = 0
    total_bytes: int = 0
    used_inodes: int = 0
    available_inodes: int = 0
    total_inodes: int = 0


class Measure(_Shape, frozen=True, kw_only=True):
    """The usage and health of a mounted volume, for `PUT /v1/node/:id/usage`. `condition` says why the plugin finds the
    volume abnormal. It is "" for a normal volume, and None if the plugin hasn't answered."""

    plugin_id: str
    external_id: str
    usage: Usage | None = None
    condition: str | None = None


class RegistryUnavailable(Exception):
    """No server gave a usable answer. The request may still have arrived and taken effect."""


class PollAgain(RegistryUnavailable):
    """A poll was ended because its connection may be dead. A server answers, so the next poll needs no pause."""


class WorkSource(Protocol):
    async def poll(self, index: int) -> Work:
        """Wait until the work's index exceeds `index`, or until some time has passed, and return the work. It is never
        older than the work that was returned before. Raises RegistryUnavailable."""


class Reports(Protocol):
    """Takes the reconciler's reports. Each method raises RegistryUnavailable."""

    async def attachments(self, report: HostReport) -> None: ...

    async def outcome(self, operation_id: str, outcome: Outcome) -> bool:
        """Report an attempt's outcome. Return False if a later attempt has replaced it, so that the outcome was
        dropped."""
