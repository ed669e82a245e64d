"""The two requests that make a named claim a lock: one waits for a turn to claim, and one for the end of a claim. A
third request shows who waits."""

import asyncio
import re
from functools import partial

from msgspec import Struct

from volstore.registry.api.claims.lines import Lines, Ticket
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.volumes.endpoints import MISSING_ID
from volstore.registry.api.volumes.watch import claim_with
from volstore.registry.core.acl.callers import MOUNT
from volstore.registry.core.claims.holders import claims_of
from volstore.registry.core.claims.named import ClaimByName
from volstore.registry.core.claims.rows import READ, WRITE, named_id
from volstore.registry.core.state import State
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

LONGEST_WAIT = 50.0
"""A request for a turn is answered after so many seconds at the latest, before its forwarding would time out."""
_MOST_LISTED = 100
_MODES = {"": WRITE, "write": WRITE, "read": READ}
_TICKET = re.compile(r"([0-9]{1,20})-([0-9]{1,20})").fullmatch
_HOLDER = http.Parameter("holder", "The holder's name.", required=True)


class TurnView(View):
    """If `Turn` is true, send the claim now. Otherwise ask again with `Ticket`; `Obstacle` says what is in the way."""

    obstacle: str
    ticket: str
    turn: bool


async def _turn(call: http.Call) -> http.Reply:
    query = call.query
    if (mode := _MODES.get(query.text("mode"))) is None:
        raise ApiError(400, f'validation: unknown mode "{http.printable(query.text("mode"), 64)}": give read or write')
    modes = query.text("access_mode"), query.text("attachment_mode")
    claim = ClaimByName(query.namespace, call.path_id(MISSING_ID), _holder(call), mode, *modes, query.flag("take_over"))
    given = query.text("ticket")
    if (found := _TICKET(given)) is None and given:
        raise ApiError(400, "validation: ticket is the Ticket of your previous answer, such as 17-3")
    ticket = None if found is None else Ticket(int(found[1]), int(found[2]))
    with call.service.waiters.one(call.caller.name(call.service.registry.state)):
        reply = await http.held_on_leader(call, partial(_at_leader, claim, ticket, min(query.wait, LONGEST_WAIT)))
    return reply or _reply("the cluster's leader has changed", given)


async def _at_leader(claim: ClaimByName, ticket: Ticket | None, seconds: float, call: http.Call) -> http.Reply:
    """A request without a ticket is answered at once, so that its sender knows its place before a server can fail."""
    registry, lines = call.service.registry, call.service.caches.of(Lines)
    until = asyncio.get_running_loop().time() + (seconds if ticket else 0.0)
    await call.barrier()
    ticket = ticket or lines.draw(registry.state)
    return _reply(await lines.turn(registry, claim, ticket, until), f"{ticket.at}-{ticket.number}")


def _reply(obstacle: str, ticket: str) -> http.Reply:
    return http.Reply(json=http.Json(encode(TurnView(obstacle, ticket, not obstacle))))


def _holder(call: http.Call) -> str:
    if not (holder := call.query.text(_HOLDER.name)):
        raise ApiError(400, "validation: missing holder: give the name under which you claim")
    return holder


class WaiterView(View):
    """A program that waits for a named claim. `Mode` is read or write."""

    holder: str
    mode: str


class WaitersView(View):
    """`Count` programs wait for a volume. `First` has the first 100, in the order of their turns."""

    count: int
    first: list[WaiterView]


async def _waiters(call: http.Call) -> http.Reply:
    await call.barrier()
    volume = call.service.registry.state.volume(call.query.namespace, call.path_id(MISSING_ID))
    if volume is None:
        raise ApiError(404, "volume not found")
    claims = call.service.caches.of(Lines).waiting_for(volume)
    first = [WaiterView(claim.holder, "read" if claim.mode == READ else "write") for claim in claims[:_MOST_LISTED]]
    return http.Reply(json=http.Json(encode(WaitersView(len(claims), first))))


class HeldView(View):
    """Whether a named claim exists."""

    held: bool


class _IsHeld(Struct, frozen=True):
    namespace: str
    volume_id: str
    claim_id: str

    def topic(self, state: State) -> tuple[http.Topic, str]:
        return claim_with(self.claim_id), ""

    def changed_since(self, state: State, index: int) -> bool:
        """A claim never comes back, so its end is news at any index."""
        volume = state.volume(self.namespace, self.volume_id)
        return volume is None or not claims_of(volume, self.claim_id)

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        return http.Reply(json=http.Json(encode(HeldView(not self.changed_since(state, 0)))))


def _is_held(call: http.Call) -> http.Query:
    if not (number := call.query.index_in("number")):
        raise ApiError(400, "validation: missing number: give the Number that the claim was answered with")
    return _IsHeld(call.query.namespace, call.path_id(MISSING_ID), named_id(_holder(call), number))


TURN = http.Admin(
    route="GET /v1/volume/csi/{id}/turn",
    name="waitForTurn",
    need=http.Need((MOUNT,)),
    summary="Wait in line until a named claim would be granted",
    answer=TurnView,
    parameters=(
        http.NAMESPACE,
        _HOLDER,
        http.Parameter("mode", "read or write, as in the claim; write by default."),
        http.Parameter("access_mode", "The claim's AccessMode."),
        http.Parameter("attachment_mode", "The claim's AttachmentMode."),
        http.Parameter("take_over", "The claim's TakeOver.", http.BOOLEAN),
        http.Parameter("ticket", "The Ticket of your previous answer. Without it, the answer comes at once."),
        http.Parameter("wait", "Wait no longer than this (Go duration); by default and at most 50s.", http.WAIT.schema),
    ),
    statuses=(404, 409),
    patient=True,
    reply=_turn,
)
WAITERS = http.Admin(
    route="GET /v1/volume/csi/{id}/waiters",
    name="listWaiters",
    need=http.Need(http.READ_VOLUME),
    summary="The programs that wait in line for a named claim",
    answer=WaitersView,
    parameters=(http.NAMESPACE,),
    statuses=(404,),
    on_leader=True,
    reply=_waiters,
)
IS_HELD = http.Read(
    route="GET /v1/volume/csi/{id}/claim",
    name="readNamedClaim",
    need=http.Need(http.READ_VOLUME),
    summary="Tell whether a named claim exists; with index, wait for its end",
    answer=HeldView,
    parameters=(
        http.NAMESPACE,
        _HOLDER,
        http.Parameter("number", "The claim's number.", http.INDEX.schema, required=True),
        *http.BLOCKING,
    ),
    ask=_is_held,
)
