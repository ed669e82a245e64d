"""`GET /v1/metrics`: a server's metrics, as Nomad's JSON or as Prometheus' text."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import Any

from volstore.api.common.views import encode
from volstore.core.acl.callers import Rights
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.http.json.parameters import Parameter
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import Local
from volstore.http.server.metrics import CONTENT_TYPE_LATEST, Metric, as_json, as_text
from volstore.http.server.router import Route, route_of


def _may_read(call: Call, state: State, rights: Rights) -> bool:
    return not call.service.settings.metrics_require_token or rights.acl.allows_area("agent", "read")


def _is_scraper(accept: str) -> bool:
    """Whether an `Accept` header asks for Prometheus' text. Clients that name JSON, too, get JSON."""
    kinds = {one.partition(";")[0].strip() for one in accept.lower().split(",")}
    return "application/json" not in kinds and not kinds.isdisjoint(("text/plain", "application/openmetrics-text"))


def metrics_route(families: Callable[[], Iterable[Metric]]) -> Route:
    def reply(call: Call) -> Reply:
        kind = call.query.text("format")
        if kind == "prometheus" or (not kind and _is_scraper(call.origin.headers.get("Accept", ""))):
            return Reply(content=as_text(families()), headers={"Content-Type": CONTENT_TYPE_LATEST})
        if kind:
            raise ApiError(400, f'Invalid format: "{printable(kind, 32)}"; expected prometheus, or none for JSON')
        return Reply(json=Json(encode(as_json(families(), time.time()))))

    endpoint = Local(
        route="GET /v1/metrics",
        name="metrics",
        need=_may_read,
        denial='agent { policy = "read" }',
        summary="This server's figures since it started",
        answer=dict[str, Any],
        parameters=(Parameter("format", "prometheus, or absent for JSON."),),
        reply=reply,
        is_costly=True,
    )
    return route_of(endpoint)
