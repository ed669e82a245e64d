"""The pending calls to plugins' controllers, of all nodes."""

from __future__ import annotations

import heapq
from dataclasses import dataclass
from functools import partial
from operator import attrgetter

from volstore.core.attach.rows import ControllerCall
from volstore.core.state import State
from volstore.http.endpoints.node_agent_reads import call_status
from volstore.http.endpoints.node_agent_views import CallStatusView
from volstore.http.endpoints.views import View, encode
from volstore.http.json.parameters import READS
from volstore.http.json.replies import Json, Reply
from volstore.http.registry import Contact
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import AtOnce, Read
from volstore.http.server.rights import READ_VOLUME, Need

MOST = 100


class OperationsView(View):
    """The 100 that failed most often, of `Total`. `NodeNames`: those of their nodes, by ID."""

    node_names: dict[str, str]
    operations: list[CallStatusView]
    total: int


@dataclass(frozen=True, slots=True)
class ListOperations(AtOnce):
    caller: HttpCaller

    async def answer(self, state: State, contact: Contact) -> Reply:
        sees = partial(self.caller.rights(state).acl.allows_one, READ_VOLUME)
        calls: list[ControllerCall] = heapq.nlargest(MOST, state.attachments.calls, key=attrgetter("failures"))
        view = OperationsView(
            node_names={node.id: node.name for call in calls if (node := state.node(call.node_id))},
            operations=[call_status(state, call, sees) for call in calls],
            total=len(state.attachments.calls),
        )
        return Reply(json=Json(encode(view)))


LIST = Read(
    name="listOperations",
    need=Need(area=("node", "read")),
    summary="The attaches and detaches that haven't succeeded yet",
    answer=OperationsView,
    parameters=READS,
    ask=lambda call: ListOperations(call.caller),
    blocking=False,
)
