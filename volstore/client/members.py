"""Sends a request to one member after the other until one answers, without executing it twice.

Reads are always repeated. A write is repeated if it certainly had no effect. Otherwise it is repeated only with
volstore, which executes an Idempotency-Key once. Nomad doesn't have such keys.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Mapping
from itertools import count
from typing import Any

from volstore.client.connection import Connection, ports_of, servers_of
from volstore.client.errors import BadAddress, Unreachable
from volstore.client.exchange import Answer, Request, Transport
from volstore.common.refusals import KEY_NEEDS_TOKEN, NO_LEADER
from volstore.common.text import join_address

MEMBERS = "/v1/agent/members"
ANSWERING = 15.0
"""The time limit for asking a member for the other ones, in seconds."""
LEARN_AGAIN = 60.0
"""Seconds after which the members are read again: once its own member is lost, a client can't ask for newer ones."""
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 2.0
"""Seconds between two rounds over all members; each pause is twice as long as the one before."""
AT_A_LIMIT = 10.0
"""Seconds for which a request is repeated in any case if a server says that its caller asks too much, and when to come
again. Otherwise a command that writes much would stop half-way."""
_BUSY = frozenset({429, 502, 503, 504})
"""Statuses of a server, or of a proxy before it, that can't answer now."""


class Members:
    """The known members, and the current one. Many tasks may use it at once."""

    def __init__(self, connection: Connection, transport: Transport, patience: float) -> None:
        """`patience`: see Client. Raises BadAddress."""
        self.of_volstore = False
        """Whether the last answer came from volstore, and not from Nomad."""
        self._given = self._known = servers_of(connection.address)
        self._at = self._given[0]
        self._ports = {ports[0]: ports for ports in ports_of(connection.address) if len(ports) > 1}
        """The servers that were given without a port: their two URLs, the one that answered last first."""
        self._connection = connection
        self._transport = transport
        self._patience = patience
        self._learns = self._stale = patience > 0
        """Whether to ask the cluster for its members: at all, and before the next request."""
        self._learned_at: float | None = None
        self._may_send_keys = True
        """With access control, volstore takes no key from a caller without a token."""

    @property
    def does_once(self) -> bool:
        """Whether a write gets an Idempotency-Key: the server is volstore, and `patience` allows repeating it."""
        return self._learns and self.of_volstore and self._may_send_keys

    def also_ask(self, servers: tuple[str, ...]) -> None:
        """Use these members besides the given ones."""
        self._known = tuple(dict.fromkeys((*self._given, *servers)))

    async def ask(self, request: Request, key: str = "") -> Answer:
        """Send the request and return the answer. A "not now" is returned only if no member gave another answer. Raises
        Unreachable and BadAddress.

        `key`: a write's Idempotency-Key; by default a new one.
        """
        is_due = self._learned_at is not None and time.monotonic() - self._learned_at >= LEARN_AGAIN
        if is_due:
            self._learned_at = time.monotonic()  # other tasks needn't ask, too
        if (self._stale or is_due) and _is_busy(answer := await self._learn(request.seconds)):
            return answer  # the patience is used up
        if request.method != "GET" and self.does_once:
            keyed = request._replace(headers={**request.headers, "Idempotency-Key": key or new_key()})
            answer = await self.repeat(keyed, harmless=True)
            if self._connection.token or answer.reason != KEY_NEEDS_TOKEN:
                return answer
            self._may_send_keys = False
        return await self.repeat(request, harmless=request.method == "GET")

    async def repeat(self, request: Request, *, harmless: bool) -> Answer:
        """As `ask`, without a key and at the members known so far. `harmless`: it may be repeated even if it was
        executed."""
        end = last = None
        unusable: set[str] = set()
        for attempt in count(1):
            server = self._at
            tried: Answer | Unreachable | BadAddress
            try:
                tried = await self._send(server, request)
            except Unreachable as error:
                tried, asked, had_no_effect = error, 0, not error.sent
            except BadAddress as error:  # one member's certificate says nothing about the others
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
            # Other members may answer: ask each once before the first pause.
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
        """Switch to the next member, unless another task did so already. Then read the list of members again."""
        if server == self._at:
            place = self._known.index(server) if server in self._known else -1
            self._at = self._known[(place + 1) % len(self._known)]
        self._stale = self._learns

    async def _learn(self, seconds: float) -> Answer:
        """Learn the other members, if the token has the right. Nomad's members don't give their API's address."""
        headers = {"X-Nomad-Token": self._connection.token} if self._connection.token else {}
        try:
            answer = await self.repeat(Request("GET", MEMBERS, headers, seconds=min(seconds, ANSWERING)), harmless=True)
        except Unreachable as error:
            error.sent = False  # the caller's own request wasn't
            raise
        self._stale = _is_busy(answer)
        if answer.status == 200 and self.of_volstore:
            self._learned_at = time.monotonic()
            self.also_ask(tuple(addresses(answer.json, self._at).values()))
        return answer


def new_key() -> str:
    return os.urandom(16).hex()


def addresses(members: Mapping[str, Any], asked: str) -> dict[str, str]:
    """The URL of each member, by name. `members`: the answer of MEMBERS; `asked`: whose."""
    found, scheme = {}, asked.partition(":")[0]
    for member in members["Members"]:
        tags = member["Tags"]
        if tags.get("http_port"):  # unknown to the current member since its start; or a member of Nomad
            name = member["Name"].removesuffix(f".{tags['region']}")
            found[name] = f"{scheme}://{join_address(tags['http_addr'], tags['http_port'])}"
    return found


def _is_busy(answer: Answer) -> bool:
    return answer.status in _BUSY or answer.reason == NO_LEADER  # Nomad says that with 500.


def pause_after(rounds: int) -> float:
    """Seconds to wait after so many rounds, with jitter, so that clients don't return all at once."""
    return min(LONGEST_PAUSE, FIRST_PAUSE * 2 ** min(rounds - 1, 10)) * random.uniform(0.5, 1.0) if rounds else 0.0
