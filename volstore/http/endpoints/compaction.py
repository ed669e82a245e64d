"""`PUT /v1/operator/compact`: a node removes old data from its disk now, without waiting for its log to grow."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from volstore.http.endpoints.views import View, encode
from volstore.http.json.replies import Json, Reply
from volstore.http.server.call import Call
from volstore.http.server.declaration import Operation
from volstore.http.server.rights import management
from volstore.http.server.router import Route


class Compacted(View):
    """`Index`: the log index of the new snapshot. `FirstLogIndex`: where the log on the disk begins. `Stayed`: the data
    of earlier moments that `forget_past` couldn't remove yet."""

    first_log_index: int
    index: int
    stayed: list[str]


def compact_route(compact: Callable[[bool], Awaitable[Compacted]]) -> Route:
    """`compact` gets whether to remove the data of earlier moments, too. It raises ApiError."""

    async def reply(call: Call) -> Reply:
        return Reply(json=Json(encode(await compact(call.query.flag("forget_past")))))

    endpoint = Operation(
        name="compactNode",
        need=management,
        summary="Write a new snapshot and log on this node, and remove older data",
        parameters=("forget_past",),
        answer=Compacted,
        statuses=(503,),
        reply=reply,
    )
    return Route("/v1/operator/compact", {"PUT": endpoint, "POST": endpoint})
