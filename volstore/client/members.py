"""Sends a request to one member after another until a member answers, without having it executed twice.

A read can always be repeated, and so can a write that certainly had no effect. Any other write is repeated only with
volstore, which executes requests with the same Idempotency-Key only once. Nomad has no such keys.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Mapping
from itertools import count
from typing import Any

from volstore.client.connection import Connection, ports_of, servers_of, to_member
from volstore.client.errors import BadAddress, Unreachable
from volstore.client.exchange import Answer, Request, Transport
from volstore.common.text import join_address
from volstore.protocol.refusals import KEY_NEEDS_TOKEN, NO_LEADER

MEMBERS = "/v1/agent/members"
ANSWERING = 15.0
"""The time limit for asking a member for the list of members, in seconds."""
LEARN_AGAIN = 60.0
"""The list of members is read again after so many seconds. That must happen in advance, because a client that has lost
all members it knows can't ask for the others."""
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 2.0
"""The pause between two rounds over all members, in seconds. It doubles with each round, up to the longest."""
AT_A_LIMIT = 10.0
"""If a server says that its caller exceeds a rate limit, and when to come back, the request is repeated for so many
seconds even without patience. Otherwise a command that writes much would stop half-way."""
_BUSY = frozenset({429, 502, 503, 504})
"""With these statuses a server, or a proxy in front of it, says that it can't answer now."""


class Members:
    """Knows the cluster's members, and which of them is asked at present. Many tasks may use it at once."""

    def __init__(self, connection: Connection, transport: Transport, patience: float) -> None:
        """`patience` is as for `Client`. Raises BadAddress if the connection's address is invalid."""
        self.of_volstore = False
        """Whether the last answer came from volstore, and not from Nomad."""
        self._given = self._known = servers_of(connection)
        self._at = self._given[0]
        self._ports = {ports[0]: ports for ports in ports_of(connection) if len(ports) > 1}
        """The two possible URLs of each server that was given without a port. The URL that has last answered comes
        first."""
        self._connection = connection
        self._transport = transport
        self._patience = patience
        self._learns = self._stale = patience > 0
        """`_learns` says whether this client asks the cluster for its members at all. `_stale` says that it must do so
        before the next request."""
        self._learned_at: float | None = None
        self._may_send_keys = True
        """This becomes false when a server refuses an Idempotency-Key, as it does with access control and no token."""

    @property
    def does_once(self) -> bool:
        """Whether a write gets an Idempotency-Key. It does if the server is volstore, and `patience` allows repeats."""
        return self._learns and self.of_volstore and self._may_send_keys

    def also_ask(self, servers: tuple[str, ...]) -> None:
        """Use these members besides those of the connection."""
        self._known = tuple(dict.fromkeys((*self._given, *servers)))

    async def ask(self, request: Request, key: str = "") -> Answer:
        """Send the request, and return the answer. An answer that means "not now" is returned only if no member gave
        another. Raises Unreachable or BadAddress if no member answers.

        `key` is the Idempotency-Key of a write. By default a new key is made.
        """
        is_due = self._learned_at is not None and time.monotonic() - self._learned_at >= LEARN_AGAIN
        if is_due:
            self._learned_at = time.monotonic()  # Set this first, so that other tasks don't ask at the same time.
        if (self._stale or is_due) and _is_busy(answer := await self._learn(request.seconds)):
            return answer  # The patience was used up in asking for the members.
        if request.method != "GET" and self.does_once:
            keyed = request._replace(headers={**request.headers, "Idempotency-Key": key or new_key()})
            answer = await self.repeat(keyed, harmless=True)
            if self._connection.token or answer.reason != KEY_NEEDS_TOKEN:
                return answer
            self._may_send_keys = False
        return await self.repeat(request, harmless=request.method == "GET")

    async def repeat(self, request: Request, *, harmless: bool) -> Answer:
        """Try the request at the members known so far, without adding an Idempotency-Key. `harmless` says that the
        request may be repeated even if it may have been executed."""
        end = last = None
        unusable: set[str] = set()
        for attempt in count(1):
            server = self._at
            tried: Answer | Unreachable | BadAddress
            try:
                tried = await self._send(server, request)
            except Unreachable as error:
                tried, asked, had_no_effect = error, 0, not error.sent
            except BadAddress as error:  # One member's bad certificate says nothing about the other members.
                unusable.add(server)
                tried, asked, had_no_effect = error, 0, True
            else:
                if not _is_busy(tried):
                    self.of_volstore = tried.of_volstore
                    return tried
                asked, had_no_effect = tried.number("Retry-After") or 0, tried.status == 429
            if last is None or not had_no_effect or (request.method == "GET" and server not in unusable):
                # For a write, an error without effect must not hide an earlier one that may have had an effect.
                last = tried
            self._leave(server)
            # Another member may answer, so each member is asked once before the first pause.
            rounds = attempt // len(self._known)
            pause = max(asked, pause_after(rounds)) if rounds else 0.0
            now = time.monotonic()
            if end is None:
                end = now + max(self._patience, AT_A_LIMIT if had_no_effect and asked else 0.0)
            if not (harmless or had_no_effect) or (pause and now + pause > end) or unusable.issuperset(self._known):
                if isinstance(last, Exception):
                    raise last
                return last
            await self._transport.pause(pause)
        raise AssertionError("counting has no end")

    async def _send(self, server: str, request: Request) -> Answer:
        if server not in self._ports:
            return await self._transport.send(server, request)
        first, second = self._ports[server]
        try:
            return await self._transport.send(first, request)
        except Unreachable as error:
            if error.sent:
                raise
            try:
                answer = await self._transport.send(second, request)
            except Unreachable as again:
                raise again if again.sent else Unreachable(f"{error} Nor does {second} answer", sent=False) from None
        self._ports[server] = second, first
        return answer

    def _leave(self, server: str) -> None:
        """Switch to the next member, unless another task has done so already, and have the list of members read
        again."""
        if server == self._at:
            place = self._known.index(server) if server in self._known else -1
            self._at = self._known[(place + 1) % len(self._known)]
        self._stale = self._learns

    async def _learn(self, seconds: float) -> Answer:
        """Ask for the other members, which works if the token has the right. With Nomad nothing is learned, because its
        members don't give the addresses of their API."""
        headers = {"X-Nomad-Token": self._connection.token} if self._connection.token else {}
        try:
            answer = await self.repeat(Request("GET", MEMBERS, headers, seconds=min(seconds, ANSWERING)), harmless=True)
        except Unreachable as error:
            error.sent = False  # Only the question for the members was sent, and not the caller's own request.
            raise
        self._stale = _is_busy(answer)
        if answer.status == 200 and self.of_volstore:
            self._learned_at = time.monotonic()
            found = connections(answer.json, self._connection, answer.server)
            self.also_ask(tuple(servers_of(member)[0] for member in found.values()))
        return answer


def new_key() -> str:
    return os.urandom(16).hex()


def connections(members: Mapping[str, Any], connection: Connection, asked: str) -> dict[str, Connection]:
    """Return a connection to each member, by name. `members` is the answer to MEMBERS from the server at `asked`."""
    found = {}
    for member in members["Members"]:
        tags = member["Tags"]
        # The port is missing for a member of Nomad, and for a member that the server hasn't heard since its start.
        if tags.get("http_port"):
            name = member["Name"].removesuffix(f".{tags['region']}")
            found[name] = to_member(connection, asked, join_address(tags["http_addr"], tags["http_port"]))
    return found


def _is_busy(answer: Answer) -> bool:
    return answer.status in _BUSY or answer.reason == NO_LEADER  # Nomad answers with 500 when it has no leader.


def pause_after(rounds: int) -> float:
    """Return the seconds to wait after so many rounds. They vary at random, so that clients don't all return at
    once."""
    return min(LONGEST_PAUSE, FIRST_PAUSE * 2 ** min(rounds - 1, 10)) * random.uniform(0.5, 1.0) if rounds else 0.0
