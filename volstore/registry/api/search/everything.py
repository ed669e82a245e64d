"""Nomad's search, which finds objects of all kinds by the beginning of their ID, or by a text anywhere in their name.
The `nomad` command line uses it to complete IDs."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from itertools import chain, compress, islice
from operator import attrgetter
from typing import Any

from msgspec import Struct

from volstore.registry.api.common.resource import Resource, Right, Search
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.resources import RESOURCES
from volstore.registry.api.search.catalog import TimeSlice, VolumeCatalog, searched_text
from volstore.registry.core.acl.callers import READ_JOB
from volstore.registry.core.acl.rights import Acl
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

# The part below searches by prefix.


class SearchView(View):
    """The IDs that begin with the prefix, by kind of object. A kind without a match has null. `Truncations` says which
    kinds have more matches than are listed."""

    index: int
    known_leader: bool
    last_contact: int
    matches: dict[str, list[str] | None]
    truncations: dict[str, bool]


MOST = 20
"""An answer has at most so many IDs of each kind."""


class SearchRequest(Struct, frozen=True):
    prefix: str = ""
    context: str = ""


BODY: http.Object[SearchRequest] = http.Object(
    SearchRequest,
    {"Prefix": ("prefix", http.Text(longest=1024)), "Context": ("context", http.Text(longest=1024))},
    passed=("AllowStale", *http.REQUESTS),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """A kind of object that can be searched. The fields mean the same as in `Resource` and its `Search`. With the
    defaults, a search finds nothing."""

    right: Right
    matching: Callable[[State, str, str | None], Iterable[Any]] = lambda state, prefix, namespace: ()
    rows: Callable[[State], Iterable[Any]] = lambda state: ()
    id: Callable[[Any], str] = attrgetter("id")
    namespace: Callable[[Any], str] = attrgetter("namespace")
    order: Callable[[Any], Any] = attrgetter("id")
    texts: Callable[[Any], tuple[str, ...]] = lambda row: ()
    found: Callable[[Any], tuple[str, list[str] | None]] = lambda row: ("", None)

    def seen(self, state: State, acl: Acl, namespace: str | None, prefix: str) -> Iterable[Any] | None:
        """Return the rows with the prefix that `acl` may see, in a namespace or, with None, in all. Returns None if
        `acl` may not see this kind at all."""
        if not self.right.somewhere(state, acl, namespace or http.EVERY):
            return None
        if not self.right.one_of:
            return (row for row in self.matching(state, prefix, None) if self.right.inside(acl, self.namespace(row)))
        visible = http.visible_namespaces(state, acl, self.right.one_of) if namespace is None else (namespace,)
        if visible is None:
            return self.matching(state, prefix, None)
        return chain.from_iterable(self.matching(state, prefix, name) for name in visible)


def _context(resource: Resource[Any], search: Search[Any]) -> Context:
    order = resource.list_order.key

    def scanned(state: State, prefix: str, namespace: str | None) -> list[Any]:
        rows = (row for row in resource.rows(state) if namespace in (None, resource.namespace(row)))
        return sorted((row for row in rows if resource.id(row).startswith(prefix)), key=order)

    return Context(
        right=resource.right,
        matching=search.matching or scanned,
        rows=resource.rows,
        id=resource.id,
        namespace=resource.namespace,
        order=order,
        texts=search.texts,
        found=search.found,
    )


_ONLY_NOMAD = ("deployment", "evals", "jobs", "quotas", "scaling_policy", "vars")
CONTEXTS = {
    **dict.fromkeys(_ONLY_NOMAD, Context(right=Right(READ_JOB))),
    **{resource.search.context: _context(resource, resource.search) for resource in RESOURCES if resource.search},
    "volumes": Context(  # Volumes have no `rows` here, because a fuzzy search takes them from the catalog.
        right=Right(http.LIST_VOLUMES),
        matching=lambda state, prefix, namespace: state.volumes(VolumeQuery(namespace=namespace, prefix=prefix)),
        texts=lambda volume: (volume.id, volume.name),
        found=lambda volume: (volume.id, [volume.namespace]),
    ),
}


@dataclass(frozen=True, slots=True)
class PrefixSearch(http.AtOnce):
    namespace: str | None
    prefix: str
    contexts: tuple[str, ...]
    caller: http.HttpCaller

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        matches: dict[str, list[str] | None] = {}
        truncations = {}
        acl = self.caller.rights(state).acl
        for context in self.contexts:
            seen = CONTEXTS[context].seen(state, acl, self.namespace, self.prefix)
            if seen is None:
                # As in Nomad, the kind is left out, because an empty list would claim that there are no such objects.
                continue
            found = [CONTEXTS[context].id(row) for row in islice(seen, MOST + 1)]
            matches[context] = found[:MOST] or None
            truncations[context] = len(found) > MOST
        return http.Reply(
            json=http.Json(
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


def _ask(call: http.Call) -> http.Query:
    request = http.read_json(call.body, BODY)
    namespace = call.query.namespace
    return PrefixSearch(
        None if namespace == "*" else namespace, request.prefix, contexts_of(request.context), call.caller
    )


def contexts_of(context: str) -> tuple[str, ...]:
    """Return the kinds of objects that a request's `context` stands for. Raises ApiError 400."""
    known = sorted(CONTEXTS)
    if context in ("", "all"):
        return tuple(known)
    if context not in known:
        raise ApiError(
            400,
            f"context must be one of [{' '.join(known)}] or 'all' for all contexts; got \"{http.printable(context)}\"",
        )
    return (context,)


_ONE_OF = ("read-job", "list-jobs", "csi-list-volume", "csi-read-volume")

SEARCHES = http.Need(_ONE_OF, area=("node", "read"))

SEARCH = http.Read(
    route="PUT /v1/search",
    name="search",
    need=SEARCHES,
    summary="Find IDs by their beginning",
    answer=SearchView,
    parameters=(http.NAMESPACE, *http.READS),
    body=BODY,
    ask=_ask,
    blocking=False,
)


# The part below is the fuzzy search, which finds a text anywhere in a name or ID, and ignores case.


class FoundView(View):
    """One match. `Scope` locates the object: it has the object's namespace, and also its ID if the field `ID` holds a
    name."""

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
"""The clock is checked after so many rows."""
LEAST = 2
"""As in Nomad, a search needs at least so many characters."""


class FuzzyRequest(Struct, frozen=True):
    text: str = ""
    context: str = ""


FUZZY_BODY: http.Object[FuzzyRequest] = http.Object(
    FuzzyRequest,
    {"Text": ("text", http.Text(longest=1024)), "Context": ("context", http.Text(longest=1024))},
    passed=("AllowStale", "Prefix", *http.REQUESTS),
)


@dataclass(frozen=True, slots=True)
class FuzzySearch(http.AtOnce):
    namespace: str | None
    text: str
    kinds: tuple[str, ...]
    caller: http.HttpCaller
    catalog: VolumeCatalog

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        acl, index = self.caller.rights(state).acl, max(state.index, 1)
        matches, truncations, time_slice = {}, {}, TimeSlice()
        for name in self.kinds:
            kind = CONTEXTS[name]
            found = await (self._volumes if name == "volumes" else self._matching)(kind, state, acl, time_slice)
            if found:
                matches[name] = [FoundView(*kind.found(row)) for row in self._strongest_first(kind, found[:MOST])]
            truncations[name] = len(found) > MOST
        return http.Reply(
            json=http.Json(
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

    def _strongest_first(self, kind: Context, rows: list[Any]) -> list[Any]:
        """Sort results as Nomad does: by the position of the text, then by length, then alphabetically."""
        wanted = self.text.lower()

        def strength(row: Any) -> tuple[int, int, str]:
            return min(
                (text.lower().index(wanted), len(text), text) for text in kind.texts(row) if wanted in text.lower()
            )

        return sorted(rows, key=strength)

    def _chooser(self, kind: Context, acl: Acl) -> Callable[[list[Any]], list[Any]]:
        """Make a function that keeps the rows which match and which the caller may see."""
        wanted, texts = self.text.lower(), kind.texts

        @cache
        def visible(namespace: str) -> bool:
            is_asked = not kind.right.one_of or self.namespace in (None, namespace)
            return is_asked and kind.right.inside(acl, namespace)

        def chosen(rows: list[Any]) -> list[Any]:
            seen = [row for row in rows if visible(kind.namespace(row))]
            return [row for row in seen if any(wanted in text.lower() for text in texts(row))]

        return chosen

    async def _matching(self, kind: Context, state: State, acl: Acl, time_slice: TimeSlice) -> list[Any]:
        """Find the first matches. One more is returned than is shown, which tells that the list was cut."""
        if not kind.right.one_of and not kind.right.somewhere(state, acl, http.EVERY):
            return []
        rows, chosen, found = list(kind.rows(state)), self._chooser(kind, acl), list[Any]()
        while rows:
            await time_slice.share()
            found = sorted(found + chosen(rows[-AT_ONCE:]), key=kind.order)[: MOST + 1]
            del rows[-AT_ONCE:]
        return found

    async def _volumes(self, kind: Context, state: State, acl: Acl, time_slice: TimeSlice) -> list[Any]:
        """Find the first matching volumes. If there are more than can be shown, some of those are returned too, which
        tells that the list was cut."""
        wanted, chosen, found = self.text.lower(), self._chooser(kind, acl), []
        async with self.catalog.blocks(state, time_slice) as blocks:
            for block in blocks:
                await time_slice.share()
                found += chosen(list(compress(block.rows, [wanted in text for text in block.column(searched_text)])))
                if len(found) > MOST:
                    break
        return found


def _ask_fuzzy(call: http.Call) -> http.Query:
    request = http.read_json(call.body, FUZZY_BODY)
    if len(request.text) < LEAST:
        raise ApiError(400, f"fuzzy search query must be at least {LEAST} characters, got {len(request.text)}")
    kinds = contexts_of(request.context)
    namespace = call.query.namespace
    return FuzzySearch(
        None if namespace == "*" else namespace, request.text, kinds, call.caller, call.service.caches.of(VolumeCatalog)
    )


FUZZY = http.Read(
    route="PUT /v1/search/fuzzy",
    name="fuzzySearch",
    need=SEARCHES,
    summary="Find things by a part of their name or ID",
    answer=FuzzyView,
    parameters=(http.NAMESPACE, *http.READS),
    body=FUZZY_BODY,
    ask=_ask_fuzzy,
    blocking=False,
)
