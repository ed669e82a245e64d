"""Shared reads and writes of auth methods, binding rules, roles and policies."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Generic, Protocol, TypeVar

from msgspec import Struct

from volstore.api.common.paging import Asked, Order, answer
from volstore.api.common.views import encode
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.formats.filter.schema import Record
from volstore.http.json.replies import Json, Reply
from volstore.http.server.declaration import NotFound
from volstore.http.server.registry import Contact
from volstore.http.watch.topics import AccessTopic, Topic


class _Made(Protocol):
    @property
    def create_index(self) -> int: ...


T = TypeVar("T")
M = TypeVar("M", bound=_Made)


class Rows(Struct, Generic[T], frozen=True):
    """A table of access control (`kind`, as in acl/tables.py). `missing` is the error text for an unknown ID."""

    kind: str
    all: Callable[[State], Iterable[T]]
    get: Callable[[State, str], T | None]
    missing: str


class ListRows(Struct, Generic[T], frozen=True):
    """Lists all rows. `item` makes the view of a row in the list, of type `shape`."""

    rows: Rows[T]
    order: Order
    item: Callable[[T], Any]
    shape: Record
    want: Asked

    def topic(self, state: State) -> tuple[Topic, str]:
        return AccessTopic(self.rows.kind), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.access.moved_since(self.rows.kind, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        found = sorted(self.rows.all(state), key=self.order.key)
        return await answer(found, self.want, self.order, self.item, self.shape)


class ReadRow(Struct, Generic[T], frozen=True):
    """Reads a row by its ID."""

    rows: Rows[T]
    id: str
    view: Callable[[T], Any]

    def topic(self, state: State) -> tuple[Topic, str]:
        return AccessTopic(self.rows.kind), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.access.moved_since(self.rows.kind, index, self.id)

    async def answer(self, state: State, contact: Contact) -> Reply:
        row = self.rows.get(state, self.id)
        if row is None:
            raise NotFound(self.rows.missing)
        return Reply(json=Json(encode(self.view(row))))


def made(rows: Rows[M], state: State, id: str, index: int) -> M:
    """The present row that a command made. A repeated request with an Idempotency-Key has drawn another ID: it gets the
    row of the first request. Raises ApiError 404.
    """
    row = rows.get(state, id) or next((row for row in rows.all(state) if row.create_index == index), None)
    if row is None:
        raise ApiError(404, f"{rows.missing}: somebody else has removed it meanwhile")
    return row
