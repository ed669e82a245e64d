"""The paginator of all lists: rows in the order of their keys, pages from the row that the token names.

A token is the key of the next page's first row, as text. It is compared, not looked up, so it stays valid if the row is
removed.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any, TypeVar, cast

from msgspec import Struct

from volstore.bexpr.shapes import Record
from volstore.core.errors import ApiError
from volstore.http.endpoints.filters import chosen, compiled
from volstore.http.endpoints.views import encode_into
from volstore.http.json.parameters import Query
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import printable
from volstore.http.server.slices import next_slice

Row = TypeVar("Row")

RENDERED = 500
"""Rows rendered before other tasks of the loop get a turn: 1 to 3 ms of work."""
COPIED = 1024 * 1024
"""Lists up to this number of bytes are copied into a buffer of the exact size."""
SORTED = 5000
"""Rows sorted before other tasks of the loop get a turn."""
_BRACKET, _COMMA = b"[,"

NEXT = "X-Nomad-NextToken"


class Asked(Struct, frozen=True):
    """The requested page: at most `size` rows (0: all) from `token` on that pass `filter`."""

    size: int = 0
    token: str = ""
    reverse: bool = False
    filter: str = ""


def wanted(query: Query, shape: Record) -> Asked:
    """Read the page's parameters from the query. An invalid filter is refused here, before any waiting. Raises
    ApiError."""
    want = Asked(query.per_page, query.text("next_token"), query.reverse, query.text("filter"))
    if want.filter:
        compiled(want.filter, shape)
    return want


class Order(Struct, frozen=True):
    """The order of a list. `key`: a row's key; `text`: a key as a token; `read`: a token as a key. `sort`: the first
    part of the key, for rows that must be sorted; None: they are in order already.
    """

    key: Callable[[Any], Any]
    text: Callable[[Any], str] = str
    read: Callable[[str], Any] = str
    sort: Callable[[Any], Any] | None = None


def by_index_and(id: Callable[[Any], str]) -> Order:
    """Nomad's order of objects by creation: by CreateIndex, then ID. Tokens are `CREATEINDEX.ID`."""
    return Order(
        lambda row: (row.create_index, id(row)),
        lambda key: f"{key[0]}.{key[1]}",
        _index_and_id,
        attrgetter("create_index"),
    )


def _index_and_id(token: str) -> tuple[int, str]:
    index, _, id = token.partition(".")
    if not (index.isascii() and index.isdigit()) or len(index) > 20:
        raise ApiError(
            400, f'Invalid next_token: "{printable(token, 64)}"; give back {NEXT} as it came, like 123.some-id'
        )
    return int(index), id


async def answer(
    rows: Iterable[Row],
    want: Asked,
    order: Order,
    shown: Callable[[Row], Any],
    shape: Record,
    seen: Callable[[Row], Any] | None = None,
) -> Reply:
    """The page as a reply. `shown` makes a row's view; `seen` makes the value for filters (None: the same), of type
    `shape`. Reads `rows` before it first yields. Raises ApiError 400.
    """
    start = order.read(want.token) if want.token else None
    predicate = compiled(want.filter, shape) if want.filter else None
    found = list(rows)
    if order.sort is not None:
        await _sort(found, order.sort, order.key)
    if start is not None and want.reverse:
        del found[bisect_right(found, start, key=order.key) :]
    elif start is not None:
        del found[: bisect_left(found, start, key=order.key)]
    if want.reverse:
        found.reverse()
    most = want.size + 1 if want.size else sys.maxsize
    if predicate is not None:
        test, view = predicate.begin(), seen or shown
        found = await chosen(found, lambda row: test(view(row)), predicate, most)
    headers = {}
    if want.size and len(found) > want.size:
        headers[NEXT] = order.text(order.key(found[want.size]))
        found = found[: want.size]
    return Reply(json=Json(await rendered(found, lambda some: [shown(row) for row in some])), headers=headers)


async def _sort(rows: list[Row], first: Callable[[Row], Any], key: Callable[[Row], Any]) -> None:
    """Sort in place by `key`, which begins with `first`. Sorting by `first` is quick; the rest is done in slices."""
    if len(rows) > SORTED:
        await next_slice()  # let other tasks run: reading the rows took long enough
    rows.sort(key=first)
    start = 0
    while start < len(rows):
        end = min(start + SORTED, len(rows))
        while end < len(rows) and first(rows[end]) == first(rows[end - 1]):
            end += 1
        rows[start:end] = sorted(rows[start:end], key=key)
        start = end
        if start < len(rows):
            await next_slice()


def itself(row: Row) -> Row:
    """The value for filters if the shape is that of the row itself, not of its view."""
    return row


async def rendered(rows: list[Row], items: Callable[[list[Row]], list[Any]]) -> bytes:
    """Render a list as JSON, in slices. `items` makes the views of some rows, which must be frozen."""
    # Use one growing buffer, as joining chunks would leave holes of tens of megabytes in the heap.
    buffer = bytearray(b"]")
    for start in range(0, len(rows), RENDERED):
        if start:
            await next_slice()
        place = len(buffer) - 1
        encode_into(items(rows[start : start + RENDERED]), buffer, place)
        buffer[place] = _COMMA
    if not rows:
        return b"[]"
    buffer[0] = _BRACKET
    # Don't copy a long list: that would take as long as ten slices. Nobody changes the buffer any more, and sending and
    # compressing accept any buffer.
    return bytes(buffer) if len(buffer) <= COPIED else cast(bytes, buffer)
