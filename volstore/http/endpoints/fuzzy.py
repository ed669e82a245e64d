"""Fuzzy search: finds objects with a text anywhere in their name or ID, ignoring case."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

from volstore.core.acl.check import HOST_VOLUME_READ, READ_JOB
from volstore.core.acl.rights import Acl
from volstore.core.errors import ApiError
from volstore.core.model import Key, Volume
from volstore.core.queries import VolumeQuery
from volstore.core.state import State
from volstore.http.endpoints.search import CONTEXTS, MOST, SEARCHES, contexts_of
from volstore.http.endpoints.views import View, encode
from volstore.http.json.names import REQUESTS
from volstore.http.json.parameters import READS
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import Object, Text
from volstore.http.registry import Contact
from volstore.http.server.call import Call
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import AtOnce, Question, Read
from volstore.http.server.rights import LIST_VOLUMES, sees_namespace, visible_namespaces
from volstore.http.server.slices import next_slice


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


AT_ONCE = 2000
"""Rows searched before other tasks of the loop get a turn: some 5 ms of work."""
LEAST = 2
"""The fewest characters of a search, as in Nomad."""


@dataclass(frozen=True, slots=True)
class FuzzyRequest:
    text: str = ""
    context: str = ""


BODY: Object[FuzzyRequest] = Object(
    FuzzyRequest,
    {"Text": ("text", Text(longest=1024)), "Context": ("context", Text(longest=1024))},
    passed=("AllowStale", "Prefix", *REQUESTS),
)


@dataclass(frozen=True, slots=True)
class _Kind:
    """How to search a kind of object. `rows`: those that the caller may see, unaffected by changes of the tables.
    `texts`: the searched texts of a row. `shown`: its view."""

    rows: Callable[[State, Acl, str | None], Iterable[Any]]
    texts: Callable[[Any], tuple[str, ...]]
    shown: Callable[[Any], FoundView]


def _volumes(state: State, acl: Acl, namespace: str | None) -> Iterator[Volume]:
    """Volumes in order. Each part is read from the present tables, so that other tasks can run in between."""
    seen = visible_namespaces(state, acl, LIST_VOLUMES)
    names: tuple[str | None, ...] = (namespace,)
    if seen is not None:
        names = seen if namespace is None else tuple({namespace} & set(seen))
    for name in names:
        after: Key | None = None
        while some := list(islice(state.volumes(VolumeQuery(namespace=name), after), AT_ONCE)):
            yield from some
            after = some[-1].namespace, some[-1].id


def _named(stub: dict[str, Any], id: str) -> str:
    name = stub.get("Name")
    return name if isinstance(name, str) and name else id


_NOTHING = _Kind(lambda state, acl, namespace: (), lambda row: (), lambda row: FoundView(id="", scope=None))
_KINDS: dict[str, _Kind] = {
    **dict.fromkeys(CONTEXTS, _NOTHING),
    "allocs": _Kind(
        lambda state, acl, namespace: [
            row for row in state.allocations("", namespace) if acl.allows_one(READ_JOB, row.namespace)
        ],
        lambda row: (row.id, _named(row.stub, row.id)),
        lambda row: FoundView(id=_named(row.stub, row.id), scope=[row.namespace, row.id]),
    ),
    "host_volumes": _Kind(
        lambda state, acl, namespace: [
            row
            for row in state.host_volumes.all()
            if namespace in (None, row.namespace) and acl.allows_one((HOST_VOLUME_READ,), row.namespace)
        ],
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.name, scope=[row.namespace, row.id]),
    ),
    "namespaces": _Kind(
        lambda state, acl, namespace: [row for row in state.namespaces() if sees_namespace(acl, row.name)],
        lambda row: (row.name,),
        lambda row: FoundView(id=row.name, scope=None),
    ),
    "node_pools": _Kind(
        lambda state, acl, namespace: list(state.pools.all("")) if acl.allows_area("node", "read") else (),
        lambda row: (row.name,),
        lambda row: FoundView(id=row.name, scope=[row.name]),
    ),
    "nodes": _Kind(
        lambda state, acl, namespace: list(state.nodes()) if acl.allows_area("node", "read") else (),
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.name or row.id, scope=[row.id]),
    ),
    "plugins": _Kind(
        lambda state, acl, namespace: state.plugins() if acl.allows_area("plugin", "list") else (),
        lambda row: (row.id,),
        lambda row: FoundView(id=row.id, scope=None),
    ),
    "volumes": _Kind(
        _volumes,
        lambda row: (row.id, row.name),
        lambda row: FoundView(id=row.id, scope=[row.namespace]),
    ),
}


@dataclass(frozen=True, slots=True)
class FuzzySearch(AtOnce):
    namespace: str | None
    text: str
    kinds: tuple[str, ...]
    caller: HttpCaller

    async def answer(self, state: State, contact: Contact) -> Reply:
        acl, index = self.caller.rights(state).acl, max(state.index, 1)
        rows = {name: _KINDS[name].rows(state, acl, self.namespace) for name in self.kinds}
        matches, truncations = {}, {}
        for name, of_kind in rows.items():
            found = await self._matching(_KINDS[name], of_kind)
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

    async def _matching(self, kind: _Kind, rows: Iterable[Any]) -> list[Any]:
        """The first matches, one more than are shown."""
        wanted, found = self.text.lower(), []
        for number, row in enumerate(rows, 1):
            if any(wanted in text.lower() for text in kind.texts(row)):
                found.append(row)
                if len(found) > MOST:
                    break
            if number % AT_ONCE == 0:
                await next_slice()
        return found


def _ask(call: Call) -> Question:
    request = read_json(call.body, BODY)
    if len(request.text) < LEAST:
        raise ApiError(400, f"fuzzy search query must be at least {LEAST} characters, got {len(request.text)}")
    kinds = contexts_of(request.context, _KINDS)
    namespace = call.query.namespace
    return FuzzySearch(None if namespace == "*" else namespace, request.text, kinds, call.caller)


FUZZY = Read(
    name="fuzzySearch",
    need=SEARCHES,
    summary="Find things by a part of their name or ID",
    answer=FuzzyView,
    parameters=("namespace", *READS),
    body=BODY,
    ask=_ask,
    blocking=False,
)
