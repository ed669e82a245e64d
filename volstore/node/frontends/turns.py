"""Decides when a `volstore run` of this host may begin its turn, and when it must give the turn up.

The registry's queue says whose turn it is. Three things are known only here:

- Something keeps the volume on this host, such as a shell in it. No other host can have the volume then, so the service
  starts again in place. Not so beside a container or a process of the last run, which may be the service itself.
- No server answers when a service ends. Its claim is kept then, and the next run on this host takes it over. Nobody
  else can get a volume that is still mounted here.
- The mount fails while another standby waits. A mount that is merely slow keeps the turn: to give it up would free
  nothing, as the volume can't leave while a call for it is under way.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from volstore.common.service_events import BLOCKED, KEPT, PASSED
from volstore.common.tasks import Supervisor
from volstore.linux import cgroups
from volstore.node.frontends.claimed import Claimed
from volstore.node.frontends.claiming import Step, Wanted
from volstore.node.frontends.hold_store import RUN, Hold
from volstore.node.frontends.holds import Holds
from volstore.node.frontends.mounting import Mounting
from volstore.node.frontends.service_reports import Key, ServiceReports
from volstore.node.host.hold_users import Process
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.work import ATTACHED, Service, Standby, Work, is_hold

KEPT_SECONDS = 2.0
"""Seconds for which something must keep the volume here before the service starts again in place."""
KEPT_AFTER_MOVE_SECONDS = 30.0
"""The same after a move. The operator is told what keeps the volume, and gets time to end it."""
FAILING_SECONDS = 15.0
"""Seconds after which a standby whose mount fails leaves its turn to the next. To undo the mount takes some more."""
BLOCKED_SECONDS = 30.0
"""Seconds after which a turn that doesn't lead to a start is a problem."""
REPORT_SECONDS = 2.0
"""Seconds for which the end of a turn waits until the registry has heard of it."""
NOT_ANSWERED = "no server has answered yet"
_LOOK_SECONDS = 0.2
_AGAIN_SECONDS = 2.0


@dataclass(eq=False)
class Run:
    """A connected `volstore run`. `paths`: its volumes, the queue's first, with their mount points. `turn` counts the
    turns that it has ended, so that it can tell old news from new. `has_cgroup`: nothing of its command can outlast it.
    `problem`: why it isn't in the queue yet. `refusal`: why it never will be. Times are on the event loop's clock."""

    id: str
    wanted: Wanted
    owner: Process
    paths: dict[str, str]
    turn: int
    has_turn: bool
    has_cgroup: bool
    problem: str = ""
    refusal: str = ""
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    look_again: float | None = None
    """The seconds after which its step may change without news from the registry."""
    adopted: dict[str, str] = field(default_factory=dict)
    """By volume, the IDs of the earlier holds that it takes over in this turn."""
    in_place: bool = False
    """Whether it has its turn because the volume doesn't leave."""
    patience: float = KEPT_SECONDS
    began: float = math.inf
    """When it got its turn."""
    due_since: float = math.inf
    """Since when the queue has called it, while it doesn't hold all of its volumes."""
    kept_since: float = math.inf
    quiet_until: float = 0
    """It makes no further report or search before this."""

    @property
    def key(self) -> Key:
        return self.wanted.namespace, self.wanted.volume


def run_of(run_id: str, wanted: Wanted, owner: Process, asked: dict[str, Any]) -> Run:
    """A run of 0.2.0 sends none of these members."""
    others = {str(volume): str(path) for volume, path in dict(asked.get("Others") or {}).items()}
    turn, has_cgroup = int(asked.get("Turn") or 0), bool(asked.get("HasCgroup"))
    return Run(
        run_id, wanted, owner, {wanted.volume: wanted.path, **others}, turn, bool(asked.get("InTurn")), has_cgroup
    )


class Turns:
    def __init__(
        self, reconciler: Reconciler, holds: Holds, mounting: Mounting, reports: ServiceReports, tasks: Supervisor
    ) -> None:
        self._reconciler = reconciler
        self._holds = holds
        self._mounting = mounting
        self._reports = reports
        self._tasks = tasks
        self._parked: set[Key] = set()
        """The services whose claims are kept until a server has heard of their end."""
        self._unfinished: set[Key] = set()
        """The services whose command runs, or was killed. A killed `docker run` leaves its container running."""
        self._work: tuple[Work | None, float] = (None, 0)
        """The present work, and when it was first seen here."""

    async def end(self, run: Run, asked: dict[str, Any], event: str, text: str) -> None:
        """A run is about to end its holds. `event`, if any, tells the registry why."""
        run.turn, run.has_turn, run.adopted = int(asked["Turn"]), False, {}
        run.patience = KEPT_AFTER_MOVE_SECONDS if asked.get("Taken") else KEPT_SECONDS
        run.kept_since = run.due_since = math.inf
        run.changed.set()
        if not asked.get("WasKilled"):
            self._unfinished.discard(run.key)
        if event and run.key not in self._parked:
            kept = [hold.allocation_id for hold in self._holds_of(run)] if asked.get("MayStay") else []
            await asyncio.wait((self._tasks.start(self._park(run, kept, event, text)),), timeout=REPORT_SECONDS)

    async def _park(self, run: Run, allocation_ids: list[str], event: str, text: str) -> None:
        with contextlib.ExitStack() as stack:
            for allocation_id in allocation_ids:
                stack.enter_context(self._holds.using(allocation_id))
            if allocation_ids:
                stack.callback(self._parked.discard, run.key)
                self._parked.add(run.key)
            await self._reports.deliver(run.key, event, text)

    async def step(self, run: Run, row: Standby | None) -> Step | None:
        """What to tell a run now; None if there is nothing to say yet. `row` is its place in the queue."""
        now, turn = asyncio.get_running_loop().time(), run.turn
        if self._work[0] is not self._reconciler.work:
            self._work = self._reconciler.work, now
        service = row.service if row is not None else None
        own = [hold for hold in self._holds_of(run) if hold.owner == run.owner]
        is_due = row is not None and row.state != "waiting"
        is_serving = len(own) == len(run.paths) and (run.has_turn or not turn)
        run.look_again = (
            _LOOK_SECONDS
            if not is_serving and (is_due or row is None or (self._claims_of(run) and not row.holder))
            else None
        )
        if is_serving:
            run.has_turn, why = True, ""
            if row is not None and not is_due and self._are_taken(run):  # it began while no server answered
                await self._say_kept(run, row, now)
        elif run.has_turn:
            why = await self._why_give_up(run, row, now)
        else:
            why = await self._why_wait(run, row, now)
        if run.turn != turn:
            return None  # the run has ended its turn meanwhile
        if not why and not run.has_turn:
            run.began = now
        run.has_turn = not why
        if run.has_turn and run.has_cgroup:  # A run of 0.2.0 wouldn't say how its turn has ended.
            self._unfinished.add(run.key)
        run.due_since = min(run.due_since, now) if is_due and not is_serving else math.inf
        if service is not None:
            await self._say_blocked(run, service, why, now)
        details = {"Turn": turn, "Adopt": run.adopted, "Relief": None if service is None else service.relief}
        details["InPlace"] = run.in_place
        if why == NOT_ANSWERED:
            run.kept_since = min(run.kept_since, now)
            return Step("waits", why) if now - run.kept_since >= 1 else None
        if is_serving and row is not None and not is_due and not self._are_taken(run):
            why = _place(row)  # its volume is being taken away, and it must not ask for it again
        if why:
            return Step("waits" if row is None else "queued", why, details=details)
        return Step("turn", f"it is this host's turn for {run.wanted.volume}", details=details)

    def _holds_of(self, run: Run) -> list[Hold]:
        """The holds of this run, and of earlier ones, on its volumes."""
        holds = (hold for volume in run.paths for hold in self._holds.of(run.wanted.namespace, volume))
        return [hold for hold in holds if hold.key.kind == RUN]

    def _claims_of(self, run: Run) -> list[Claimed]:
        claims = self._mounting.claims
        return [found for volume in run.paths for found in claims.of_volume(run.wanted.namespace, volume)]

    def _are_taken(self, run: Run) -> bool:
        """Whether this host has a claim on each of the run's volumes that nobody has released."""
        return {found.claim.volume_id for found in self._claims_of(run) if not found.claim.released} == set(run.paths)

    # A run that has the turn, and is mounting.

    async def _why_give_up(self, run: Run, row: Standby | None, now: float) -> str:
        if row is None:
            return ""
        if row.state == "waiting" and run.key not in self._parked:
            return _place(row)
        run.began = min(run.began, now)
        relief = row.service.relief if row.service is not None else ""
        if not relief or now - run.began < FAILING_SECONDS or not (failure := self._mount_failure(run)):
            return ""
        if not await self._reports.attempt(run.key, PASSED, f"it can't be mounted: {failure}"):
            return ""
        run.quiet_until = now + _AGAIN_SECONDS
        return f"{run.wanted.volume} can't be mounted here, so node {relief} gets its turn: {failure}"

    def _mount_failure(self, run: Run) -> str:
        for volume in run.paths:
            claims = self._mounting.claims.of_volume(run.wanted.namespace, volume)
            if all(found.claim.released for found in claims):
                return f"{volume} hasn't been claimed within {FAILING_SECONDS:g} s"
            for found in claims:
                waits = self._reconciler.waits(found.key).values() if found.attachment.state == ATTACHED else ()
                if failure := found.attachment.error or next(iter(waits), ""):
                    return failure
        return ""

    # A run that waits for its turn.

    async def _why_wait(self, run: Run, row: Standby | None, now: float) -> str:
        holds, claims = self._holds_of(run), self._claims_of(run)
        is_parked = run.key in self._parked and self._are_taken(run)
        if row is None and not is_parked:
            return run.problem or NOT_ANSWERED
        service = (row.service if row is not None else None) or Service()
        if row is not None and (row.holder or row.obstacle) and row.state == "waiting":
            run.kept_since = math.inf
            return _place(row)
        if not claims:
            self._unfinished.discard(run.key)
        leaving = [found for found in claims if not self._stays(found)]
        if holds or (leaving and not is_parked) or (claims and service.is_sick):
            why = self._what_keeps(run, holds, leaving)
            if service.is_sick or not await self._may_start_beside(run, holds, leaving, now):
                return why
            if not run.has_cgroup and (holds or (row is not None and row.state == "waiting")):
                return why
        elif (is_parked or (claims and run.key in self._unfinished)) and await self._is_in_container(run):
            return f"a container still has {run.wanted.volume} on this host"
        if row is not None and not is_parked:
            if row.state == "waiting":
                if claims and run.has_cgroup:
                    await self._say_kept(run, row, now)
                return _place(row)
            if now < max(run.quiet_until, self._work[1] + service.pause_ns / 1e9) and service.failures:
                return f"the service has failed {service.failures} times in a row, and starts again after a pause"
        run.in_place = bool(holds or leaving)
        run.adopted, run.kept_since = {hold.key.volume: hold.key.id for hold in holds}, math.inf
        return ""

    def _stays(self, found: Claimed) -> bool:
        """Whether a claim has a user of its own, such as `volstore mount`."""
        claim = found.claim
        users = (hold.allocation_id for hold in self._holds.of(claim.namespace, claim.volume_id))
        return not claim.released and (not is_hold(claim.allocation_id) or claim.allocation_id in users)

    def _what_keeps(self, run: Run, holds: list[Hold], leaving: list[Claimed]) -> str:
        reasons = [*map(self._holds.problem_of, holds), *map(self._mounting.problem_of, leaving)]
        why = next(filter(None, reasons), "")
        if any(hold.owner != run.owner for hold in holds) and not why:
            return f"an earlier volstore run still has {run.wanted.volume} on this host"
        return f"{run.wanted.volume} hasn't left this host yet{f': {why}' if why else ''}"

    async def _may_start_beside(self, run: Run, holds: list[Hold], leaving: list[Claimed], now: float) -> bool:
        """Whether the volume has failed to leave for a while, and nothing of the last run can be what keeps it."""
        for hold in holds:
            if not self._holds.problem_of(hold) or hold.path != run.paths[hold.key.volume]:
                return False
            if not hold.cgroup or cgroups.is_populated(Path(hold.cgroup)):
                return False
        is_refused = any(found.target is not None and found.target.error for found in leaving)
        if not holds and not (is_refused and self._targets(leaving)):
            return False
        run.kept_since = min(run.kept_since, now)
        if now - run.kept_since < run.patience:
            return False
        if await self._is_in_container(run):
            run.kept_since = now
            return False
        return True

    def _targets(self, claims: list[Claimed]) -> list[str]:
        """The drivers' mounts for these claims that exist now."""
        paths = (self._reconciler.paths.target(found.key, found.claim.allocation_id) for found in claims)
        return [path for path in paths if self._reconciler.table().at(path)]

    async def _is_in_container(self, run: Run) -> bool:
        """The container of a killed `docker run` goes on, and may be the service itself."""
        try:
            return await self._holds.in_containers(self._targets(self._claims_of(run)))
        except OSError:  # nobody knows, so it may be
            return True

    # Reports.

    async def _say_kept(self, run: Run, row: Standby, now: float) -> None:
        if row.service is None or not row.service.was_here or row.holder or row.obstacle:
            return
        run.look_again = run.look_again or _AGAIN_SECONDS
        if now >= run.quiet_until:
            run.quiet_until = now + _AGAIN_SECONDS
            if run.has_turn or not await self._is_in_container(run):
                await self._reports.attempt(run.key, KEPT)

    async def _say_blocked(self, run: Run, service: Service, why: str, now: float) -> None:
        is_blocked = now - run.due_since >= BLOCKED_SECONDS and not service.pause_ns
        if is_blocked == service.is_blocked:
            return
        run.look_again = run.look_again or _AGAIN_SECONDS
        if now >= run.quiet_until:
            run.quiet_until = now + _AGAIN_SECONDS
            waits = why or next(filter(None, map(self._mounting.problem_of, self._claims_of(run))), "")
            await self._reports.attempt(run.key, BLOCKED, (waits or "its mount hasn't ended") if is_blocked else "")


def _place(row: Standby) -> str:
    where = f"is on node {row.holder}" if row.holder else "goes to another standby first"
    if row.obstacle:
        where = f"{where if row.holder else 'is free'}; this host can't take it, as {row.obstacle}"
    return f"{row.volume_id} {where}"
