"""Declarations of endpoints. `pipeline.py` executes them, in the same way for all endpoints of a kind."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar, Protocol

from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.http.auth.rights import Rule, management
from volstore.http.json.parameters import EVERYWHERE, READS, WRITING, Parameter
from volstore.http.json.reader import PIECE_BYTES
from volstore.http.json.replies import Reply
from volstore.http.json.schema import Batch, Schema
from volstore.http.server.call import Call
from volstore.http.server.registry import Contact
from volstore.http.watch.waiters import Topic


class NotFound(ApiError):
    """A 404 that carries the index: blocking queries wait for removals too."""

    def __init__(self, text: str) -> None:
        super().__init__(404, text)


class Query(Protocol):
    """A query of the state. Each method gets the present state, and must not store it."""

    def topic(self, state: State) -> tuple[Topic, str]:
        """The topic of a blocking query, and its parent ("" for none), as in `Watch.wait`."""
        ...

    def moved_since(self, state: State, index: int) -> bool: ...

    async def answer(self, state: State, contact: Contact) -> Reply:
        """Make the answer. Must read the state before it first yields. Raises NotFound."""
        ...


class AtOnce:
    """The base of queries without blocking: their endpoints take no index."""

    __slots__ = ()

    def topic(self, state: State) -> tuple[Topic, str]:
        raise AssertionError(f"{type(self).__name__} is answered at once: its endpoint takes no index")

    def moved_since(self, state: State, index: int) -> bool:
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """One method of a route, with its name and description in the OpenAPI document. `parameters`: those of its query,
    and `statuses`: those of its answers, each besides those of its kind. `answer`: the type of its JSON, None for an
    empty body.
    """

    route: str
    """Method and path, as in "GET /v1/node/{id}". `{id}` is a variable segment."""
    by_post: bool = True
    """A PUT may be sent as a POST, too."""
    name: str
    summary: str
    need: Rule
    """The rule for the caller's rights."""
    denial: str = ""
    """The right that a 403 names, if `need` is no `Need` and not management. `{namespace}` is the request's."""
    answer: Any = None
    parameters: tuple[Parameter, ...] = ()
    statuses: tuple[int, ...] = ()
    body: Schema[Any] | None = None
    largest_body: int = 0
    """The most bytes of a body that isn't JSON; 0: there is no such body."""
    batch: Batch[Any] | None = None
    """`body` if it is a batch. Large ones are read in turns, before the endpoint runs."""
    stepwise: Callable[[bytes], Generator[None, None, Any]] | None = None
    """Reads a large `body` that is no batch in turns. Its result is the only member of the call's `batch`."""
    takes_secrets: bool = False
    """It reads the header with secrets for a plugin, from the call's `origin`."""
    reveals: bool = False
    """The answer may contain secrets, so the request is in the audit log although it is a read."""
    query: tuple[Parameter, ...] = field(init=False)
    """All known query parameters; `ignored.py` judges the others."""
    any_query: bool = False
    """Accepts any query: an identity provider chooses the parameters with which it sends a browser back."""
    known: frozenset[str] = field(init=False)
    """Their names, for a fast check."""
    always: ClassVar[tuple[Parameter, ...]] = EVERYWHERE
    """Query parameters that all endpoints of this kind have."""

    def __post_init__(self) -> None:
        by_name = {parameter.name: parameter for parameter in (*self.always, *self.parameters)}
        object.__setattr__(self, "query", tuple(by_name.values()))
        object.__setattr__(self, "known", frozenset(by_name))

    def body_limit(self, most: int) -> int:
        """The most bytes of a body for this endpoint, given the general limit `most`; 0: it takes no body. A body that
        isn't a batch is read in one turn of the loop, so its limit is lower.
        """
        if self.largest_body or self.body is None:
            return self.largest_body
        return most if self.batch is not None or self.stepwise is not None else min(most, PIECE_BYTES)


@dataclass(frozen=True, slots=True, kw_only=True)
class Read(Endpoint):
    """parse → authorize → barrier → query → wait? → render. `ask` makes the query from the call. None: there is nothing
    to ask (an unknown type)."""

    ask: Callable[[Call], Query | Reply]
    blocking: bool = True
    gives_leases: bool = False
    """Its answer must be current when it leaves: to be linearizable isn't enough after a long wait."""
    is_costly: bool = field(init=False)
    """A list or a search: its cost grows with the state, so it takes turns (limits/scheduler.py)."""

    def __post_init__(self) -> None:
        Endpoint.__post_init__(self)
        object.__setattr__(self, "is_costly", "per_page" in self.known or self.body is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Write(Endpoint):
    """A request that changes the state. `reply` parses it, calls `commit` (commit.py), and makes the answer.

    The command determines the needed rights. `before_body`: whether the caller may send any such command, checked
    before the body is read; it must allow at least as much as the command's own rule. `need` is `nothing` for a write
    that is authenticated in another way.
    """

    need: Rule = management
    before_body: Rule = management
    reply: Callable[[Call], Awaitable[Reply]]
    always: ClassVar[tuple[Parameter, ...]] = (*EVERYWHERE, *WRITING)


@dataclass(frozen=True, slots=True, kw_only=True)
class Local(Endpoint):
    """An answer from this server alone, without a barrier and an index. It may be of any age."""

    always: ClassVar[tuple[Parameter, ...]] = (*EVERYWHERE, *READS)
    reply: Callable[[Call], Reply]
    is_costly: bool = False
    """It takes a millisecond or more, so it waits for its caller's turn."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Streaming(Endpoint):
    """An answer without an end, from this server alone."""

    open: Callable[[Call], Reply]


@dataclass(frozen=True, slots=True, kw_only=True)
class Admin(Endpoint):
    """An operator's request to a server that doesn't concern the state: no barrier, no index. `on_leader`: the leader
    executes it, and other servers forward it. `quiet`: it needs no audit entry: it changes nothing, or makes its own
    entry.
    """

    always: ClassVar[tuple[Parameter, ...]] = (*EVERYWHERE, *READS)
    reply: Callable[[Call], Awaitable[Reply]]
    on_leader: bool = False
    quiet: bool = False


def is_noted(endpoint: Endpoint, method: str) -> bool:
    """Whether each request gets an audit entry: writes, operators' changes, and reads of secrets do."""
    if isinstance(endpoint, Admin) and method not in ("GET", "HEAD"):
        return not endpoint.quiet
    return endpoint.reveals or isinstance(endpoint, Write)
