"""The options that all list commands share: a filter and pages, spelled as in Nomad, and an order. `listed` reads
all pages of a list."""

import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from operator import methodcaller
from typing import Any

import click

from volstore.client import SyncClient
from volstore.terminal.output import complain
lazy from volstore.bexpr import FilterError, compile_filter
lazy from volstore.bexpr.schema import DYNAMIC, Record

_LARGE_PAGE = "1000"


def listed(client: SyncClient, path: str, **parameters: str) -> Iterator[dict[str, Any]]:
    """Yield all rows of a list, and fetch them page by page. Raises ClientError."""
    token = ""
    while True:
        rows, token = client.page(path, {**parameters, "per_page": _LARGE_PAGE, "next_token": token})
        yield from rows
        if not token:
            return


@dataclass(frozen=True, slots=True)
class Paging:
    """The options of a list, as query parameters. Empty options aren't sent."""

    filter: str = ""
    per_page: str = ""
    next_token: str = ""
    reverse: str = ""
    sort: str = ""
    """This is the field to sort by. The sorting happens in the command line, because a server lists only in the order
    of its keys."""

    @property
    def given(self) -> bool:
        return self != NOT_PAGED

    def fetch(self, client: SyncClient, path: str, **parameters: str) -> Any:
        """Fetch a list. If there are more pages, print on stderr how to see the next one.

        Raises ClientError, and click.UsageError for a field that the items don't have.
        """
        asked = {"filter": self.filter, "per_page": self.per_page, "next_token": self.next_token}
        if self.sort:
            return sort_by(self.sort, client.page(path, {**parameters, **asked})[0], reverse=bool(self.reverse))
        found, token = client.page(path, {**parameters, **asked, "reverse": self.reverse})
        if token:
            complain(f"Results have been paginated. For the next page, run the command again with --page-token {token}")
        return found

    def choose(self, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Filter and sort a whole list in the command line, for lists that no server filters. Raises
        click.UsageError."""
        chosen = _matching(self.filter, items) if self.filter else items
        if self.sort:
            return sort_by(self.sort, chosen, reverse=bool(self.reverse))
        return chosen[::-1] if self.reverse else chosen


NOT_PAGED = Paging()


def _matching(expression: str, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    shape = Record({name: (DYNAMIC, methodcaller("get", name, "")) for item in items for name in item}, "item")
    try:
        return list(filter(compile_filter(expression, shape).begin(), items))
    except FilterError as error:
        raise click.UsageError(f"--filter: {error}") from None


def sort_by(wanted: str, items: list[dict[str, Any]], *, reverse: bool = False) -> list[dict[str, Any]]:
    """Sort `items` by a field. `PluginID`, `plugin-id` and `"Plugin ID"` all name the same field.

    The end of a name is enough if no other field ends so, which lets users sort by the column `Writers` for
    `CurrentWriters`. Raises click.UsageError if the items have no such field.
    """
    if wanted.startswith("-"):
        raise click.UsageError(f"--sort takes a field; for the reverse order write: --sort {wanted[1:]} --reverse")
    names = {name for item in items for name, value in item.items() if not isinstance(value, dict | list)}
    ending = [name for name in names if _folded(name).endswith(_folded(wanted))]
    field = next((name for name in ending if _folded(name) == _folded(wanted) or len(ending) == 1), "")
    if not field and items:
        raise click.UsageError(f"can't sort by {wanted}; there are {', '.join(sorted(names))}")
    return sorted(items, key=lambda item: _rank(item.get(field)), reverse=reverse)


def _folded(name: str) -> str:
    return "".join(filter(str.isalnum, name)).lower()


def _rank(value: Any) -> tuple[int, Any]:
    """Make a key that can sort mixed values: missing values come first, then numbers, and then texts."""
    return (0, 0) if value is None else (2, value) if isinstance(value, str) else (1, value)


def choice_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of `list_options` to a command whose list has no pages. The command must call `paging.choose`."""
    return list_options(function, pages=False)


def list_options(function: Callable[..., Any], *, pages: bool = True) -> Callable[..., Any]:
    """Add --filter, --sort, --per-page, --page-token and --reverse to a command, and pass them to it as `paging`."""

    @functools.wraps(function)
    def command(*args: Any, **kwargs: Any) -> Any:
        paging = Paging(
            kwargs.pop("filter_") or "",
            str(kwargs.pop("per_page", "") or ""),
            kwargs.pop("page_token", "") or "",
            "true" if kwargs.pop("reverse") else "",
            kwargs.pop("sort") or "",
        )
        if paging.sort and (paging.per_page or paging.next_token):
            raise click.UsageError("--sort orders a whole list, not a page; leave out --per-page and --page-token")
        return function(*args, paging=paging, **kwargs)

    of_pages = (
        click.option("--page-token", metavar="TOKEN", help="Begin at the page of this token."),
        click.option(
            "--per-page", metavar="N", type=click.IntRange(0, 2**31 - 1), help="List at most this many items."
        ),
    )
    for option in (
        click.option("--reverse", is_flag=True, help="List in reverse order."),
        *(of_pages if pages else ()),
        click.option("--sort", metavar="FIELD", help="List in the order of this field, e.g. ModifyIndex."),
        click.option(
            "--filter", "filter_", metavar="EXPRESSION", help="List matching items only, e.g. 'PluginID == \"ebs\"'."
        ),
    ):
        command = option(command)
    return command
