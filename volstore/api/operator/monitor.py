"""`GET /v1/agent/monitor`: this server's log, line by line as it is written."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from volstore.api.common.parameters import NODE_ID, SERVER_ID
from volstore.api.operator.cluster import check_asked_here
from volstore.core.store.errors import ApiError
from volstore.http.auth.authorize import authorize
from volstore.http.auth.caller import Denied
from volstore.http.auth.rights import Need
from volstore.http.json.parameters import BOOLEAN, Parameter
from volstore.http.json.replies import Reply, Stream
from volstore.http.json.schema import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import Streaming
from volstore.http.server.router import Route, route_of

_LEVELS = {
    "trace": "debug",
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "warning": "warning",
    "error": "error",
}
_ORDER = ("debug", "info", "warning", "error")


class OpenTail(Protocol):
    def __call__(self, level: str, *, framed: bool) -> Stream: ...


class _WhileAllowed:
    """Ends the stream if the reader's token was removed or lost the right. `allow` raises Denied then."""

    __slots__ = ("_allow", "_lines")

    def __init__(self, lines: Stream, allow: Callable[[], None]) -> None:
        self._lines = lines
        self._allow = allow

    async def read(self) -> bytes:
        piece = await self._lines.read()
        try:
            self._allow()
        except Denied:
            return b""
        return piece

    def close(self) -> None:
        self._lines.close()


def monitor_route(open_tail: OpenTail, written: Callable[[], tuple[str, str]]) -> Route:
    """`written`: the lowest level that the server logs, and its format (console or json)."""

    def open_(call: Call) -> Reply:
        query, (least, format_) = call.query, written()
        asked = query.text("log_level").lower()
        level = _LEVELS.get(asked) if asked else least
        if level is None:
            raise ApiError(400, f'Unknown log level: "{printable(asked, 32)}"; expected one of {", ".join(_ORDER)}')
        if level in _ORDER and _ORDER.index(level) < _ORDER.index(least):
            raise ApiError(
                400, f"this server logs from level {least} on (log_level; SIGHUP has it read its settings again)"
            )
        if query.flag("log_json") and format_ != "json":
            raise ApiError(400, 'this server logs text; log_format = "json" changes that, and takes a restart')
        if query.flag("log_include_location"):
            raise ApiError(400, "lines of this log don't say where in the program they are from")
        check_asked_here(call, "its log", "client nodes keep their logs themselves: look at theirs on their hosts")
        plain = query.flag("plain")
        kind = "text/plain; charset=utf-8" if plain else "application/json"
        stream = _WhileAllowed(open_tail(level, framed=not plain), lambda: allow(call))
        return Reply(stream=stream, headers={"Content-Type": kind, "Cache-Control": "no-cache"})

    def allow(call: Call) -> None:
        authorize(call, endpoint, call.service.registry.state)

    endpoint = Streaming(
        route="GET /v1/agent/monitor",
        name="monitor",
        need=Need(area=("agent", "read")),
        summary="Follow this server's log, in frames or (plain) as text",
        parameters=(
            Parameter("log_level", "Lines of this level and above: debug, info, warn, error."),
            Parameter("log_json", "Lines as JSON, where the server logs so.", BOOLEAN),
            Parameter("log_include_location", "There are none.", BOOLEAN),
            Parameter("plain", "Lines as they are, not in frames.", BOOLEAN),
            NODE_ID,
            SERVER_ID,
        ),
        statuses=(429,),
        open=open_,
    )
    return route_of(endpoint)
