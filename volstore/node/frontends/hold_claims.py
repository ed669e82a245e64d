"""The claims that holds share: each is released soon after its last hold has ended, and after a reboot.

Their allocations' IDs say that they are for holds, and of which boot. So no crash and no lost file can leave one stuck.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from msgspec.structs import replace

from volstore.common.volume_users import User
from volstore.node.frontends.claiming import Allocations, Claiming, Wanted, wanted_by
from volstore.node.frontends.mounting import Mounting, once
from volstore.node.work import Attachment, Claim, Work, WorkSource, is_hold

LINGER_SECONDS = 5.0
"""Seconds for which a claim outlasts its last hold, so that a service that restarts doesn't lose its volume."""
NAMES_SECONDS = 30.0
"""Seconds after which the names of a claim's users are sent again, if no server has taken them."""


class ThisBoot:
    """A `WorkSource` in which the claims of earlier boots' holds are released, so that they are never mounted again."""

    def __init__(self, source: WorkSource, allocations: Allocations) -> None:
        self._source = source
        self._has_ended = allocations.has_ended

    async def poll(self, index: int) -> Work:
        work = await self._source.poll(index)
        return replace(work, attachments=[self._now(one) for one in work.attachments])

    def _now(self, one: Attachment) -> Attachment:
        if not any(map(self._has_ended, one.claims)):
            return one
        return replace(one, claims=[replace(c, released=True) if self._has_ended(c) else c for c in one.claims])


class HoldClaims:
    """`is_used`: whether an allocation has a hold, or is about to get one. `wake` asks for another `look`."""

    def __init__(
        self, mounting: Mounting, claiming: Claiming, is_used: Callable[[str], bool], wake: Callable[[], None]
    ) -> None:
        self._mounting = mounting
        self._allocations = claiming.allocations
        self._is_used = is_used
        self._wake = wake
        self._due: dict[str, float] = {}
        """When the unused ones are released, on the event loop's clock."""
        self._stopping: set[str] = set()
        """Those of which the registry was told that they are about to be released."""
        self._telling: dict[str, asyncio.Task[None]] = {}
        self._names: dict[str, tuple[list[User], float]] = {}
        """The users of which the registry may not know yet, and when they are due to be sent."""
        self.releasing: dict[str, asyncio.Task[None]] = {}
        self.taking_back: dict[str, asyncio.Task[None]] = {}

    def keep(self, allocation_id: str, seconds: float) -> None:
        """Its last hold has ended."""
        self._due[allocation_id] = asyncio.get_running_loop().time() + seconds

    def name_users(self, allocation_id: str, users: list[User]) -> None:
        self._names[allocation_id] = users, 0
        self._wake()

    def look(self) -> float:
        """Release what is due. Returns the time for the next look."""
        now, due, stopping = asyncio.get_running_loop().time(), {}, set()
        for _, claim, _ in self._mounting.claims.at(""):
            id = claim.allocation_id
            ended = self._allocations.has_ended(claim)
            if not ended and not (is_hold(id) and self._mounting.stays(claim)):
                continue
            unused = ended or not self._is_used(id)
            if unused:
                due[id] = self._due.get(id, now if ended else now + LINGER_SECONDS)
            if unused and due[id] <= now:
                due[id] = now + LINGER_SECONDS  # for another try
                self.release(claim)
            elif id in self._telling or id in self.releasing or id in self.taking_back or ended:
                stopping |= {id} & self._stopping
            else:
                if unused != (id in self._stopping):
                    self._tell(claim, stopping=unused)
                elif not unused and id in self._names:
                    self._tell_names(claim, now)
                stopping |= {id} & due.keys()
        self._due, self._stopping = due, stopping
        self._names = {id: names for id, names in self._names.items() if self._is_used(id)}
        return min(due.values(), default=math.inf)

    def _tell_names(self, claim: Claim, now: float) -> None:
        users, due = self._names[claim.allocation_id]
        if users == self._allocations.users.get(claim.allocation_id):
            del self._names[claim.allocation_id]
        elif due <= now:
            self._names[claim.allocation_id] = users, now + NAMES_SECONDS
            self._tell(claim, stopping=False, users=users)

    def _tell(self, claim: Claim, *, stopping: bool, users: list[User] | None = None) -> None:
        """It only decides whether other nodes wait or fail, so it is tried once."""
        id, wanted = claim.allocation_id, wanted_by(claim)
        task = once(self._telling, id, lambda: self._allocations.start(id, wanted, stopping=stopping, users=users))
        task.add_done_callback(lambda _: self._wake())

    def release(self, claim: Claim) -> asyncio.Task[None]:
        """The task ends when the node agent's work shows the release."""
        id = claim.allocation_id

        async def release() -> None:
            if (taking_back := self.taking_back.get(id)) is not None:
                taking_back.cancel()
                await asyncio.wait((taking_back,))
            if (telling := self._telling.get(id)) is not None:
                await asyncio.wait((telling,))  # after the allocation's end it would start that again
            await self._mounting.release(wanted_by(claim), id)

        return once(self.releasing, id, release)

    async def take_back(self, allocation_id: str, wanted: Wanted) -> None:
        """Keep a mounted volume for a new hold, although its release may have reached a server. That is safe: no other
        host gets the volume before this one reports that it is unmounted. It is claimed again when a server answers."""
        self.keep(allocation_id, LINGER_SECONDS)
        if (release := self.releasing.get(allocation_id)) is not None:
            release.cancel()
            await asyncio.wait((release,))
        task = once(self.taking_back, allocation_id, lambda: self._mounting.take_back(wanted, allocation_id))
        task.add_done_callback(lambda _: self._wake())

    def stop(self) -> None:
        for task in (*self._telling.values(), *self.releasing.values(), *self.taking_back.values()):
            task.cancel()
