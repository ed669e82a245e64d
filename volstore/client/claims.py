"""Sees to it that each claim of a client is released when its block ends, and only then.

A claim never ends by the clock, so a claim that the client forgets blocks its volume for good. The client therefore
keeps a `Hold` from the moment at which it asks for a claim until it knows that the claim is gone. A release that fails
is repeated in the background, and the next claim on that volume and `close` both wait for it.
"""

import os
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from threading import RLock
from typing import Any

from volstore.client.errors import BadAddress, ClientError, HttpError, Unreachable, client_closed, is_passing
from volstore.client.exchange import Job, Request, Transport, accepted
from volstore.client.keys import Key
from volstore.client.members import REPEAT_WITHIN, Members
from volstore.protocol.refusals import HELD_TOO_LONG, NEEDS_UPGRADE, NOT_APPLIED

AGAIN_AFTER = 0.5
"""The seconds between two attempts to settle a hold. Each attempt has the client's patience."""


@dataclass(frozen=True)
class Target:
    """A volume as one client reaches it. `request` builds a request from a method, the last word of the volume's path,
    parameters and a body."""

    namespace: str
    id: str
    request: Callable[[str, str, Mapping[str, str], Any], Request] = field(compare=False)


class _Stage(Enum):
    ASKING = auto()
    IN_BLOCK = auto()
    OWED = auto()


@dataclass(eq=False)
class Hold:
    """A claim that this client may have. `wanted` is the body that asks for it, and `made` is the answer to that."""

    target: Target
    wanted: Mapping[str, Any]
    made: Any = None
    stage: _Stage = _Stage.ASKING
    claim_key: Key = field(default_factory=Key)
    release_key: Key = field(default_factory=Key)
    sent_at: float = field(default_factory=time.time)
    """When the claim was first sent, or after its block, the release."""
    process: int = field(default_factory=os.getpid)
    attempt: Job[ClientError | None] | None = None

    @property
    def is_own(self) -> bool:
        """This is false in the child of a fork, which must leave its parent's claims alone."""
        return self.process == os.getpid()

    @property
    def is_named(self) -> bool:
        return "Holder" in self.wanted

    @property
    def may_stay(self) -> str:
        return f"{self.target.id} may still be claimed by {self.wanted.get('Holder') or self.wanted['AllocationID']}"

    @property
    def release(self) -> dict[str, Any]:
        if self.is_named:
            return release_of(self.wanted["Holder"], self.made["Number"])
        return {"AllocationID": self.wanted["AllocationID"], "Mode": "release"}

    @property
    def is_too_old(self) -> bool:
        """Whether the servers may have forgotten the key of a request that could then end somebody else's claim."""
        can_harm = not self.is_named or (self.made is None and self.wanted["TakeOver"])
        return can_harm and time.time() - self.sent_at > REPEAT_WITHIN


def release_of(holder: str, number: int) -> dict[str, Any]:
    return {"Holder": holder, "Number": number, "Mode": "release"}


class Claims:
    """The holds of one client. Many tasks or threads may use it at once."""

    def __init__(self, members: Members, transport: Transport) -> None:
        self.members, self.transport = members, transport
        self._holds: dict[Hold, None] = {}
        self._lock = RLock()

    async def take(self, target: Target, wanted: Mapping[str, Any]) -> Hold:
        """Make the claim that `wanted` describes. The caller must pass the hold to `released` or to `let_be`."""
        await self.settle_earlier(target)
        hold = Hold(target, wanted)
        try:
            self._advance(hold, _Stage.ASKING)
            hold.made = await self._send(target, wanted, hold.claim_key, outlasts_close=False)
            self._advance(hold, _Stage.IN_BLOCK)
        except BaseException as error:
            if hold in self._holds and _may_have_worked(error):
                await self._settle_after(hold, error)
            else:
                await self.let_be(hold)
            raise
        return hold

    @asynccontextmanager
    async def released(self, hold: Hold) -> AsyncIterator[None]:
        """Release the claim when the block ends. If a named claim has ended already, that raises HttpError 404."""
        try:
            yield
        except BaseException as error:
            await self._settle_after(hold, error)
            raise
        if (failure := await self._settle(hold)) is None:
            return
        if not _is_gone(failure):
            failure.add_note(hold.may_stay)
            raise failure
        if hold.is_named:
            raise failure

    async def settle_earlier(self, target: Target) -> None:
        """Wait for what this client owes on the volume, because that claim would be in the way of the next."""
        for hold in list(self._holds):
            if hold.stage is _Stage.OWED and hold.target == target:
                failure = await self._outcome(hold)
                if failure is not None and hold in self._holds:
                    raise failure

    async def let_be(self, hold: Hold) -> None:
        """Forget a hold. The last hold of a client that was closed takes the client's connections with it."""
        with self._lock:
            self._holds.pop(hold, None)
            hold.release_key.give_back()
            hold.claim_key.give_back()
        await self._close_if_idle()

    async def close(self) -> None:
        """Settle what the client owes, once its calls have been ended. A block that still runs keeps its claim, and the
        connections stay open for its release."""
        with self._lock:
            owed = [hold for hold in self._holds if hold.is_own and hold.stage is not _Stage.IN_BLOCK]
            for hold in owed:
                self._owe(hold)
        for hold in owed:
            await self._settle(hold)
        await self._close_if_idle()

    async def _close_if_idle(self) -> None:
        if not self.members.takes_calls and not any(hold.is_own for hold in list(self._holds)):
            await self.members.close()

    def _advance(self, hold: Hold, stage: _Stage) -> None:
        with self._lock:
            if not self.members.takes_calls:
                raise client_closed()
            hold.stage, self._holds[hold] = stage, None

    def _owe(self, hold: Hold) -> None:
        """Begin to settle a hold, unless an attempt runs."""
        with self._lock:
            if hold.stage is _Stage.IN_BLOCK:
                hold.sent_at = time.time()
            hold.stage = _Stage.OWED
            if hold in self._holds and (hold.attempt is None or hold.attempt.done()):
                hold.attempt = self.transport.start(self._attempt(hold, 0.0))

    async def _settle_after(self, hold: Hold, error: BaseException) -> None:
        if (failure := await self._settle(hold)) is not None and not _is_gone(failure):
            error.add_note(f"{hold.may_stay}: {failure}")

    async def _settle(self, hold: Hold) -> ClientError | None:
        """Wait for one attempt, and return its failure. After one cancellation or signal, a fresh attempt is waited
        for, because a program that is being stopped would otherwise end before its release."""
        try:
            return await self._outcome(hold)
        except BaseException as error:
            if hold.attempt is not None:
                hold.attempt.cancel()
            if (failure := await self._outcome(hold)) is not None and not _is_gone(failure):
                error.add_note(f"{hold.may_stay}: {failure}")
            raise

    async def _outcome(self, hold: Hold) -> ClientError | None:
        while hold.is_own:
            self._owe(hold)
            if (attempt := hold.attempt) is None:
                break
            await self.transport.wait([attempt], None)
            if not attempt.cancelled():
                return attempt.result()
            if hold not in self._holds:  # At its end, `asyncio.run` cancels all tasks, and so the attempt too.
                await self._close_if_idle()
                break
        return None

    async def _attempt(self, hold: Hold, pause: float) -> ClientError | None:
        """Try to end the claim, and return the failure. After a failure that may pass, the next attempt is begun."""
        if pause:
            await self.transport.pause(pause)
        try:
            await self._end(hold)
        except ClientError as failure:
            if is_passing(failure) and self.members.takes_calls and self._can_repeat(hold):
                with self._lock:
                    hold.attempt = self.transport.start(self._attempt(hold, AGAIN_AFTER))
            else:
                await self.let_be(hold)
            return failure
        await self.let_be(hold)
        return None

    def _can_repeat(self, hold: Hold) -> bool:
        """Without a key, a named claim whose answer was lost can't be told from that of another copy of the program."""
        return not hold.is_too_old and (self.members.sends_keys or hold.made is not None or not hold.is_named)

    async def _end(self, hold: Hold) -> None:
        """If the claim got no answer, it is repeated under its key first. That tells its number, and a copy that still
        waits at a server has no effect afterwards."""
        if not self._can_repeat(hold):
            raise Unreachable("the answer to the claim or its release was lost, and a repeat could do harm")
        if hold.made is None and self.members.sends_keys:
            try:
                hold.made = await self._send(hold.target, hold.wanted, hold.claim_key, outlasts_close=True)
            except HttpError as error:
                if error.status in (400, 404, 409, 413):
                    return
                raise
        await self._send(hold.target, hold.release, hold.release_key, outlasts_close=True)

    async def _send(self, target: Target, body: Mapping[str, Any], key: Key, *, outlasts_close: bool) -> Any:
        request = target.request("PUT", "claim", {}, body)
        answer = await self.members.ask(request, key.text, outlasts_close=outlasts_close)
        return accepted(answer, self.members.connection).json


def _is_gone(failure: ClientError) -> bool:
    return isinstance(failure, HttpError) and failure.status == 404


def _may_have_worked(error: BaseException) -> bool:
    if isinstance(error, HttpError):
        return error.status >= 500 and error.reason not in (NEEDS_UPGRADE, NOT_APPLIED, HELD_TOO_LONG)
    return error.sent if isinstance(error, Unreachable) else not isinstance(error, BadAddress)
