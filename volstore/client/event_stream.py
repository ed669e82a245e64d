"""Follows the event stream of a cluster, and goes on at another member when the present member is lost.

Every member has the same events under the same indexes. So the next member can go on after the last index that was
seen, and no event is lost or repeated.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from http import HTTPStatus
from http.client import HTTPException
from itertools import count
from typing import Any

from volstore.client import ClientError, HttpError, SyncClient, members_of
from volstore.client.connection import addresses_in
from volstore.client.members import LEARN_AGAIN, pause_after

STREAM = "/v1/event/stream"
SILENCE = 30.0
"""A member that sends no line for so many seconds counts as lost. A working member sends a heartbeat every 10 s."""
_MOST_MEMBERS = 16
_QUIET_ATTEMPTS = 4
_NEVER = 2**64 - 1
"""An index that no event will ever have. It is asked for when only the answer's headers are needed."""


class Follower:
    """Yields each line of the event stream once, and leaves the heartbeats out.

    `start` is the first index that is wanted. 0 means all events that the member still has, and None means only new
    events. `lost` is called with the reason when a member is lost.
    """

    def __init__(
        self,
        client: SyncClient,
        topics: Sequence[str],
        start: int | None,
        lost: Callable[[str], None] = lambda why: None,
    ) -> None:
        given = client.connection
        self._clients = [
            SyncClient(replace(given, address=address), SILENCE, patience=0) for address in addresses_in(given)
        ]
        self._topics = [("topic", topic) for topic in topics]
        self._start = start
        self._next = 0
        self._lost = lost
        self._learned_at = 0.0
        self._may_learn = True

    def lines(self) -> Iterator[dict[str, Any]]:
        """Yield lines for ever. Raises ClientError if no member serves the stream at the start, or if any member
        refuses it."""
        client, newest, first = self._begin()
        self._next = newest + 1 if self._start is None else self._start or first
        self._learn_members(client)
        while True:
            before, client = client, self._choose()
            if client.connection != before.connection:
                self._learn_members(client)
            yield from self._read(client)

    def _begin(self) -> tuple[SyncClient, int, int]:
        """Return the first member that serves the stream, with its newest and its oldest index. A member without a
        leader can't serve it, but is still asked for the other members."""
        errors: dict[str, ClientError] = {}
        while client := next((known for known in self._clients if known.connection.address not in errors), None):
            try:
                return client, *self._look(client)
            except ClientError as error:
                _raise_if_final(error)
                errors[client.connection.address] = error
                if isinstance(error, HttpError) and error.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    self._learn_members(client)
        raise next(iter(errors.values()))

    def _read(self, client: SyncClient) -> Iterator[dict[str, Any]]:
        """Yield lines from one member until that member is lost, or lacks events that another member has."""
        try:
            with client.endless(STREAM, [*self._topics, ("index", str(self._next))]) as answer:
                while read := answer.readline():
                    if time.monotonic() - self._learned_at >= LEARN_AGAIN:
                        self._learn_members(client)
                    line = json.loads(read)
                    if "UnknownIndex" not in line.get("Missed", ()):
                        if line.get("Index", 0) < self._next:
                            continue
                        if "Missed" in line and any(first <= self._next for first, _ in self._able()):
                            return
                    self._next = line["Index"] + 1
                    yield line
            self._lost(f"{client.connection.address} ended the stream")
        except (ClientError, OSError, HTTPException, ValueError) as error:
            _raise_if_final(error)
            self._lost(f"{client.connection.address}: {error}")

    def _choose(self) -> SyncClient:
        """Return a member that has the next index, or else the member that lacks the fewest events. Waits until a
        member answers."""
        for attempt in count():
            if able := self._able():
                return able[0][1]
            if attempt == _QUIET_ATTEMPTS:
                self._lost("no member serves events now: each is away or has no leader; trying on")
            time.sleep(pause_after(attempt + 1))
        raise AssertionError("counting has no end")

    def _able(self) -> list[tuple[int, SyncClient]]:
        """Return members that answer, each with the first wanted index that it has. Those that lack the fewest events
        come first."""
        found: list[tuple[int, SyncClient]] = []
        for client in self._clients:
            try:
                first = max(self._look(client)[1], self._next)
            except ClientError as error:
                _raise_if_final(error)
                continue
            found.append((first, client))
            if first == self._next:
                break
        return sorted(found, key=lambda pair: pair[0])

    def _look(self, client: SyncClient) -> tuple[int, int]:
        """Return a member's newest index, and the oldest index whose events it still has."""
        with client.endless(STREAM, [*self._topics, ("index", str(_NEVER))]) as answer:
            return int(answer.headers["X-Nomad-Index"]), int(answer.headers["X-Volstore-First-Index"])

    def _learn_members(self, asked: SyncClient) -> None:
        """Add the cluster's other members, if the token may list them. Members that were known before stay at the end
        of the list, because a member that has just started doesn't know all addresses."""
        self._learned_at = time.monotonic()
        if not self._may_learn:
            return
        first, *earlier = self._clients
        try:
            members = members_of(asked)
        except ClientError as error:
            self._may_learn = not _is_final(error)
            if not earlier:
                address = first.connection.address
                self._lost(f"only {address} is followed, as the other members can't be asked for: {error}")
            return
        known = {client.connection.address: client.connection for client in (first, *members.values(), *earlier)}
        self._clients = [SyncClient(connection, SILENCE, patience=0) for connection in known.values()][:_MOST_MEMBERS]


def _is_final(error: Exception) -> bool:
    """Return whether the error is a refusal that any other member would repeat."""
    return isinstance(error, HttpError) and error.status < 500 and error.status != 429


def _raise_if_final(error: Exception) -> None:
    if _is_final(error):
        raise error
