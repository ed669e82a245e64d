"""Says where light requests wait for a turn while they are too many for one turn of the loop (`Pace.is_used_up`)."""

from __future__ import annotations

from volstore.http.limits.table import LIGHT_QUERY
from volstore.http.server.call import Call
from volstore.http.server.declaration import Endpoint, Read, Write
from volstore.http.wire.fast_path import PlainRequest
from volstore.http.wire.incoming import Incoming

HEALTH = "/v1/agent/health"
"""This path is never limited: behind a proxy, strangers have the address of the proxy's own checks."""


def has_costly_head(request: Incoming, path: str) -> bool:
    """Whether it may take long to find out who calls, and what for."""
    return len(request.raw_path) > LIGHT_QUERY or not (isinstance(request, PlainRequest) or path.startswith(HEALTH))


def waits_first(call: Call, endpoint: Endpoint, path: str) -> bool:
    """Whether a light request waits for a turn before it begins. A plain read does so after its barrier, and a write
    has a lane of its own."""
    if path.startswith(HEALTH) or (isinstance(endpoint, Read) and not endpoint.is_costly):
        return False
    return call.is_in_a_crowd(queues=not isinstance(endpoint, Write))
