"""What the HTTP API needs of a running server. `volstore.server` implements it, so nothing here knows `cluster`."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from volstore.core.acl.rows import Caller
from volstore.core.commands import Command
from volstore.core.state import State
from volstore.core.store.outcomes import Idempotency, Outcome
from volstore.http.watch.waiters import Watch

if TYPE_CHECKING:  # Only the endpoints use the board; this package knows no resource.
    from volstore.core.usage.board import Board


class Contact(Struct, frozen=True):
    """The freshness of an answer: milliseconds since this server heard from the leader, and whether it knows one."""

    last_contact: int
    known_leader: bool


def freshness(index: int, contact: Contact) -> dict[str, str]:
    """The three headers with the freshness of an answer."""
    return {
        "X-Nomad-Index": str(index),
        "X-Nomad-KnownLeader": "true" if contact.known_leader else "false",
        "X-Nomad-LastContact": str(contact.last_contact),
    }


@dataclass(frozen=True, slots=True)
class ServerView:
    """A member of the cluster as the API shows it. Addresses are "HOST:PORT"; `status` alive, failed or left.
    `machine`: marks by which its host is recognised. `answers`: it has just answered; only the leader knows that."""

    name: str
    incarnation: str
    raft_address: str
    http_address: str
    version: str
    leader: bool
    voter: bool
    status: str
    machine: frozenset[str] = frozenset()
    answers: bool = True


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The cluster as this server sees it now. `stats` are the figures for agent/self, as strings. `seen_at`: the HTTP
    addresses of all members, also of absent ones.
    """

    name: str
    region: str
    datacenter: str
    leader: ServerView | None
    servers: tuple[ServerView, ...]
    stats: dict[str, dict[str, str]]
    seen_at: frozenset[str] = frozenset()


class Heard(Struct, frozen=True, array_like=True):
    """The answer to a heartbeat: nanoseconds within which the next one must come, and the node's state."""

    ttl: int
    node_modify_index: int
    node_count: int
    index: int


class LeadershipMoved(Exception):
    """This server doesn't lead: ask the leader."""


class Streams(Protocol):
    """The endless answers of a server. `cut_off`: it has been without a leader for too long to serve them."""

    cut_off: bool

    def wake_all(self) -> None: ...

    def close(self) -> None: ...


class Registry(Protocol):
    """One running server of volstore."""

    @property
    def state(self) -> State:
        """The applied state. Don't store it: a snapshot replaces the object."""
        ...

    @property
    def watch(self) -> Watch: ...

    @property
    def events(self) -> Streams: ...

    @property
    def usage(self) -> Board: ...

    def log_now(self) -> int:
        """Log time, as measured by this server (timekeeping.py), for the expiry of tokens."""
        ...

    async def submit(
        self,
        command: Command,
        deadline: float,
        idempotency: Idempotency | None = None,
        caller: Caller | None = None,
    ) -> Outcome:
        """Propose `command`. Returns its outcome once this server has applied it. `deadline`: seconds of the loop's
        clock. `caller`: its rights are checked again when the command is applied (None: the cluster itself). Raises
        NoLeader (with may_happen) past the deadline, Overloaded at a limit.
        """
        ...

    async def barrier(self, *, stale: bool, deadline: float, began: float = math.inf) -> Contact:
        """Wait until a read of `state` is linearizable; with `stale`, return at once. Raises NoLeader past the
        deadline. `began`: the loop's time at which the read began, if it has waited since. Any later barrier of this
        server serves for it."""
        ...

    async def heartbeat(self, node_id: str, deadline: float) -> Heard:
        """Send a node's heartbeat to the leader. A node that was down becomes ready. Raises NoLeader past the
        deadline, Overloaded, and ApiError 404 for an unknown node.
        """
        ...

    def heartbeat_ttl(self, node_id: str) -> int:
        """Nanoseconds within which a node must send a heartbeat after its report."""
        ...

    def cluster(self) -> ClusterView: ...
