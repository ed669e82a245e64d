"""A routed request in the pipeline, and the objects that all requests share."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any

import msgspec
import structlog

from volstore.core.store.errors import ApiError
from volstore.core.store.outcomes import Idempotency
from volstore.http.auth.audit import NOT_AUDITED, AuditedRequest
from volstore.http.auth.caller import ANYBODY, HttpCaller
from volstore.http.json.parameters import Parameters
from volstore.http.json.schema import printable
from volstore.http.limits.capacity import Lanes, WaitersOfCallers
from volstore.http.limits.rate import Rate
from volstore.http.limits.scheduler import Scheduler
from volstore.http.limits.table import WARNINGS_A_SECOND, WRITTEN_A_SECOND
from volstore.http.server.registry import Contact, Registry
from volstore.http.server.settings import Caches, HttpSettings

_log = structlog.get_logger("volstore.http")


def _now() -> float:
    return asyncio.get_running_loop().time()


@dataclass(frozen=True, slots=True)
class Service:
    """Shared by all requests of one server."""

    registry: Registry
    settings: HttpSettings
    caches: Caches = field(default_factory=Caches)
    scheduler: Scheduler = field(default_factory=Scheduler)
    warnings: Rate = field(default_factory=lambda: Rate(WARNINGS_A_SECOND, time.monotonic))
    written: Rate = field(default_factory=lambda: Rate(WRITTEN_A_SECOND, _now, "bytes for the log"))
    lanes: Lanes = field(default_factory=lambda: Lanes(_now))
    waiters: WaitersOfCallers = field(default_factory=lambda: WaitersOfCallers(0))


@dataclass(frozen=True, slots=True, repr=False)
class Origin:
    """The original request, for forwarding. `target`: path and query. `headers`: those that identify the caller,
    or choose the answer's form. `hops`: the number of servers that forwarded it already.
    """

    method: str = "GET"
    target: str = "/"
    headers: Mapping[str, str] = field(default_factory=dict)
    hops: int = 0


NO_ORIGIN = Origin()
"""For requests that are never forwarded."""


class Call(msgspec.Struct, frozen=True, gc=False):
    """A routed request. `ids` are the decoded variable segments of its path. `body` is empty if the endpoint has none.

    Its repr hides the fields, as bodies and queries may contain secrets. It is a struct for speed: each request makes
    one.
    """

    service: Service
    query: Parameters
    ids: tuple[str, ...] = ()
    body: bytes = b""
    origin: Origin = NO_ORIGIN
    caller: HttpCaller = ANYBODY
    batch: tuple[Any, ...] | None = None
    """The members of a batch that was already read in turns; None: the endpoint reads `body`."""
    drawn: list[str] = msgspec.field(default_factory=list)
    """New secrets of this request. Only its own answer may show them."""
    audited: AuditedRequest = NOT_AUDITED
    cuts: Sequence[int] = ()
    """The places in `batch` where a further piece begins, if it is too large for one command (`commit.Pieces`)."""
    only_if_absent: bool = False
    """The request has `If-None-Match: *`."""
    remarks: list[str] = msgspec.field(default_factory=list)
    """Warnings for the answer."""
    idempotency: Idempotency | None = None
    """The Idempotency-Key of a write."""

    def barrier(self) -> Awaitable[Contact]:
        """Wait until this server's state has every write that was acknowledged so far. Raises NoLeader."""
        return self.service.registry.barrier(stale=False, deadline=_now() + self.service.settings.deadline)

    def turn(self) -> Awaitable[None]:
        """Wait for the caller's turn, before costly work."""
        return self.service.scheduler.work.wait(self.caller.name(self.service.registry.state))

    def is_in_a_crowd(self, *, queues: bool = True) -> bool:
        """Whether light work must wait for a turn, too. It must once this turn of the loop is used up. With `queues`,
        it also waits behind the caller's earlier work.

        Management never waits here, and nobody does without access control: such callers can do worse anyway.
        """
        if not self.caller.restricted:
            return False
        scheduler, state = self.service.scheduler, self.service.registry.state
        waiting = scheduler.work.callers if queues else ()
        is_crowded = scheduler.is_used_up() or (bool(waiting) and self.caller.name(state) in waiting)
        return is_crowded and not self.caller.is_management(state)

    def in_slices(self) -> AbstractContextManager[None]:
        """Count each `next_slice` of the block for the caller."""
        return self.service.scheduler.in_slices(self.caller.name(self.service.registry.state))

    def warn(self, event: str, **fields: object) -> None:
        """Log a warning that a caller can cause at will. Each caller has a share of such lines."""
        if not self.service.warnings.wait_for(self.caller.name(self.service.registry.state)):
            _log.warning(event, **fields)

    def path_id(self, missing: str) -> str:
        """The only variable segment of the path. Raises ApiError 400 with the text `missing` if it is empty."""
        (id,) = self.ids
        if not id:
            raise ApiError(400, missing)
        return id

    def new_id(self, missing: str) -> str:
        """As `path_id`, for a request that may make an object with this ID: no client could name "." or ".." again."""
        if (id := self.path_id(missing)) in (".", ".."):
            raise ApiError(400, f'validation: "{id}" can\'t be an ID')
        return id

    def __repr__(self) -> str:
        return "Call(…)"


def path_disagrees(what: str, path_id: str, body_id: str) -> ApiError:
    """The refusal if body and path name different objects."""
    return ApiError(
        400,
        f'validation: the path names {what} "{printable(path_id)}" and the body "{printable(body_id)}"; '
        "they must be the same",
    )
