"""Declares the answers that a node agent gets, and the reports that it sends, as structs with Go's spelling of keys.

`volstore/node/work.py` has the same types on the node agent's side. A report is decoded directly into its struct, so
that a report of a thousand volumes takes only a few milliseconds.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Annotated, Any, Generic, TypeVar

import msgspec
from msgspec import Struct

from volstore.api.common.views import go_name
from volstore.api.failover.work import FencingView
from volstore.http import toolkit as http

T = TypeVar("T")


class _View(Struct, frozen=True, kw_only=True, rename=go_name):
    """Structs with Go's spelling of every key. Views have sorted keys, like all answers."""


class HostClaimView(_View, frozen=True, kw_only=True):
    """`Released`: the node must give it up. It stays listed until the node reports that."""

    allocation_id: str
    force: bool
    job_id: str
    mode: str
    namespace: str
    path: str
    released: bool
    reported: bool
    volume_id: str


class RootView(_View, frozen=True, kw_only=True):
    """What users get of a disk's file system: a subdirectory, or its top. Empty values stay as they are."""

    group: str
    mode: str
    owner: str
    subdirectory: str


class HostAttachmentView(_View, frozen=True, kw_only=True):
    """A physical volume that the node has, gets or loses. It includes secrets while it is claimed. `Awaits`: the
    controller call that it waits for, in words. `Code`: gRPC's name of the error, until a failed call is
    repeated. `Namespace` and `VolumeID`: the volume as which it came to the node. `ExpandTo`: the bytes to which the
    node must grow its file system, or 0. `OneWriter`: a queue of standbys allows one writing node, although the access
    mode allows many."""

    access_mode: str
    attachment_mode: str
    awaits: str
    code: str
    namespace: str
    volume_id: str
    claims: list[HostClaimView]
    epoch: int
    error: str
    expand_to: int
    external_id: str
    fs_type: str
    mount_flags: list[str]
    one_writer: bool
    plugin_id: str
    publish_context: dict[str, str]
    root: RootView | None
    secrets: dict[str, str]
    staged: bool
    state: str
    volume_context: dict[str, str]


class AssignedView(_View, frozen=True, kw_only=True):
    """A controller call assigned to this node. `Args` are the fields of the CSI request. `Long`: it has no
    deadline but its lease, which the node renews."""

    args: dict[str, Any]
    attempt: int
    id: str
    kind: str
    lease_ns: int
    long: bool
    plugin_id: str
    secrets: dict[str, str]


class RevokedView(_View, frozen=True, kw_only=True):
    external_id: str
    plugin_id: str


class HostVolumeWorkView(_View, frozen=True, kw_only=True):
    """A host volume of the node. `Todo`: the node agent must make or change it; `Leaving`: it must remove it."""

    capacity_max_bytes: int
    capacity_min_bytes: int
    host_path: str
    id: str
    leaving: bool
    name: str
    namespace: str
    node_pool: str
    parameters: dict[str, str]
    plugin_id: str
    registered: bool
    todo: bool


class SicknessWorkView(_View, frozen=True, kw_only=True):
    """Another node on which the volume doesn't work. This node shall look at the storage, through the plugins
    `PluginIDs` and by that node's `Ways`, and report the result for `Index`. `Reaches`: its last report."""

    index: int
    plugin_ids: list[str]
    reaches: bool | None
    ways: list[str]


class StandingWorkView(_View, frozen=True, kw_only=True):
    """What this node has last sent to `PUT /v1/node/{id}/standing`."""

    addresses: tuple[str, ...]
    is_failing: bool
    obstacle: str
    unready: str


class ServiceWorkView(_View, frozen=True, kw_only=True):
    """`Relief`: the name of another node that could take over. `PauseNs`: how long the service must still wait after
    its `Failures`. `IsSick`, `IsBlocked`: this node has reported so. `WasHere`: it is the last holder.
    `Standing` is null while a server is of 0.3.0."""

    failures: int
    is_blocked: bool
    is_sick: bool
    pause_ns: int
    relief: str
    sickness: SicknessWorkView | None
    standing: StandingWorkView | None
    was_here: bool


class StandbyWorkView(_View, frozen=True, kw_only=True):
    """The node's place in a volume's queue, as in `GET /v1/standbys`. `Holder` is a node's name. `Service` is null
    while a server is older than 0.3.0."""

    holder: str
    namespace: str
    obstacle: str
    run_id: str
    service: ServiceWorkView | None
    state: str
    volume_id: str


class TicketView(_View, frozen=True, kw_only=True):
    """The node's request for the turn to change a shared volume group. `Obstacle`: why it isn't granted yet."""

    granted: bool
    id: str
    obstacle: str


class WorkView(_View, frozen=True, kw_only=True):
    """The whole work of a node agent. `HeldNs`: how long the query waited for this answer. `RestoredIndex`: the index
    of the last restore (0: never). The registry may not know earlier volumes.
    """

    attachments: list[HostAttachmentView]
    fencing: FencingView | None
    held_ns: int
    host_volumes: list[HostVolumeWorkView]
    index: int
    operations: list[AssignedView]
    restored_index: int
    revoked: list[RevokedView]
    standbys: list[StandbyWorkView]
    tickets: list[TicketView]


class StrictBody(_View, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of bodies from node agents and operators. Unknown fields are refused by name."""


class TargetBody(StrictBody, frozen=True, kw_only=True):
    allocation_id: str
    state: str
    read_only: bool = False
    path: str = ""
    error: str = ""


class AttachmentBody(StrictBody, frozen=True, kw_only=True):
    plugin_id: str
    external_id: str
    staged: bool
    targets: list[TargetBody] = []
    error: str = ""


Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
"""A count must fit into 64 bits, because a command can't hold a larger number."""


class UnexpectedBody(StrictBody, frozen=True, kw_only=True):
    path: str
    plugin_id: str = ""
    external_id: str = ""
    allocation_id: str = ""


class HostReportBody(StrictBody, frozen=True, kw_only=True):
    boot_id: str
    work_index: Count
    attachments: list[AttachmentBody] = []
    unexpected: list[UnexpectedBody] = []


class ReportedView(_View, frozen=True, kw_only=True):
    """`Index`: of the state with which the report was compared."""

    index: int


class OutcomeBody(StrictBody, frozen=True, kw_only=True):
    attempt: Count
    code: str
    message: str = ""
    result: dict[str, Any] = {}
    unanswered: bool = False


class LeaseBody(StrictBody, frozen=True, kw_only=True):
    attempt: Count


class LeaseView(_View, frozen=True, kw_only=True):
    """`LeaseNs` counts from when the request was sent."""

    index: int
    lease_ns: int


class ExpansionBody(StrictBody, frozen=True, kw_only=True):
    plugin_id: str
    external_id: str
    capacity_bytes: Count
    error: str = ""


class HostVolumeBody(StrictBody, frozen=True, kw_only=True):
    """A node agent's result for a host volume: made at `Path`, removed, or failed."""

    id: str = msgspec.field(name="ID")
    path: str = ""
    capacity_bytes: Count = 0
    removed: bool = False
    error: str = ""


class FenceBody(StrictBody, frozen=True, kw_only=True):
    reason: str = ""
    force: bool = False


class TargetStatusView(_View, frozen=True, kw_only=True):
    """One allocation's use of a volume on a node, as operators see it."""

    allocation_id: str
    error: str
    mode: str
    namespace: str
    path: str
    released: bool
    state: str
    volume_id: str


class AttachmentStatusView(_View, frozen=True, kw_only=True):
    claims: list[TargetStatusView]
    error: str
    external_id: str
    namespace: str
    plugin_id: str
    staged: bool
    state: str
    volume_id: str


class CallStatusView(_View, frozen=True, kw_only=True):
    """A pending controller call. `Executor`: the node of the present or last attempt."""

    attempt: int
    code: str
    error: str
    executor: str
    external_id: str
    id: str
    kind: str
    node_id: str
    plugin_id: str
    state: str


class HostStatusView(_View, frozen=True, kw_only=True):
    """The volumes of a node with a node agent, without secrets."""

    attachments: list[AttachmentStatusView]
    draining: bool
    fenced: bool
    node_id: str
    operations: list[CallStatusView]
    reason: str
    revoked: list[RevokedView]
    unexpected: list[UnexpectedBody]


class Body(Generic[T]):
    """Reads a request's body by decoding it directly into a struct. It can stand wherever a `Schema` is expected."""

    def __init__(self, struct: type[T]) -> None:
        self._struct = struct
        self._decoder = msgspec.json.Decoder(struct)

    def read(self, value: object) -> T:
        """Convert a body that was decoded already. Raises SchemaError."""
        try:
            return msgspec.convert(value, self._struct)
        except msgspec.ValidationError as error:
            raise http.SchemaError(str(error)) from None

    def of(self, body: bytes) -> T:
        """Read a body that is small enough to be read without a pause for other tasks. Raises InvalidBody."""
        return http.at_once(self.in_steps(body, http.PIECE_WEIGHT))

    def in_steps(self, body: bytes, weight: int) -> Generator[None, None, T]:
        """Check in small steps that the body is neither too deep nor heavier than `weight`, and then decode it. Raises
        InvalidBody."""
        try:
            body = http.as_utf8(body)
            yield from http.outline(body, http.Outline(), weight)
            return self._decoder.decode(body)
        except (http.SchemaError, msgspec.DecodeError, UnicodeDecodeError) as error:
            raise http.InvalidBody(str(error)) from None

    def schema(self) -> dict[str, Any]:
        schemas, components = msgspec.json.schema_components([self._struct], ref_template="{name}")
        return dict(_inlined(schemas[0], components))


def _inlined(schema: Any, components: dict[str, Any]) -> Any:
    if isinstance(schema, dict):
        if "$ref" in schema:
            return _inlined(components[schema["$ref"]], components)
        return {key: _inlined(value, components) for key, value in schema.items()}
    if isinstance(schema, list):
        return [_inlined(value, components) for value in schema]
    return schema
