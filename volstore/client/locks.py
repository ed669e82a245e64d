"""Makes a named claim a lock: waits in line for it, and watches for its loss. See `Client.claim_as`."""

import math
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import Any
lazy import asyncio
lazy import inspect

from volstore.client.claims import Claims, Hold, Target
from volstore.client.errors import BadAnswer, ClientError, HttpError, is_passing
from volstore.client.exchange import accepted
from volstore.client.members import pause_after
from volstore.client.rows import NamedClaim, Volume
from volstore.protocol.refusals import NEEDS_UPGRADE, NO_CLAIM, NOT_YET, TAKEN

IN_LINE = 30.0
"""One request for a turn waits for so many seconds. A waiter whose host has died leaves the line with it."""
CONFIRM_EVERY = 2.0
"""One query for the end of a claim waits for so many seconds, and its answer confirms the claim."""
FIRST_LOOK = 0.2
"""The least time before such a query, so that a short block costs none."""
_ANSWERING = 8.0
"""A server that holds a request gets so many more seconds, in which it may wait for a leader."""


def wanted_by(holder: str, mode: str, take_over: bool, access_mode: str, attachment_mode: str) -> dict[str, Any]:
    modes = {"AccessMode": access_mode, "AttachmentMode": attachment_mode}
    return {"Holder": holder, "Mode": mode, "TakeOver": take_over, **modes}


@asynccontextmanager
async def holding(
    claims: Claims, target: Target, wanted: Mapping[str, Any], wait: float, on_lost: Callable[[], object] | None
) -> AsyncIterator[NamedClaim]:
    if on_lost is not None and (inspect.iscoroutinefunction(on_lost) or not callable(on_lost)):
        raise TypeError("on_lost is a plain function without arguments, such as the method set of an Event")
    hold = await acquire(claims, target, wanted, wait)
    async with claims.released(hold):
        claim = NamedClaim(wanted["Holder"], hold.made["Number"], Volume.read(hold.made))
        if not (claim.volume.write_claims or claim.volume.read_claims):
            raise HttpError(
                409, f"the claim {claim.holder}/{claim.number} on {target.id} was taken away at once", TAKEN
            )
        with _watched(claims, hold, claim, on_lost):
            yield claim


async def acquire(
    claims: Claims,
    target: Target,
    wanted: Mapping[str, Any],
    wait: float,
    waits_for: Callable[[str], None] | None = None,
) -> Hold:
    """Make a named claim, and wait in line for at most `wait` seconds. `waits_for` is told what is first in the way."""
    if not wait >= 0:
        raise ValueError(f"wait is True or a number of seconds, not {wait!r}")
    if not wait:
        return await claims.take(target, wanted)
    transport = claims.transport
    until, ticket, failures = transport.now() + (math.inf if wait is True else wait), "", 0
    while True:
        try:
            await claims.settle_earlier(target)
            turn = await _turn(claims, target, wanted, ticket, until - transport.now())
            if waits_for is not None and not ticket and not turn["Turn"]:
                waits_for(turn["Obstacle"])
            ticket, failures = turn["Ticket"], 0
            if turn["Turn"]:
                return await claims.take(target, wanted)
            raise HttpError(409, turn["Obstacle"], TAKEN)
        except ClientError as error:
            is_in_the_way = isinstance(error, HttpError) and error.reason in (TAKEN, NOT_YET)
            # A wrong address is reported as ever. But once the wait has begun, it outlasts any absence of the servers.
            if transport.now() >= until or not (is_in_the_way or (ticket and is_passing(error))):
                raise
            failures += not is_in_the_way
        await transport.pause(min(pause_after(failures), max(0.0, until - transport.now())))


async def _turn(claims: Claims, target: Target, wanted: Mapping[str, Any], ticket: str, left: float) -> Any:
    seconds = min(max(left, 0.001), IN_LINE)
    parameters = {
        "holder": wanted["Holder"],
        "mode": wanted["Mode"],
        "access_mode": wanted["AccessMode"],
        "attachment_mode": wanted["AttachmentMode"],
        "take_over": "true" if wanted["TakeOver"] else "",
        "ticket": ticket,
        "wait": f"{seconds:.3f}s",
    }
    request = target.request("GET", "turn", parameters, None)._replace(seconds=seconds + _ANSWERING)
    answer = await claims.members.ask(request)
    if answer.status == 404 and not answer.reason:
        raise HttpError(503, "waiting for a claim needs volstore 0.9 or later on every server", NEEDS_UPGRADE)
    if not isinstance(turn := accepted(answer, claims.members.connection).json, dict) or "Turn" not in turn:
        raise BadAnswer(f"{answer.server} gives no turns; is it volstore?")
    return turn


@contextmanager
def _watched(claims: Claims, hold: Hold, claim: NamedClaim, on_lost: Callable[[], object] | None) -> Iterator[None]:
    """Watch the claim while the block runs. Without `on_lost`, a loss cancels the block, as `asyncio.timeout` does."""
    task = asyncio.current_task() if on_lost is None else None
    earlier = task.cancelling() if task is not None else 0
    watching = claims.transport.start(_until_lost(claims, hold, claim, task.cancel if task is not None else on_lost))
    try:
        yield
    except BaseException as error:
        is_ours = task is not None and claim.lost and task.uncancel() <= earlier
        if not (is_ours and isinstance(error, asyncio.CancelledError)):
            raise
        text = f"the claim {claim.holder}/{claim.number} on {hold.target.id} has ended: it was taken away, or released"
        raise HttpError(404, text, NO_CLAIM) from error
    else:
        if task is not None and claim.lost:
            task.uncancel()
    finally:
        if hold.is_own:
            watching.cancel()
    if hold.is_own and watching.done() and not watching.cancelled():
        watching.result()  # This raises the error of `on_lost`.


async def _until_lost(claims: Claims, hold: Hold, claim: NamedClaim, on_lost: Callable[[], object] | None) -> None:
    """Any failure, even the end of the token, says nothing about the claim. It only leaves the claim unconfirmed."""
    parameters = {"holder": claim.holder, "number": str(claim.number), "wait": f"{CONFIRM_EVERY:g}s"}
    index, failures, sent = claim.volume.modify_index, 0, time.monotonic()
    while not claim.lost:
        await claims.transport.pause(max(sent + FIRST_LOOK - time.monotonic(), pause_after(failures)))
        request = hold.target.request("GET", "claim", {**parameters, "index": str(index)}, None)
        sent = time.monotonic()
        try:
            answer = await claims.members.ask(request._replace(seconds=CONFIRM_EVERY + _ANSWERING), outlasts_close=True)
            is_held = accepted(answer, claims.members.connection).json["Held"]
        except ClientError:
            failures += 1
            continue
        # The answer may have waited in the socket while this process was paused.
        claim.confirmed_at, claim.lost = min(time.monotonic(), sent + CONFIRM_EVERY), not is_held
        index, failures = answer.number("X-Nomad-Index") or 1, 0
    if on_lost is not None:
        on_lost()
