"""The operators' endpoints of a node, as in Nomad: drain, eligibility, purge, and its allocations."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct

from volstore.core.acl.callers import Rights, sees_allocation
from volstore.core.commands import Command, DeleteNode
from volstore.core.errors import ApiError
from volstore.core.log_format import Outcome
from volstore.core.model import Allocation
from volstore.core.nodes.commands import EndDrain, SetEligibility, UpdateDrain, UpdateDrainV2
from volstore.core.nodes.rows import Drain
from volstore.core.state import State
from volstore.http.endpoints.allocation_view import allocation_view
from volstore.http.endpoints.filter_shapes import ALLOCATION
from volstore.http.endpoints.kinds import IDENTIFIER
from volstore.http.endpoints.node_report import TEXTS
from volstore.http.endpoints.node_views import NodeUpdatedView
from volstore.http.endpoints.paging import Asked, answer, by_index_and, wanted
from volstore.http.endpoints.views import encode
from volstore.http.json.names import REQUESTS
from volstore.http.json.parameters import BLOCKING, LISTING
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import Boolean, Integer, Nullable, Object, Text, printable
from volstore.http.registry import Contact
from volstore.http.server.call import Call, path_disagrees
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import Question, Read, Write
from volstore.http.server.rights import Need
from volstore.http.server.watch_topics import AllocationsTopic, Topic

_MISSING = "missing node ID"
_AS_MADE = by_index_and(lambda allocation: str(allocation.id))
ELIGIBILITIES = {"eligible": True, "ineligible": False}


class NodeAllocations(Struct, frozen=True):
    """Lists a node's allocations in namespaces where the caller may read jobs; all of them for the node itself.
    Empty for an unknown node, as in Nomad."""

    node_id: str
    want: Asked
    caller: HttpCaller

    def topic(self, state: State) -> tuple[Topic, str]:
        return AllocationsTopic("", None), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.allocations_moved_since("", None, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        rights = self.caller.rights(state)

        def is_listed(allocation: Allocation) -> bool:
            return allocation.node_id == self.node_id and sees_allocation(state, rights, allocation)

        return await answer(
            state.allocations_in_any_order(), self.want, _AS_MADE, allocation_view, ALLOCATION, only=is_listed
        )


@dataclass(frozen=True, slots=True)
class DrainRequest:
    """`DrainSpec` null ends a drain."""

    node_id: str = ""
    spec: Drain | None = None
    eligible: bool = False
    meta: dict[str, str] = field(default_factory=dict)
    asks: bool = True


_SPEC: Object[Drain] = Object(
    Drain, {"Deadline": ("deadline", Integer()), "IgnoreSystemJobs": ("ignore_system_jobs", Boolean())}
)


class _DrainKind(Object[DrainRequest]):
    """A body without DrainSpec is refused: treating it as null would end a drain that the caller wanted to begin."""

    __slots__ = ()

    def read(self, value: object) -> DrainRequest:
        request = Object.read(self, value)
        asks = isinstance(value, dict) and any(name.lower() == "drainspec" for name in value)
        return DrainRequest(request.node_id, request.spec, request.eligible, request.meta, asks)


DRAIN_REQUEST = _DrainKind(
    DrainRequest,
    {
        "NodeID": ("node_id", IDENTIFIER),
        "DrainSpec": ("spec", Nullable(_SPEC)),
        "MarkEligible": ("eligible", Boolean()),
        "Meta": ("meta", TEXTS),
    },
    passed=REQUESTS,
)


class EligibilityRequest(Struct, frozen=True):
    node_id: str = ""
    eligibility: str = ""


ELIGIBILITY_REQUEST: Object[EligibilityRequest] = Object(
    EligibilityRequest,
    {"NodeID": ("node_id", IDENTIFIER), "Eligibility": ("eligibility", Text(one_of=tuple(ELIGIBILITIES)))},
    passed=REQUESTS,
)


def _allocations(call: Call) -> Question:
    return NodeAllocations(call.path_id(_MISSING), wanted(call.query, ALLOCATION), call.caller)


def _id(call: Call, given: str) -> str:
    id = call.path_id(_MISSING)
    if given not in ("", id):
        raise path_disagrees("node", id, given)
    return id


_AT_ONCE = -1_000_000_000


def _drain(call: Call) -> Command:
    if call.query.text("enable"):  # the form of clients before Nomad 0.8, and of python-nomad today
        on = call.query.flag("enable")
        return UpdateDrainV2(call.path_id(_MISSING), Drain(deadline=_AT_ONCE) if on else None, eligible=not on)
    request = read_json(call.body, DRAIN_REQUEST)
    if not request.asks:
        raise ApiError(
            400, 'validation: missing DrainSpec: {"DrainSpec": {"Deadline": 0}} drains a node, null ends its drain'
        )
    return UpdateDrainV2(_id(call, request.node_id), request.spec, request.eligible, request.meta)


def _undrain(call: Call) -> Command:
    return UpdateDrainV2(call.path_id(_MISSING), eligible=True)


def _end_if_done(state: State, command: Command) -> Command | None:
    """Without claims the drain ends at once. That is a separate change, as clients wait for one."""
    if isinstance(command, UpdateDrain) and command.drain is not None and not state.volumes_claimed_on(command.id):
        return EndDrain(command.id)
    return None


def _eligibility(call: Call) -> Command:
    request = read_json(call.body, ELIGIBILITY_REQUEST)
    if request.eligibility not in ELIGIBILITIES:
        raise ApiError(
            400,
            f'validation: invalid scheduling eligibility "{printable(request.eligibility, 64)}", one of: '
            f"{', '.join(ELIGIBILITIES)}",
        )
    return SetEligibility(_id(call, request.node_id), ELIGIBILITIES[request.eligibility])


def _purge(call: Call) -> Command:
    return DeleteNode(call.path_id(_MISSING))


def _updated(call: Call, command: Command, outcome: Outcome) -> Json:
    """There are no evaluations: nothing is scheduled here."""
    node = call.service.registry.state.node(call.path_id(_MISSING))
    index = outcome.index if node is None else min(node.modify_index, outcome.index)
    return Json(encode(NodeUpdatedView(eval_create_index=0, eval_ids=[], index=outcome.index, node_modify_index=index)))


def _writes_nodes(call: Call, state: State, rights: Rights) -> bool:
    return rights.acl.allows_area("node", "write")


ALLOCATIONS = Read(
    name="listNodeAllocations",
    need=Need(area=("node", "read"), own_node=True),
    summary="List the allocations of a node, whole",
    answer=list[dict[str, Any]],
    parameters=(*LISTING, *BLOCKING),
    ask=_allocations,
)
DRAIN = Write(
    name="drainNode",
    before_body=_writes_nodes,
    summary="Release all volumes of a node, and refuse new ones; or end that",
    answer=NodeUpdatedView,
    parameters=("enable",),
    statuses=(404,),
    body=DRAIN_REQUEST,
    command=_drain,
    then=_end_if_done,
    render=_updated,
)
UNDRAIN = Write(
    name="undrainNode",
    summary="Let a node take volumes again",
    answer=NodeUpdatedView,
    statuses=(404,),
    command=_undrain,
    render=_updated,
)
ELIGIBILITY = Write(
    name="setNodeEligibility",
    before_body=_writes_nodes,
    summary="Set whether schedulers may place new allocations on a node",
    answer=NodeUpdatedView,
    statuses=(404,),
    body=ELIGIBILITY_REQUEST,
    command=_eligibility,
    render=_updated,
)
PURGE = Write(
    name="purgeNode", summary="Remove a node", answer=NodeUpdatedView, statuses=(404,), command=_purge, render=_updated
)
