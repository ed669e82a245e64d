"""Lets the console of one member send requests to another one, so that it works after the first is down.

A browser gives a page another server's answers only with that server's permission (CORS, Fetch standard §3.2). Pages of
other sites get no permission; without access control their requests are refused (`csrf.py`).
"""

from __future__ import annotations

from volstore.http.server.registry import ClusterView

_SHARED = {
    "Access-Control-Allow-Headers": "Content-Type, X-Nomad-Token",
    "Access-Control-Allow-Methods": "GET, PUT, POST, DELETE",
    "Access-Control-Expose-Headers": "X-Nomad-Index, X-Nomad-NextToken, X-Volstore-Warning, X-Volstore-Reason",
    "Access-Control-Max-Age": "600",
}


def shared_with(origin: str, cluster: ClusterView) -> dict[str, str]:
    """The headers that allow a page at `origin` (`http://HOST:PORT`) to read an answer; none unless a member serves the
    page."""
    address = origin.partition("://")[2]
    if address and address in cluster.seen_at:
        return {**_SHARED, "Access-Control-Allow-Origin": origin}
    return {}
