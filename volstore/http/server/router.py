"""The table of routes. Dispatch, `Allow` and the OpenAPI document are derived from it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from volstore.api import history, search, unsupported
from volstore.api.acl import auth_methods, binding_rules, namespaces, policies, roles, tokens, why
from volstore.api.attachments import endpoints as node_agents
from volstore.api.attachments import problems
from volstore.api.claims import allocations
from volstore.api.claims import endpoints as claims
from volstore.api.events import endpoints as events
from volstore.api.host_volumes import endpoints as host_volumes
from volstore.api.host_volumes import group_claims
from volstore.api.login import endpoints as acl_login
from volstore.api.nodes import endpoints as nodes
from volstore.api.nodes import plugins, pools
from volstore.api.operator import cluster
from volstore.api.volumes import endpoints as volumes
from volstore.api.volumes import external, parsing
from volstore.api.volumes import search as volume_search
from volstore.core.store.errors import ApiError
from volstore.http.server.declaration import Endpoint

VARIABLE = "{id}"


@dataclass(frozen=True, slots=True)
class Route:
    """`path` has `{id}` for a variable segment."""

    path: str
    endpoints: Mapping[str, Endpoint]
    allow: tuple[str, ...] = field(init=False)

    def __post_init__(self) -> None:
        methods = set(self.endpoints) | {"OPTIONS"} | ({"HEAD"} if "GET" in self.endpoints else set())
        object.__setattr__(self, "allow", tuple(sorted(methods)))

    def endpoint(self, method: str) -> Endpoint:
        """HEAD is GET without the body. Raises ApiError 405."""
        found = self.endpoints.get("GET" if method == "HEAD" else method)
        if found is None:
            raise ApiError(405, "Invalid method", allow=self.allow)
        return found


class UnknownPath(ApiError):
    """An unknown path. `known`: its beginning is a known path."""

    def __init__(self, path: str, *, known: bool) -> None:
        super().__init__(404, unsupported.why_not(path, known=known))


API: tuple[Route, ...] = (
    Route("/v1/volumes", {"GET": volumes.LIST, "PUT": volumes.REGISTER_ANY, "POST": volumes.REGISTER_ANY}),
    Route("/v1/volumes/find", {"GET": volume_search.FIND}),
    Route("/v1/volumes/parse", {"PUT": parsing.PARSE, "POST": parsing.PARSE}),
    Route("/v1/volumes/external", {"GET": external.LIST}),
    Route(
        "/v1/volumes/snapshot",
        {
            "GET": volumes.LIST_SNAPSHOTS,
            "PUT": volumes.CREATE_SNAPSHOT,
            "POST": volumes.CREATE_SNAPSHOT,
            "DELETE": volumes.DELETE_SNAPSHOT,
        },
    ),
    Route(
        "/v1/volume/csi/{id}",
        {
            "GET": volumes.READ,
            "PUT": volumes.REGISTER_VOLUMES,
            "POST": volumes.REGISTER_VOLUMES,
            "DELETE": volumes.DEREGISTER,
        },
    ),
    Route("/v1/volume/csi/{id}/create", {"PUT": volumes.CREATE, "POST": volumes.CREATE}),
    Route("/v1/volume/csi/{id}/delete", {"DELETE": volumes.DELETE}),
    Route("/v1/volume/csi/{id}/detach", {"DELETE": claims.DETACH}),
    Route("/v1/volume/csi/{id}/history", {"GET": history.READ}),
    Route("/v1/volume/csi/{id}/problems", {"GET": problems.READ}),
    Route("/v1/volumes/history", {"GET": history.LIST}),
    Route("/v1/volume/csi/{id}/claim", {"PUT": claims.CLAIM, "POST": claims.CLAIM}),
    Route("/v1/volume/host/create", {"PUT": host_volumes.CREATE, "POST": host_volumes.CREATE}),
    Route("/v1/volume/host/register", {"PUT": host_volumes.REGISTER, "POST": host_volumes.REGISTER}),
    Route("/v1/volume/host/{id}", {"GET": host_volumes.READ, "DELETE": host_volumes.DELETE}),
    Route("/v1/volume/host/{id}/delete", {"DELETE": host_volumes.DELETE_SO}),
    Route("/v1/volumes/claims", {"GET": group_claims.LIST}),
    Route("/v1/volumes/claim/{id}", {"DELETE": group_claims.DELETE}),
    Route("/v1/plugins", {"GET": plugins.LIST}),
    Route("/v1/plugin/csi/{id}", {"GET": plugins.READ}),
    Route("/v1/nodes", {"GET": nodes.LIST}),
    Route("/v1/node/{id}", {"GET": nodes.READ, "PUT": nodes.PUT, "POST": nodes.PUT, "DELETE": nodes.DELETE}),
    Route("/v1/node/{id}/status", {"PUT": nodes.SET_STATUS, "POST": nodes.SET_STATUS}),
    Route("/v1/node/{id}/heartbeat", {"PUT": nodes.HEARTBEAT, "POST": nodes.HEARTBEAT}),
    Route("/v1/node/{id}/work", {"GET": node_agents.WORK}),
    Route("/v1/node/{id}/volumes", {"GET": node_agents.STATUS}),
    Route("/v1/node/{id}/attachments", {"PUT": node_agents.REPORT, "POST": node_agents.REPORT}),
    Route("/v1/node/{id}/host-volume", {"PUT": host_volumes.REPORT, "POST": host_volumes.REPORT}),
    Route("/v1/node/{id}/fence", {"PUT": node_agents.FENCE, "POST": node_agents.FENCE, "DELETE": node_agents.UNFENCE}),
    Route(
        "/v1/node/{id}/drain",
        {"PUT": nodes.DRAIN, "POST": nodes.DRAIN, "DELETE": nodes.UNDRAIN},
    ),
    Route("/v1/node/{id}/eligibility", {"PUT": nodes.ELIGIBILITY, "POST": nodes.ELIGIBILITY}),
    Route("/v1/node/{id}/purge", {"PUT": nodes.PURGE, "POST": nodes.PURGE}),
    Route("/v1/node/{id}/allocations", {"GET": nodes.ALLOCATIONS}),
    Route("/v1/node/pools", {"GET": pools.LIST, "PUT": pools.PUT_UNNAMED, "POST": pools.PUT_UNNAMED}),
    Route(
        "/v1/node/pool/{id}",
        {"GET": pools.READ, "PUT": pools.PUT, "POST": pools.PUT, "DELETE": pools.DELETE},
    ),
    Route("/v1/node/pool/{id}/nodes", {"GET": pools.NODES}),
    Route("/v1/operations", {"GET": node_agents.LIST}),
    Route("/v1/operator/hosts-checked", {"PUT": node_agents.CONFIRM, "POST": node_agents.CONFIRM}),
    Route("/v1/operation/{id}", {"DELETE": node_agents.CANCEL}),
    Route("/v1/operation/{id}/outcome", {"PUT": node_agents.OUTCOME, "POST": node_agents.OUTCOME}),
    Route("/v1/allocations", {"GET": allocations.LIST, "PUT": allocations.PUT_MANY, "POST": allocations.PUT_MANY}),
    Route(
        "/v1/allocation/{id}",
        {
            "GET": allocations.READ,
            "PUT": allocations.PUT,
            "POST": allocations.PUT,
            "DELETE": allocations.DELETE,
        },
    ),
    Route("/v1/status/leader", {"GET": cluster.LEADER}),
    Route("/v1/status/peers", {"GET": cluster.PEERS}),
    Route("/v1/agent/health", {"GET": cluster.HEALTH}),
    Route("/v1/agent/self", {"GET": cluster.SELF}),
    Route("/v1/agent/members", {"GET": cluster.MEMBERS}),
    Route("/v1/agent/servers", {"GET": cluster.SERVERS}),
    Route("/v1/client/metadata", {"GET": nodes.META, "PUT": nodes.APPLY_META, "POST": nodes.APPLY_META}),
    Route("/v1/agent/host", {"GET": cluster.HOST}),
    Route("/v1/client/stats", {"GET": cluster.STATS}),
    Route("/v1/regions", {"GET": cluster.REGIONS}),
    Route("/v1/namespaces", {"GET": namespaces.LIST}),
    Route("/v1/namespace", {"PUT": namespaces.PUT_UNNAMED, "POST": namespaces.PUT_UNNAMED}),
    Route(
        "/v1/namespace/{id}",
        {"GET": namespaces.READ, "PUT": namespaces.PUT, "POST": namespaces.PUT, "DELETE": namespaces.DELETE},
    ),
    Route("/v1/acl/bootstrap", {"PUT": tokens.BOOTSTRAP, "POST": tokens.BOOTSTRAP}),
    Route("/v1/acl/policies", {"GET": policies.LIST}),
    Route(
        "/v1/acl/policy/{id}",
        {"GET": policies.READ, "PUT": policies.PUT, "POST": policies.PUT, "DELETE": policies.DELETE},
    ),
    Route("/v1/acl/policy/self", {"GET": policies.LIST_OWN}),
    Route("/v1/acl/roles", {"GET": roles.LIST}),
    Route("/v1/acl/role", {"PUT": roles.MAKE, "POST": roles.MAKE}),
    Route("/v1/acl/role/name/{id}", {"GET": roles.READ_NAMED}),
    Route(
        "/v1/acl/role/{id}",
        {"GET": roles.READ, "PUT": roles.CHANGE, "POST": roles.CHANGE, "DELETE": roles.DELETE},
    ),
    Route("/v1/acl/auth-methods", {"GET": auth_methods.LIST}),
    Route("/v1/acl/auth-method", {"PUT": auth_methods.MAKE, "POST": auth_methods.MAKE}),
    Route(
        "/v1/acl/auth-method/{id}",
        {
            "GET": auth_methods.READ,
            "PUT": auth_methods.CHANGE,
            "POST": auth_methods.CHANGE,
            "DELETE": auth_methods.DELETE,
        },
    ),
    Route("/v1/acl/binding-rules", {"GET": binding_rules.LIST}),
    Route("/v1/acl/binding-rule", {"PUT": binding_rules.MAKE, "POST": binding_rules.MAKE}),
    Route(
        "/v1/acl/binding-rule/{id}",
        {
            "GET": binding_rules.READ,
            "PUT": binding_rules.CHANGE,
            "POST": binding_rules.CHANGE,
            "DELETE": binding_rules.DELETE,
        },
    ),
    Route("/v1/acl/login", {"PUT": acl_login.LOGIN, "POST": acl_login.LOGIN}),
    Route("/v1/acl/oidc/auth-url", {"PUT": acl_login.BEGIN, "POST": acl_login.BEGIN}),
    Route("/v1/acl/oidc/complete-auth", {"PUT": acl_login.COMPLETE, "POST": acl_login.COMPLETE}),
    Route("/v1/acl/why", {"GET": why.WHY}),
    Route("/v1/acl/tokens", {"GET": tokens.LIST}),
    Route("/v1/acl/token", {"PUT": tokens.MAKE, "POST": tokens.MAKE}),
    Route("/v1/acl/token/self", {"GET": tokens.READ_OWN}),
    Route("/v1/acl/token/onetime", {"PUT": tokens.OFFER, "POST": tokens.OFFER}),
    Route("/v1/acl/token/onetime/exchange", {"PUT": tokens.OPEN, "POST": tokens.OPEN}),
    Route(
        "/v1/acl/token/{id}",
        {"GET": tokens.READ, "PUT": tokens.CHANGE, "POST": tokens.CHANGE, "DELETE": tokens.DELETE},
    ),
    Route("/v1/search", {"PUT": search.SEARCH, "POST": search.SEARCH}),
    Route("/v1/search/fuzzy", {"PUT": search.FUZZY, "POST": search.FUZZY}),
    *(Route(path, {"GET": endpoint}) for path, endpoint in unsupported.EMPTY_LISTS.items()),
)

ENDLESS: tuple[Route, ...] = (Route("/v1/event/stream", {"GET": events.STREAM}),)
"""The routes with endless answers."""


class _Branch:
    __slots__ = ("branches", "route", "variable")

    def __init__(self) -> None:
        self.route: Route | None = None
        self.branches: dict[str, _Branch] = {}
        self.variable: _Branch | None = None


class Router:
    """All routes, by the segments of their paths."""

    def __init__(self, routes: tuple[Route, ...]) -> None:
        self._fixed = {route.path: route for route in routes if VARIABLE not in route.path}
        self._ending_in_id: dict[str, Route] = {}
        """Routes with a single variable segment at the end, by the part before it. Nearly all paths are found here."""
        self._root = _Branch()
        for route in routes:
            branch = self._root
            for segment in route.path.split("/"):
                if segment == VARIABLE:
                    branch.variable = branch = branch.variable or _Branch()
                else:
                    branch = branch.branches.setdefault(segment, _Branch())
            branch.route = route
        with_fixed = {path[:end] for path in self._fixed for end, char in enumerate(path) if char == "/"}
        for route in routes:
            start, _, last = route.path.rpartition("/")
            if last == VARIABLE and VARIABLE not in start and start not in with_fixed:
                self._ending_in_id[start] = route

    def find(self, path: str) -> tuple[Route, tuple[str, ...]]:
        """The route of an encoded path, and its decoded variable segments. Raises ApiError 404 with the reason."""
        fixed = self._fixed.get(path)
        if fixed is not None:
            return fixed, ()
        start, _, last = path.rpartition("/")
        if start in self._ending_in_id and "%" not in last and last.isascii():
            return self._ending_in_id[start], (last,)
        branch = self._root
        ids: list[str] = []
        for segment in _split(path):
            known = branch.branches.get(segment)
            if known is None:
                known = branch.variable
                if known is None:
                    raise UnknownPath(path, known=bool(ids))
                ids.append(_decoded(segment))
            branch = known
        if branch.route is None:
            raise UnknownPath(path, known=branch.variable is not None)
        return branch.route, tuple(ids)


def _split(path: str) -> list[str]:
    # Nomad's own UI encodes the slash after the type, as it takes "csi/ID" for the ID.
    for kind in ("/v1/volume/csi", "/v1/plugin/csi") if "%" in path else ():
        if path[len(kind) : len(kind) + 3].upper() == "%2F" and path.startswith(kind):
            path = f"{kind}/{path[len(kind) + 3 :]}"
    return path.split("/")


def _decoded(segment: str) -> str:
    if "%" not in segment and segment.isascii():
        return segment
    try:
        # The encoded bytes of a path that isn't ASCII came through as surrogates.
        return unquote_to_bytes(segment.encode("utf-8", "surrogateescape")).decode()
    except UnicodeDecodeError:
        raise ApiError(400, "validation: the path is not UTF-8") from None
