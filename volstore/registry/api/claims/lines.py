"""The lines in which programs wait at the leader for their turn to make a named claim.

A line only decides who asks next. The program then sends an ordinary claim, so the log alone decides who holds a
volume, and a program that is dead or paused is never given a claim. A waiter is in the line only while its request is
open, and nothing is stored. Its *ticket* keeps its place from one request to the next, also at a new leader.
"""

import asyncio
from bisect import insort
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from volstore.protocol.refusals import NEVER
from volstore.registry.api.volumes.watch import disk_of
from volstore.registry.core.claims import named
from volstore.registry.core.claims.rows import READ
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import NoLeader

TURN_SECONDS = 1.0
"""A waiter has so long to make its claim. Then the next waiter gets a turn too, because the first may be paused."""
LOOK_SECONDS = 1.0
"""The first waiter also looks at this interval, because the end of the pause after a restore doesn't wake it."""
OTHERS_FIRST = "other programs have waited longer for the volume"
_READERS_BESIDE_A_WRITER = "multi-node-single-writer"


class Ticket(NamedTuple):
    """A waiter's place. `at` is the registry's index, which orders the tickets of different leaders."""

    at: int
    number: int


@dataclass(eq=False, slots=True)
class _Waiter:
    ticket: Ticket
    claim: named.ClaimByName
    is_first: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _Line:
    waiters: list[_Waiter] = field(default_factory=list)
    offered: Volume | None = None
    """The volume as it was when a waiter got the latest turn, until that turn's time is over."""
    offered_until: float = 0.0

    def has_open_turn(self, state: State) -> bool:
        """Whether a waiter has got a turn, and hasn't used it yet. Its claim would have moved the volume's index."""
        if (offered := self.offered) is None or _now() >= self.offered_until:
            return False
        present = state.volume(offered.namespace, offered.id)
        return present is not None and present.modify_index == offered.modify_index


class Lines:
    """One line for each disk, whatever its names. A change of the disk wakes only the first waiter of its line."""

    def __init__(self) -> None:
        self._lines: dict[http.Topic, _Line] = {}
        self._numbers = count(1)

    def __len__(self) -> int:
        return sum(len(line.waiters) for line in self._lines.values())

    def draw(self, state: State) -> Ticket:
        return Ticket(state.index, next(self._numbers))

    def waiting_for(self, volume: Volume) -> list[named.ClaimByName]:
        """List the claims that wait for this volume, in their order. Those for other names of its disk are left out."""
        line, key = self._lines.get(disk_of(volume)), (volume.namespace, volume.id)
        return [one.claim for one in (line.waiters if line else ()) if (one.claim.namespace, one.claim.id) == key]

    async def turn(self, registry: http.Registry, claim: named.ClaimByName, ticket: Ticket, until: float) -> str:
        """Wait for the turn of this claim, at most until that time of the event loop. Returns "" if the turn has come,
        and otherwise what is in the way. Raises Refused if waiting can't help, and NoLeader if the server stops."""
        _check(registry.state, claim)
        volume = registry.state.volume(claim.namespace, claim.id)
        assert volume is not None
        with self._joined(disk := disk_of(volume), _Waiter(ticket, claim)) as (line, waiter):
            while True:
                found, is_first = _check(registry.state, claim), line.waiters[0] is waiter
                is_offered = line.has_open_turn(registry.state)
                if isinstance(found, named.Grant) and _hinders_nobody(claim, found):
                    return ""
                if isinstance(found, named.Grant) and is_first and not is_offered:
                    line.offered, line.offered_until = found.volume, _now() + TURN_SECONDS
                    return ""
                if _now() >= until:
                    return (
                        OTHERS_FIRST if isinstance(found, named.Grant) else _refused(registry.state, claim, found).text
                    )
                if registry.watch.closed:
                    raise NoLeader
                if is_first:
                    await registry.watch.wait(
                        disk, min(until, line.offered_until if is_offered else _now() + LOOK_SECONDS)
                    )
                else:
                    await _until_first(waiter, until)

    @contextmanager
    def _joined(self, disk: http.Topic, waiter: _Waiter) -> Iterator[tuple[_Line, _Waiter]]:
        line = self._lines.setdefault(disk, _Line())
        insort(line.waiters, waiter, key=lambda one: one.ticket)
        try:
            yield line, waiter
        finally:
            line.waiters.remove(waiter)
            if line.waiters:
                line.waiters[0].is_first.set()
            else:
                self._drop(disk)

    def _drop(self, disk: http.Topic) -> None:
        """Forget an empty line once its latest turn is over."""
        if (line := self._lines.get(disk)) is None or line.waiters:
            return
        if _now() < line.offered_until:
            asyncio.get_running_loop().call_later(TURN_SECONDS, self._drop, disk)
        else:
            del self._lines[disk]


def _check(state: State, claim: named.ClaimByName) -> named.Grant | Refusal:
    found = named.check(state, claim)
    if isinstance(found, Refusal) and (found.status != 409 or found.reason == NEVER):
        raise _refused(state, claim, found)
    return found


def _refused(state: State, claim: named.ClaimByName, refusal: Refusal) -> http.Refused:
    return http.Refused(state, claim, *refusal)


def _hinders_nobody(claim: named.ClaimByName, grant: named.Grant) -> bool:
    """Such a claim passes the line. The line may wait for the very claim that a takeover replaces."""
    return bool(grant.replaced) or (claim.mode == READ and grant.used.access_mode == _READERS_BESIDE_A_WRITER)


async def _until_first(waiter: _Waiter, until: float) -> None:
    waiter.is_first.clear()
    timer = asyncio.get_running_loop().call_at(until, waiter.is_first.set)
    try:
        await waiter.is_first.wait()
    finally:
        timer.cancel()


def _now() -> float:
    return asyncio.get_running_loop().time()
