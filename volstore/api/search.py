"""Search: finds objects of all kinds by the prefix of their ID, or by a text anywhere in their name."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import cache
from itertools import chain, compress, islice
from operator import attrgetter
from typing import Any

from msgspec import Struct

from volstore.api.common.views import View, encode
from volstore.api.volumes.catalog import Turn, VolumeCatalog, searched_text
from volstore.core.acl.callers import HOST_VOLUME_READ, READ_JOB
from volstore.core.acl.rights import Acl
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.volumes.queries import VolumeQuery
from volstore.http.auth.caller import HttpCaller
from volstore.http.auth.rights import LIST_VOLUMES, Need, sees_namespace, visible_namespaces
from volstore.http.json.parameters import NAMESPACE, READS
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import REQUESTS, Object, Text, printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import AtOnce, Query, Read
from volstore.http.server.registry import Contact

# Search by prefix: finds IDs of all kinds of objects.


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


def _ask(call: Call) -> Query:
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
    route="PUT /v1/search",
    name="search",
    need=SEARCHES,
    summary="Find IDs by their beginning",
    answer=SearchView,
    parameters=(NAMESPACE, *READS),
    body=BODY,
    ask=_ask,
    blocking=False,
)


# Fuzzy search: finds objects with a text anywhere in their name or ID, ignoring case.


class FoundView(View):
    """`Scope` locates the object: its namespace, and its ID if `ID` is its name."""

    id: str
    scope: list[str] | None


class FuzzyView(View):
    """The results by kind of object; `Truncations` says which kinds have more."""

    index: int
    known_leader: bool
    last_contact: int
    matches: dict[str, list[FoundView]]
    truncations: dict[str, bool]


AT_ONCE = 500
"""Rows searched between two looks at the clock."""
LEAST = 2
"""The fewest characters of a search, as in Nomad."""


class FuzzyRequest(Struct, frozen=True):
    text: str = ""
    context: str = ""


FUZZY_BODY: Object[FuzzyRequest] = Object(
    FuzzyRequest,
    {"Text": ("text", Text(longest=1024)), "Context": ("context", Text(longest=1024))},
    passed=("AllowStale", "Prefix", *REQUESTS),
)


class _Kind(Struct, frozen=True):
    """How to search a kind of object. `rows`: a copy of its table, in any order; it is made in one turn of the loop, so
    it must not look at the rows of a large table. `texts`: the searched texts of a row. `shown`: its view. `order`:
    decides which matches are shown. `one_of`: the capabilities that show rows in their namespace, if they have one."""

    rows: Callable[[State, Acl], list[Any]]
    texts: Callable[[Any], tuple[str, ...]]
    shown: Callable[[Any], FoundView]
    order: tuple[str, ...] = ("id",)
    one_of: tuple[str, ...] = ()


def _named(stub: dict[str, Any], id: str) -> str:
    name = stub.get("Name")
    return name if isinstance(name, str) and name else id


_NO_MATCHES = _Kind(lambda state, acl: [], lambda row: (), lambda row: FoundView(id="", scope=None))
_KINDS: dict[str, _Kind] = {
    **dict.fromkeys(CONTEXTS, _NO_MATCHES),
    "allocs": _Kind(
        lambda state, acl: state.allocations_in_any_order(),
        lambda row: (row.id, _named(row.stub, row.id)),
        lambda row: FoundView(id=_named(row.stub, row.id), scope=[row.namespace, row.id]),
        one_of=READ_JOB,
    ),
    "host_volumes": _Kind(
        lambda state, acl: list(state.host_volumes.volumes),
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.name, scope=[row.namespace, row.id]),
        order=("namespace", "id"),
        one_of=(HOST_VOLUME_READ,),
    ),
    "namespaces": _Kind(
        lambda state, acl: [row for row in state.namespaces() if sees_namespace(acl, row.name)],
        lambda row: (row.name,),
        lambda row: FoundView(id=row.name, scope=None),
        order=("name",),
    ),
    "node_pools": _Kind(
        lambda state, acl: list(state.pools.all("")) if acl.allows_area("node", "read") else [],
        lambda row: (row.name,),
        lambda row: FoundView(id=row.name, scope=[row.name]),
        order=("name",),
    ),
    "nodes": _Kind(
        lambda state, acl: list(state.nodes()) if acl.allows_area("node", "read") else [],
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.name or row.id, scope=[row.id]),
    ),
    "plugins": _Kind(
        lambda state, acl: state.plugins() if acl.allows_area("plugin", "list") else [],
        lambda row: (row.id,),
        lambda row: FoundView(id=row.id, scope=None),
    ),
    "volumes": _Kind(
        _NO_MATCHES.rows,  # they come from the catalog
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.id, scope=[row.namespace]),
        one_of=LIST_VOLUMES,
    ),
}


@dataclass(frozen=True, slots=True)
class FuzzySearch(AtOnce):
    namespace: str | None
    text: str
    kinds: tuple[str, ...]
    caller: HttpCaller
    catalog: VolumeCatalog

    async def answer(self, state: State, contact: Contact) -> Reply:
        acl, index = self.caller.rights(state).acl, max(state.index, 1)
        matches, truncations, turn = {}, {}, Turn()
        for name in self.kinds:
            found = await (self._volumes if name == "volumes" else self._matching)(_KINDS[name], state, acl, turn)
            if found:
                matches[name] = [_KINDS[name].shown(row) for row in self._strongest_first(_KINDS[name], found[:MOST])]
            truncations[name] = len(found) > MOST
        return Reply(
            json=Json(
                encode(
                    FuzzyView(
                        index=index,
                        known_leader=contact.known_leader,
                        last_contact=contact.last_contact,
                        matches=matches,
                        truncations=truncations,
                    )
                )
            )
        )

    def _strongest_first(self, kind: _Kind, rows: list[Any]) -> list[Any]:
        """Sort results as Nomad does: by the position of the text, then by length, then alphabetically."""
        wanted = self.text.lower()

        def strength(row: Any) -> tuple[int, int, str]:
            return min(
                (text.lower().index(wanted), len(text), text) for text in kind.texts(row) if wanted in text.lower()
            )

        return sorted(rows, key=strength)

    def _chooser(self, kind: _Kind, acl: Acl) -> Callable[[list[Any]], list[Any]]:
        """A function that keeps the rows that match and that the caller may see."""
        wanted, texts = self.text.lower(), kind.texts

        @cache
        def visible(namespace: str) -> bool:
            return self.namespace in (None, namespace) and acl.allows_one(kind.one_of, namespace)

        def chosen(rows: list[Any]) -> list[Any]:
            seen = [row for row in rows if visible(row.namespace)] if kind.one_of else rows
            return [row for row in seen if any(wanted in text.lower() for text in texts(row))]

        return chosen

    async def _matching(self, kind: _Kind, state: State, acl: Acl, turn: Turn) -> list[Any]:
        """The first matches, one more than are shown."""
        rows, chosen, found = kind.rows(state, acl), self._chooser(kind, acl), list[Any]()
        while rows:
            await turn.share()
            found = sorted(found + chosen(rows[-AT_ONCE:]), key=attrgetter(*kind.order))[: MOST + 1]
            del rows[-AT_ONCE:]
        return found

    async def _volumes(self, kind: _Kind, state: State, acl: Acl, turn: Turn) -> list[Any]:
        """The first matches, more than are shown if there are more."""
        wanted, chosen, found = self.text.lower(), self._chooser(kind, acl), []
        async with self.catalog.blocks(state, turn) as blocks:
            for block in blocks:
                await turn.share()
                found += chosen(list(compress(block.rows, [wanted in text for text in block.column(searched_text)])))
                if len(found) > MOST:
                    break
        return found


def _ask_fuzzy(call: Call) -> Query:
    request = read_json(call.body, FUZZY_BODY)
    if len(request.text) < LEAST:
        raise ApiError(400, f"fuzzy search query must be at least {LEAST} characters, got {len(request.text)}")
    kinds = contexts_of(request.context, _KINDS)
    namespace = call.query.namespace
    return FuzzySearch(None if namespace == "*" else namespace, request.text, kinds, call.caller, call.service.catalog)


FUZZY = Read(
    route="PUT /v1/search/fuzzy",
    name="fuzzySearch",
    need=SEARCHES,
    summary="Find things by a part of their name or ID",
    answer=FuzzyView,
    parameters=(NAMESPACE, *READS),
    body=FUZZY_BODY,
    ask=_ask_fuzzy,
    blocking=False,
)
