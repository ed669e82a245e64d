"""The tables that identify a caller: tokens, one-time tokens and nodes' secrets. They know nothing of rights.

They hold no secrets, only the SHA-256 of each. Secrets are long and random, so a plain hash reveals nothing, and
looking up a hash needs no comparison in constant time.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from volstore.core.acl.rows import (
    AclToken,
    GrantedToken,
    OneTimeToken,
)
from volstore.core.departures import Departures
from volstore.core.events import AccessChanged, Event
from volstore.core.logtime import Timers
from volstore.core.model import Node
from volstore.core.ordered import Ordered
from volstore.core.tables import Table, grown

TOKEN = "token"
"""A kind of departure and of change."""

ONE_FAMILY = 64
"""The most sessions of one token, and tokens from one user's logins. A further one replaces the oldest."""


class Credentials:
    """`left` gets departures, `note` gets events, `timers` has the expiry of tokens."""

    __slots__ = (
        "_by_secret",
        "_expiring",
        "_families",
        "_left",
        "_node_secrets",
        "_note",
        "_one_time",
        "_timers",
        "one_time",
        "tokens",
    )

    def __init__(self, left: Departures, timers: Timers, note: Callable[[Event], None]) -> None:
        self.tokens: Table[str, AclToken] = Table(
            "acl-tokens", AclToken, lambda row: row.accessor_id, grown(AclToken, GrantedToken)
        )
        self.one_time: Table[str, OneTimeToken] = Table("acl-one-time", OneTimeToken, lambda row: row.accessor_id)
        """One-time tokens, in the order of expiry."""
        self._left = left
        self._timers = timers
        self._note = note
        self._by_secret: dict[bytes, str] = {}
        self._expiring: Ordered[tuple[int, str]] = Ordered()
        self._node_secrets: dict[bytes, set[str]] = {}
        self._one_time: dict[bytes, str] = {}
        self._families: dict[str, set[str]] = {}

    def token_of(self, secret_hash: bytes, now: int) -> AclToken | None:
        """The token whose secret has this SHA-256, unless it has expired at `now` (log time)."""
        return self.token(self._by_secret.get(secret_hash, ""), now)

    def token(self, accessor_id: str, now: int = 0) -> AclToken | None:
        token = self.tokens.get(accessor_id)
        return None if token is None or self.expired(token, now) else token

    def expired(self, token: AclToken, now: int) -> bool:
        """Whether the token has expired at `now` (log time)."""
        return 0 < self.expiry(token) <= now

    def expiry(self, token: AclToken) -> int:
        """The token's expiry in log time, 0 for never. A token from before the measured time has no timer: its date was
        log time."""
        at = self._timers.token(token.accessor_id)
        return token.expiration_time if at is None else at

    def expiration_date(self, token: AclToken) -> int:
        """The expiration date for users, in nanoseconds since 1970. Corrects dates that a wrong clock stamped."""
        at = self._timers.token(token.accessor_id)
        return token.expiration_time - (self._timers.ahead if at is None else 0)

    def next_expiry(self) -> int | None:
        """The log time at which the next token expires."""
        next_one_time = next((row.expires for row in self.one_time), None)
        waited_for = [at for at in (next((at for at, _ in self._expiring), None), next_one_time) if at is not None]
        return min(waited_for, default=None)

    def is_node_secret(self, secret_hash: bytes) -> bool:
        return secret_hash in self._node_secrets

    def node_of(self, secret_hash: bytes) -> str:
        """The node whose secret has this SHA-256; "" if there is none. The first one if several nodes have it."""
        return min(self._node_secrets.get(secret_hash, ("",)))

    # Changes; `index` is the FSM's, of the command that is being applied.

    def put_token(self, token: AclToken, expires: int | None = None) -> None:
        """Add or replace. `expires`: log time, 0 for never. None keeps the present timer, or uses the token's date."""
        old = self.tokens.put(token)
        if old is not None:
            self._forget(old)
        if expires is not None and self._timers.measured:
            if expires:
                self._timers.set_token(token.accessor_id, expires)
            else:
                self._timers.drop_token(token.accessor_id)
        self._know(token)
        self._note(AccessChanged(TOKEN, token.accessor_id, token))

    def remove_token(self, accessor_id: str, index: int) -> None:
        """Remove a token and its sessions."""
        for session in sorted(self._families.get(f"token {accessor_id}", ())):
            self.remove_token(session, index)
        if accessor_id in self.one_time.rows:
            self.remove_one_time(accessor_id)
        removed = self.tokens.remove(accessor_id)
        self._forget(removed)
        self._timers.drop_token(accessor_id)
        self._left.record(index, TOKEN, accessor_id)
        self._note(AccessChanged(TOKEN, accessor_id, removed, gone=True))

    def remove_expired(self, now: int, index: int, most: int) -> None:
        """Remove up to `most` expired tokens, oldest first, and as many one-time tokens."""
        for row in list(islice(self.one_time, most)):
            if row.expires > now:
                break
            self.remove_one_time(row.accessor_id)
        for time, accessor_id in list(islice(self._expiring, most)):
            if time > now:
                return
            if accessor_id in self.tokens.rows:  # a session may have gone with its token
                self.remove_token(accessor_id, index)

    def make_room(self, family: str, index: int) -> None:
        """Remove the oldest tokens of a family, to make room for one more."""
        members = self._families.get(family, ())
        if len(members) >= ONE_FAMILY:
            rows = self.tokens.rows
            self.remove_token(min(members, key=lambda id: (rows[id].create_index, id)), index)

    def put_one_time(self, row: OneTimeToken) -> None:
        """Replace the token's present one-time token."""
        if row.accessor_id in self.one_time.rows:
            self.remove_one_time(row.accessor_id)
        self.one_time.put(row)
        self._one_time[row.secret_hash] = row.accessor_id

    def remove_one_time(self, accessor_id: str) -> None:
        del self._one_time[self.one_time.remove(accessor_id).secret_hash]

    def one_time_of(self, secret_hash: bytes, now: int) -> OneTimeToken | None:
        """The one-time token whose secret has this SHA-256, unless it has expired at `now` (log time)."""
        row = self.one_time.get(self._one_time.get(secret_hash, ""))
        return None if row is None or row.expires <= now else row

    def knows_secret(self, secret_hash: bytes) -> bool:
        """Whether a token or a node has this secret already. Then no other may have it."""
        return secret_hash in self._by_secret or self.is_node_secret(secret_hash) or secret_hash in self._one_time

    def follow_node(self, old: Node | None, new: Node | None) -> None:
        """Update the index of nodes' secrets."""
        if old is not None and old.secret_hash:
            holders = self._node_secrets[old.secret_hash]
            holders.discard(old.id)
            if not holders:
                del self._node_secrets[old.secret_hash]
        if new is not None and new.secret_hash:
            self._node_secrets.setdefault(new.secret_hash, set()).add(new.id)

    def _load_one_time(self, encoded: bytes) -> None:
        row = self.one_time.load(encoded)
        self._one_time[row.secret_hash] = row.accessor_id

    def _load_token(self, encoded: bytes) -> None:
        self._know(self.tokens.load(encoded))

    def _know(self, token: AclToken) -> None:
        self._by_secret[token.secret_hash] = token.accessor_id
        if expiry := self.expiry(token):
            self._expiring.add((expiry, token.accessor_id))
        if family := _family(token):
            self._families.setdefault(family, set()).add(token.accessor_id)

    def _forget(self, token: AclToken) -> None:
        if self._by_secret.get(token.secret_hash) == token.accessor_id:
            del self._by_secret[token.secret_hash]
        if expiry := self.expiry(token):
            self._expiring.remove((expiry, token.accessor_id))
        if family := _family(token):
            self._families[family].discard(token.accessor_id)
            if not self._families[family]:
                del self._families[family]


def _family(token: AclToken) -> str:
    return token.family if isinstance(token, GrantedToken) else ""
