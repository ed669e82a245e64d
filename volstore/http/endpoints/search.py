"""Search by prefix: finds IDs of all kinds of objects."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from itertools import chain, islice

from msgspec import Struct

from volstore.core.acl.callers import HOST_VOLUME_READ, READ_JOB
from volstore.core.acl.rights import Acl
from volstore.core.errors import ApiError
from volstore.core.queries import VolumeQuery
from volstore.core.state import State
from volstore.http.endpoints.views import View, encode
from volstore.http.json.names import REQUESTS
from volstore.http.json.parameters import READS
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import Object, Text, printable
from volstore.http.registry import Contact
from volstore.http.server.call import Call
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import AtOnce, Question, Read
from volstore.http.server.rights import LIST_VOLUMES, Need, sees_namespace, visible_namespaces


class SearchView(View):
    """IDs with the prefix, by kind of object (null: none). `Truncations` says which kinds have more."""

    index: int
    known_leader: bool
    last_contact: int
    matches: dict[str, list[str] | None]
    truncations: dict[str, bool]


MOST = 20
"""The most IDs of each kind."""


class SearchRequest(Struct, frozen=True):
    prefix: str = ""
    context: str = ""


BODY: Object[SearchRequest] = Object(
    SearchRequest,
    {"Prefix": ("prefix", Text(longest=1024)), "Context": ("context", Text(longest=1024))},
    passed=("AllowStale", *REQUESTS),
)

_Found = Callable[[State, str | None, str], Iterable[str]]


@dataclass(frozen=True, slots=True)
class Context:
    """A kind of object: how to search it in a namespace (None: in all), and who may see it. `one_of`: capabilities for
    kinds in namespaces; `area` with a level: for others.
    """

    found: _Found
    one_of: tuple[str, ...] = ()
    area: tuple[str, str] = ("", "")

    def seen(self, state: State, acl: Acl, namespace: str | None, prefix: str) -> Iterable[str] | None:
        """The objects visible to `acl`; None if it may see none."""
        if not self.one_of:
            return self.found(state, None, prefix) if acl.allows_area(*self.area) else None
        if namespace is not None:
            return self.found(state, namespace, prefix) if acl.allows_one(self.one_of, namespace) else None
        visible = visible_namespaces(state, acl, self.one_of)
        if visible is None:
            return self.found(state, None, prefix)
        return chain.from_iterable(self.found(state, name, prefix) for name in visible) if visible else None


class _Namespaces(Context):
    """Namespaces, visible to callers with any right in them."""

    __slots__ = ()

    def seen(self, state: State, acl: Acl, namespace: str | None, prefix: str) -> Iterable[str] | None:
        if not any(sees_namespace(acl, row.name) for row in state.namespaces()):
            return None
        return (name for name in self.found(state, None, prefix) if sees_namespace(acl, name))


_NOTHING = Context(lambda state, namespace, prefix: (), one_of=READ_JOB)
"""The result for kinds that only Nomad has."""

CONTEXTS: dict[str, Context] = {
    "allocs": Context(
        lambda state, namespace, prefix: (allocation.id for allocation in state.allocations(prefix, namespace)),
        one_of=READ_JOB,
    ),
    "deployment": _NOTHING,
    "evals": _NOTHING,
    "host_volumes": Context(
        lambda state, namespace, prefix: state.host_volumes.ids(namespace, prefix),
        one_of=(HOST_VOLUME_READ,),
    ),
    "jobs": _NOTHING,
    "namespaces": _Namespaces(
        lambda state, namespace, prefix: (row.name for row in state.namespaces() if row.name.startswith(prefix))
    ),
    "node_pools": Context(
        lambda state, namespace, prefix: (pool.name for pool in state.pools.all(prefix)),
        area=("node", "read"),
    ),
    "nodes": Context(
        lambda state, namespace, prefix: (node.id for node in state.nodes(prefix)),
        area=("node", "read"),
    ),
    "plugins": Context(
        lambda state, namespace, prefix: (plugin.id for plugin in state.plugins() if plugin.id.startswith(prefix)),
        area=("plugin", "list"),
    ),
    "quotas": _NOTHING,
    "scaling_policy": _NOTHING,
    "vars": _NOTHING,
    "volumes": Context(
        lambda state, namespace, prefix: (
            volume.id for volume in state.volumes(VolumeQuery(namespace=namespace, prefix=prefix))
        ),
        one_of=LIST_VOLUMES,
    ),
}


@dataclass(frozen=True, slots=True)
class Search(AtOnce):
    namespace: str | None
    prefix: str
    contexts: tuple[str, ...]
    caller: HttpCaller

    async def answer(self, state: State, contact: Contact) -> Reply:
        matches: dict[str, list[str] | None] = {}
        truncations = {}
        acl = self.caller.rights(state).acl
        for context in self.contexts:
            seen = CONTEXTS[context].seen(state, acl, self.namespace, self.prefix)
            if seen is None:
                continue  # left out, as in Nomad: an empty list would mean that there are none
            found = list(islice(seen, MOST + 1))
            matches[context] = found[:MOST] or None
            truncations[context] = len(found) > MOST
        return Reply(
            json=Json(
                encode(
                    SearchView(
                        index=max(state.index, 1),
                        known_leader=contact.known_leader,
                        last_contact=contact.last_contact,
                        matches=matches,
                        truncations=truncations,
                    )
                )
            )
        )


def _ask(call: Call) -> Question:
    request = read_json(call.body, BODY)
    namespace = call.query.namespace
    return Search(
        None if namespace == "*" else namespace, request.prefix, contexts_of(request.context, CONTEXTS), call.caller
    )


def contexts_of(context: str, known: Collection[str]) -> tuple[str, ...]:
    """The kinds of objects to search. Raises ApiError 400."""
    if context in ("", "all"):
        return tuple(known)
    if context not in known:
        raise ApiError(
            400, f"context must be one of [{' '.join(known)}] or 'all' for all contexts; got \"{printable(context)}\""
        )
    return (context,)


_ONE_OF = ("read-job", "list-jobs", "csi-list-volume", "csi-read-volume")

SEARCHES = Need(_ONE_OF, area=("node", "read"))

SEARCH = Read(
    name="search",
    need=SEARCHES,
    summary="Find IDs by their beginning",
    answer=SearchView,
    parameters=("namespace", *READS),
    body=BODY,
    ask=_ask,
    blocking=False,
)
