"""Builds the verbs `list` and `delete` of simple resources, which differ only in their route, columns and words.

Written out for each resource, these verbs would be copies whose paging, options and errors drift apart.
"""

from collections.abc import Callable, Mapping
from typing import Any

import click

from volstore.client import SyncClient, segment
from volstore.terminal.arguments import connected, output_options, reading
from volstore.terminal.output import Form, complain, echo, failing, table
from volstore.terminal.paging import Paging, list_options

Column = str | Callable[[Any], object]
"""A column is the name of a field of the API's item, or a function that makes the cell from the item."""


def add_list(
    group: click.Group, *, help: str, example: str, route: str, doing: str, columns: Mapping[str, Column], empty: str
) -> None:
    """Add the verb `list` to the group. The keys of `columns` are the headings. If the request fails, `doing` completes
    the message "Error ...". `empty` is printed in place of a table without rows."""

    @group.command("list", help=help, examples=[example])
    @list_options
    @output_options
    @reading
    def list_items(client: SyncClient, paging: Paging, form: Form) -> None:
        with failing(doing):
            items = paging.fetch(client, route)
        if form.prints(items):
            return
        if items:
            table(list(columns), [[_cell(item, column) for column in columns.values()] for item in items])
        else:
            complain(empty)


def _cell(item: Any, column: Column) -> object:
    return item[column] if isinstance(column, str) else column(item)


def add_delete(
    group: click.Group, *, help: str, example: str, route: str, doing: str, done: str, metavar: str = "NAME"
) -> None:
    """Add the verb `delete` to the group. The name that the user gives is appended to `route`, and replaces {} in the
    message `done`."""

    @group.command("delete", help=help, examples=[example])
    @click.argument(metavar.lower(), metavar=metavar)
    @connected
    def delete_item(client: SyncClient, **given: str) -> None:
        name = given[metavar.lower()]
        with failing(doing):
            client.delete(f"{route}/{segment(name)}")
        echo(done.format(name))
