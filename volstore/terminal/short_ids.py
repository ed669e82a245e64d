"""Lets users give only the beginning of an ID, as lists print it, as long as that beginning is unique."""

from collections.abc import Callable, Iterable
from typing import Any

from volstore.client import HttpError, SyncClient
from volstore.terminal.output import Failed


def only_one(what: str, given: str, ids: Iterable[str]) -> str | None:
    """Return the only ID in `ids` that begins with `given`, or None if there is none. Raises Failed if there are
    several."""
    found = sorted({id for id in ids if id.startswith(given)})
    if len(found) > 1:
        raise Failed(f'Prefix "{given}" matched multiple {what} ({len(found)}); give the whole ID')
    return found[0] if found else None


def with_whole_id[T](given: str, do: Callable[[str], T], find: Callable[[str], str | None]) -> T:
    """Call `do` with the given ID. If no such object exists, call it again with the whole ID that `find` returns. In
    this order, a whole ID needs only one request, and no right to list."""
    try:
        return do(given)
    except HttpError as error:
        if error.status not in (400, 404):  # Nomad answers 400 instead of 404 for some short IDs.
            raise
        whole = _found(find, given, error)
        if whole == given:
            raise
    return do(whole)


def _found(find: Callable[[str], str | None], given: str, refused: HttpError) -> str:
    """Look the whole ID up, or return `given` if there is none. If the caller may not list, raise the first refusal
    again, because it tells the user more."""
    try:
        return find(given) or given
    except HttpError:
        raise refused from None


def find_allocation(client: SyncClient, given: str) -> str | None:
    """Find the ID of the allocation that begins with `given`, in the connection's namespace."""
    return only_one("allocations", given, (row["ID"] for row in client.get("/v1/allocations", prefix=given)))


def _node_named(client: SyncClient, name: str) -> dict[str, Any] | None:
    """Find the node with this name, or return None. Raises Failed if several nodes have the name, and HttpError."""
    named: list[dict[str, Any]] = [item for item in client.get("/v1/nodes") if item["Name"] == name]
    if len(named) > 1:
        each = ", ".join(sorted(f"{item['ID']} ({item['Name']}, {item['Status']})" for item in named))
        raise Failed(f'"{name}" matches multiple nodes: {each}; give the whole ID')
    return named[0] if named else None


def matching_nodes(client: SyncClient, given: str) -> list[dict[str, Any]]:
    """Find the node with this ID, or else the node with this name, or else all nodes whose ID begins with it.

    Raises Failed for an ambiguous name, and ClientError.
    """
    matches: list[dict[str, Any]] = client.get("/v1/nodes", prefix=given)
    if exact := [item for item in matches if item["ID"] == given]:
        return exact
    named = _node_named(client, given) if given and client.of_volstore else None
    return matches if named is None else [named]


def id_if_named(client: SyncClient, given: str) -> str:
    """Return the ID of the node whose name is `given`. If there is none, or the caller may not list nodes, return
    `given` itself."""
    try:
        return next((str(item["ID"]) for item in matching_nodes(client, given) if item["Name"] == given), given)
    except HttpError as error:
        if error.status != 403:
            raise
        return given


def find_token(client: SyncClient, given: str) -> str | None:
    found = client.get("/v1/acl/tokens", prefix=given)
    return only_one("tokens", given, (row["AccessorID"] for row in found))
