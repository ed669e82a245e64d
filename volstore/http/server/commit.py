"""`commit`, the only way from an endpoint to the log: rights, idempotency, limits, quota and audit, in this order."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Generic, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from volstore.common.refusals import KEY_NEEDS_TOKEN
from volstore.core.commands import Command, cost_of, may, named_in, quota_refusal
from volstore.core.quota import REWRITTEN_BYTES
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.store.errors import ApiError, NoLeader, Overloaded
from volstore.core.store.outcomes import TOO_MANY_OF_ONE, Idempotency, Outcome
from volstore.core.wording import for_people
from volstore.http.auth.audit import NOT_AUDITED
from volstore.http.auth.caller import ANYBODY, Denied, permission_denied
from volstore.http.auth.rights import prepare_rights
from volstore.http.json.replies import Json, Reply
from volstore.http.limits.table import LIGHT_BODY
from volstore.http.server.call import Call
from volstore.http.server.registry import Contact, freshness

C = TypeVar("C", bound=Command)
T = TypeVar("T")

_WRITTEN = Contact(last_contact=0, known_leader=True)


class Committed(Struct, Generic[C], frozen=True, gc=False):
    """A command that is done, as `prepare` left it."""

    command: C
    outcome: Outcome
    contact: Contact = _WRITTEN

    @property
    def index(self) -> int:
        return self.outcome.index

    def reply(self, json: Json | None = None, *, index_only: bool = False) -> Reply:
        """The answer with its three freshness headers. `index_only`: for routes where Nomad sends only that one."""
        index = self.outcome.index
        return Reply(json=json, headers={"X-Nomad-Index": str(index)} if index_only else freshness(index, self.contact))


class Unchanged(Struct, frozen=True):
    """The result of a `prepare` that found nothing to do. Only a current state can say so: `contact` is the result of
    the barrier after which it looked."""

    contact: Contact


class Refused(ApiError):
    """The state refuses `command`, at `index`."""

    def __init__(
        self, state: State, command: Command, status: int, text: str, reason: str = "", *, index: int = 0
    ) -> None:
        if status == 409:  # Other refusals may quote the request, which must not reveal a node's name.
            text = for_people(state, text, getattr(command, "namespace", ""))
        super().__init__(status, text, reason, retry_after=1 if status in (429, 503) else None)
        self.index = index or state.index


Prepare = Callable[[Call, C], Awaitable[C | Unchanged]]
"""Looks at the state before a command is proposed. Returns the command, which it may change, or Unchanged, or raises
ApiError. This server's state may be old: `await call.barrier()` before you trust it."""


def unless(check: Callable[[State, C], Refusal | None]) -> Prepare[C]:
    """A `prepare` that refuses what `check` refuses, before and after a barrier. Without a leader the first refusal
    stands."""

    async def prepare(call: Call, command: C) -> C:
        registry = call.service.registry
        if refusal := check(registry.state, command):
            with contextlib.suppress(NoLeader):
                await call.barrier()
                refusal = check(registry.state, command)
        if refusal:
            raise Refused(registry.state, command, *refusal)
        return command

    return prepare


def _all_within_quota(call: Call, command: C) -> Awaitable[C | Unchanged]:
    prepare: Prepare[C] = unless(partial(quota_refusal, call.service.settings.namespace_bytes))
    return prepare(call, command)


async def commit(
    call: Call,
    command: C,
    prepare: Prepare[C] | None = None,
    *,
    quota: Prepare[C] = _all_within_quota,
    seconds: float = 0.0,
) -> Committed[C]:
    """Propose `command` for the caller, and return once this server has applied it. Raises Refused if the state refuses
    it, and other ApiErrors for rights, limits and a missing leader.

    `prepare` runs after rights, limits and quota, so it may be costly and may tell what it sees. `quota` runs for
    callers that have one: a batch that may be stored in part brings its own. Neither runs for a repeated request, whose
    outcome is known. `seconds`: how long to wait for the log, if not the usual deadline.
    """
    service, caller = call.service, call.caller
    registry = service.registry
    call.audited.concerns(named_in(command))
    if caller.restricted:
        await _authorize(call, command)
    key = _key(call)
    leave = await _enter_lane(call, command) if caller.restricted and has_quota(call) else None
    try:
        for step in (quota if leave is not None and service.settings.namespace_bytes else None, prepare):
            if step is None or _is_repeated(registry.state, key):
                continue
            try:
                prepared = await step(call, command)
            except ApiError:
                if _is_repeated(registry.state, key):  # The step's barrier has brought the first request.
                    break
                raise
            if not isinstance(prepared, Unchanged):
                command = prepared
            elif not _is_repeated(registry.state, key):
                _check_rights(call, command)
                return Committed(command, Outcome(registry.state.index), prepared.contact)
        deadline = asyncio.get_running_loop().time() + (seconds or service.settings.deadline)
        if caller.restricted:
            service.written.take(caller.name(registry.state), len(call.body))
        await call.audited.attempted()
        light = 1 if len(call.body) <= LIGHT_BODY else 0
        service.scheduler.writes += light
        try:
            outcome = await registry.submit(command, deadline, key, caller.identity(registry.state))
        finally:
            service.scheduler.writes -= light
    finally:
        if leave is not None:
            leave()
    if outcome.status != 200:
        reason = registry.state.outcomes.reason_of(outcome)
        raise Refused(registry.state, command, outcome.status, outcome.text, reason, index=outcome.index)
    return Committed(command, outcome)


def further(call: Call) -> Call:
    """The call for a command of a request that is in the audit log already: without a second entry, without the
    request's Idempotency-Key, and without a second charge for its body."""
    return replace(call, body=b"", audited=NOT_AUDITED, idempotency=None)


def as_cluster(call: Call) -> Call:
    """The call for a command of the cluster itself, which needs no right of the caller."""
    return replace(call, caller=ANYBODY)


def has_quota(call: Call) -> bool:
    """Schedulers and management have none, and no lane: they can make any number of nodes anyway."""
    return not call.caller.rights(call.service.registry.state).acl.allows_area("node", "write")


def repeats(call: Call) -> bool:
    """Whether this server has applied a request with the call's Idempotency-Key."""
    return _is_repeated(call.service.registry.state, _key(call))


def _is_repeated(state: State, key: Idempotency | None) -> bool:
    return key is not None and state.outcomes.find(key, state.log_time) is not None


def _key(call: Call) -> Idempotency | None:
    """The request's Idempotency-Key with its caller. Tokens that count as one caller have separate keys. Raises
    ApiError if the caller is unknown or has too many keys."""
    caller, state = call.caller, call.service.registry.state
    if call.idempotency is None or not caller.restricted:
        return call.idempotency
    if caller.anonymous:
        text = "validation: an Idempotency-Key is kept for the token that sends it: send one, or no key"
        raise ApiError(400, text, KEY_NEEDS_TOKEN)
    key = replace(call.idempotency, caller=caller.name(state))
    if caller.accessor_id and key.caller != f"token {caller.accessor_id}":
        key = replace(key, key=f"{caller.accessor_id} {key.key}")
    if state.outcomes.has_its_share(key.caller) and not _is_repeated(state, key):
        raise ApiError(429, TOO_MANY_OF_ONE, retry_after=1)
    return key


async def _authorize(call: Call, command: Command) -> None:
    """Check the rights in this server's state. If that refuses, check again after a barrier: the token may just have
    been made through another server. They are checked once more when the command is applied."""
    rights_prepared = partial(prepare_rights, call.caller, lambda: call.service.registry.state, call.turn)
    await rights_prepared()
    try:
        _check_rights(call, command)
    except Denied:
        await call.barrier()
        await rights_prepared()
        _check_rights(call, command)


def _check_rights(call: Call, command: Command) -> None:
    state = call.service.registry.state
    if call.caller.restricted and not may(state, call.caller.rights(state), command):
        raise permission_denied()


async def _enter_lane(call: Call, command: Command) -> Callable[[], None]:
    """Wait for a place in the caller's lane. The checks of a command come afterwards, as they are costly, too."""
    registry = call.service.registry
    try:
        return await call.service.lanes.enter(
            call.caller.name(registry.state),
            lambda: len(call.body) + cost_of(registry.state, command, REWRITTEN_BYTES),
            call.service.settings.deadline,
        )
    except Overloaded:
        if (await registry.barrier(stale=True, deadline=0.0)).known_leader:
            raise
        raise NoLeader(may_happen=False) from None  # Fewer writes would have fared no better.


class Pieces:
    """Commits a batch that is too large for one command (`call.cuts`) as several. Only callers with all rights may send
    such a batch. `index`: that of the last piece."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self.index = 0

    @classmethod
    async def begin(cls, call: Call, whole: Command) -> Pieces:
        """Check the rights for the whole batch, pass a barrier, and make the request's audit entry."""
        call.audited.concerns(named_in(whole))
        if call.caller.restricted:
            await _authorize(call, whole)
        _key(call)  # A key that the caller may not use is refused before anything is attempted.
        await call.barrier()
        await call.audited.attempted()
        return cls(call)

    def of(self, rows: Sequence[T]) -> list[Sequence[T]]:
        """Cut rows that correspond to the batch's members. That depends on the body alone, so a repeated request has
        the same pieces."""
        return [rows[start:end] for start, end in pairwise((0, *self._call.cuts, len(rows)))]

    async def commit(self, number: int, piece: C) -> Committed[C]:
        """Commit the piece of this number, counted from 0. Raises ApiError, which says where the request stopped."""
        call, key = self._call, self._call.idempotency
        if key is not None and number:
            key = replace(key, key=f"{key.key}\t{number}")  # no client's key has a tab
        try:
            done = await commit(replace(further(call), idempotency=key), piece)
        except ApiError as error:
            if self.index:
                error.text += f"; the batch is written in pieces, and its first {call.cuts[number - 1]} rows are done"
            raise
        self.index = done.index
        return done

    def reply(self, json: Json) -> Reply:
        return Reply(json=json, headers=freshness(self.index, _WRITTEN))
