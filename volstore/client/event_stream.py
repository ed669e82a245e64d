"""Follows the event stream of a cluster: from any member, and from another one when that is lost.

Every member has the same events under the same indexes, so the next member goes on after the last index that was seen.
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
from volstore.client.connection import servers_of
from volstore.client.members import LEARN_AGAIN, pause_after

STREAM = "/v1/event/stream"
SILENCE = 30.0
"""Seconds without a line after which a member counts as lost. It sends a heartbeat every 10."""
_MOST_MEMBERS = 16
_QUIET_ATTEMPTS = 4
_NEVER = 2**64 - 1
"""An unreachable index: only the headers are needed."""


class Follower:
    """The lines of the stream, each once, without heartbeats. `start`: the first index; 0: everything that the current
    member has; None: only new events. `lost` gets the reason when a member is lost.
    """

    def __init__(
        self,
        client: SyncClient,
        topics: Sequence[str],
        start: int | None,
        lost: Callable[[str], None] = lambda why: None,
    ) -> None:
        given = client.connection
        self._clients = [SyncClient(replace(given, address=one), SILENCE) for one in servers_of(given.address)]
        self._topics = [("topic", topic) for topic in topics]
        self._start = start
        self._next = 0
        self._lost = lost
        self._learned_at = 0.0
        self._may_learn = True

    def lines(self) -> Iterator[dict[str, Any]]:
        """Yields lines without an end. Raises ClientError if no member serves at the start, or if any refuses."""
        client, newest, first = self._begin()
        self._next = newest + 1 if self._start is None else self._start or first
        self._learn_members(client)
        while True:
            before, client = client, self._choose()
            if client.connection != before.connection:
                self._learn_members(client)
            yield from self._read(client)

    def _begin(self) -> tuple[SyncClient, int, int]:
        """The first member that serves streams, and its indexes. One without a leader still knows the others."""
        errors: dict[str, ClientError] = {}
        while client := next((one for one in self._clients if one.connection.address not in errors), None):
            try:
                return client, *self._look(client)
            except ClientError as error:
                _raise_if_final(error)
                errors[client.connection.address] = error
                if isinstance(error, HttpError) and error.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    self._learn_members(client)
        raise next(iter(errors.values()))

    def _read(self, client: SyncClient) -> Iterator[dict[str, Any]]:
        """Read from one member until it is lost, or lacks events that another one has."""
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
        """The member that has the next index, otherwise the one that lacks the fewest. Waits until one answers."""
        for attempt in count():
            if able := self._able():
                return able[0][1]
            if attempt == _QUIET_ATTEMPTS:
                self._lost("no member serves events now: each is away or has no leader; trying on")
            time.sleep(pause_after(attempt + 1))
        raise AssertionError("counting has no end")

    def _able(self) -> list[tuple[int, SyncClient]]:
        """The members that answer, with the first index that each has. Those that lack the fewest events come first."""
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
        return sorted(found, key=lambda one: one[0])

    def _look(self, client: SyncClient) -> tuple[int, int]:
        """A member's newest index, and the first whose events it has."""
        with client.endless(STREAM, [*self._topics, ("index", str(_NEVER))]) as answer:
            return int(answer.headers["X-Nomad-Index"]), int(answer.headers["X-Volstore-First-Index"])

    def _learn_members(self, asked: SyncClient) -> None:
        """Add the cluster's other members, as far as the caller may know them. Earlier ones stay, at the end: a member
        that has just started doesn't know all addresses."""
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
        known = {one.connection.address: one.connection for one in (first, *members.values(), *earlier)}
        self._clients = [SyncClient(connection, SILENCE) for connection in known.values()][:_MOST_MEMBERS]


def _is_final(error: Exception) -> bool:
    """Whether it is a refusal that the next member would repeat."""
    return isinstance(error, HttpError) and error.status < 500 and error.status != 429


def _raise_if_final(error: Exception) -> None:
    if _is_final(error):
        raise error
