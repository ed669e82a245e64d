"""The event stream's endpoint."""

from __future__ import annotations

import asyncio
from typing import cast

from volstore.api.events.buffer import EventBuffer
from volstore.api.events.lines import LineView
from volstore.api.events.stream import EventStream
from volstore.api.events.topics import Topics
from volstore.core.acl.callers import Rights
from volstore.core.state import State
from volstore.core.store.errors import ApiError, NoLeader
from volstore.http.json.parameters import INDEX, STALE, Parameter
from volstore.http.json.replies import Reply
from volstore.http.server.call import Call
from volstore.http.server.declaration import Streaming

_SERVER_SENT = "text/event-stream"
FIRST_INDEX = "X-Volstore-First-Index"
"""Header with the first index whose events this server still has."""


def _topics(call: Call) -> Topics:
    return Topics(call.query.topics, call.query.namespace)


def _start(call: Call) -> int:
    """The first index of the stream: `index`, or the one after `Last-Event-ID`, which a browser sends when it
    reconnects."""
    seen = call.origin.headers.get("Last-Event-ID", "").strip()
    if not seen:
        try:
            return call.query.index
        except ApiError as error:
            raise ApiError(400, f"Unable to parse index: {error.text}") from None
    if not (seen.isascii() and seen.isdigit()) or len(seen) > 20:
        raise ApiError(400, "validation: Last-Event-ID is an index, a whole number from 0")
    return int(seen) + 1


def _open(call: Call) -> Reply:
    registry = call.service.registry
    events = cast(EventBuffer, registry.events)
    framed = _SERVER_SENT in call.origin.headers.get("Accept", "")

    async def catch_up() -> None:
        await registry.barrier(stale=False, deadline=asyncio.get_running_loop().time() + call.service.settings.deadline)

    stream = EventStream(
        events,
        lambda: registry.state,
        call.caller,
        _topics(call),
        _start(call),
        call.turn,
        call.is_in_a_crowd,
        catch_up,
        framed=framed,
        stale=call.query.stale,
    )
    if events.cut_off and not call.query.stale:
        raise NoLeader
    events.check_room()
    return Reply(
        stream=stream,
        headers={
            "Content-Type": _SERVER_SENT if framed else "application/json",
            "Cache-Control": "no-cache",
            "X-Nomad-Index": str(registry.state.index),
            FIRST_INDEX: str(events.floor + 1),
        },
    )


def _allowed(call: Call, state: State, rights: Rights) -> bool:
    return _topics(call).allowed(state, rights.acl)


STREAM = Streaming(
    route="GET /v1/event/stream",
    name="streamEvents",
    need=_allowed,
    denial="the right to read all that is asked for: csi-read-volume for CSIVolume, node:read for Node, …",
    summary="Follow changes: a line of JSON for each index",
    answer=LineView,
    parameters=(Parameter("topic", "TOPIC or TOPIC:KEY; repeat it for more. Absent: everything."), INDEX, STALE),
    statuses=(503,),
    open=_open,
)
