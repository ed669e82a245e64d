"""Tells the command line and the console whether the registry is used alone."""

from volstore.registry.api.common.views import encode
from volstore.registry.health.alone import is_alone
from volstore.registry.http import toolkit as http

READ = http.Local(
    route="GET /v1/status/alone",
    name="isAlone",
    need=http.nothing,
    summary="Whether this is a registry alone: it has no nodes, and all its plugins are only registered",
    answer=bool,
    reply=lambda call: http.Reply(json=http.Json(encode(is_alone(call.service.registry.state)))),
)
