"""Asks for secrets that a server shows only once."""

from collections.abc import Mapping
from typing import Any

from volstore.client import ClientError, SyncClient

_TRIES = 3


def with_new_secret(client: SyncClient, path: str, body: Mapping[str, Any] | None) -> Any:
    """Make a join token or a one-time token, and return the answer. Raises ClientError.

    If an answer gets lost, the client repeats the request, and the second answer is empty, because no server knows the
    secret any more. Another token is made then.
    """
    for _ in range(_TRIES):
        if made := client.put(path, body):
            return made
    raise ClientError(f"{_TRIES} tokens were made, but each answer got lost on its way")


def invitation(role: str, options: str, token: str) -> str:
    """Return the command by which a machine joins, and its join token. The token is no part of the command, because all
    users of that machine could read it in the list of processes."""
    return f"  volstore setup {role} --join - {options}".rstrip() + f"\n  When it asks, paste this token: {token}"
