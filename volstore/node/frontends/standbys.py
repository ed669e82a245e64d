"""Keeps each `volstore run` of this host in its volume's queue, and tells it when its turn has come.

Nothing is stored here. A run's ID names its process, so that the next node agent knows which rows are still alive.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator

import structlog

from volstore.client import segment
from volstore.common.refusals import NODE_UNREPORTED
from volstore.common.retry import Backoff, Retry
from volstore.common.tasks import wait_for
from volstore.node.frontends.claiming import Failed, Step, Wanted
from volstore.node.frontends.hold_store import RUN
from volstore.node.frontends.holds import Holds
from volstore.node.host import hold_users
from volstore.node.host.hold_users import Process
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.registry import Refused, Registry
from volstore.node.work import RegistryUnavailable, Standby, Work

LOOK_SECONDS = 1.0
"""Seconds between two looks at the processes of rows that no connection vouches for."""
_EARLIER_RUN_SECONDS = 0.1
_RETRY = Backoff(0.1, 2)

log = structlog.get_logger()


class Standbys:
    def __init__(self, reconciler: Reconciler, registry: Registry, holds: Holds, boot_id: str) -> None:
        self._reconciler = reconciler
        self._registry = registry
        self._holds = holds
        self._boot_id = boot_id
        self._path = f"/v1/node/{segment(registry.identity.id)}/standby"
        self._connected: dict[tuple[str, str], str] = {}
        """The IDs of the runs that wait or hold, by namespace and volume."""
        self._ended: set[str] = set()
        """Runs that have hung up while their rows are listed. Their processes may take a moment to end."""
        self._changed = asyncio.Event()
        self._rows: tuple[Work | None, dict[tuple[str, str], Standby]] = (None, {})

    def _listed(self) -> dict[tuple[str, str], Standby]:
        work = self._reconciler.work
        if work is not None and work is not self._rows[0]:
            self._rows = work, {(row.namespace, row.volume_id): row for row in work.standbys}
        return self._rows[1]

    def _run_id(self, process: Process) -> str:
        return f"{self._boot_id}:{process.pid}:{process.began}"

    def _lives(self, run_id: str) -> bool:
        pid = run_id.removeprefix(f"{self._boot_id}:").partition(":")[0]
        process = hold_users.process(int(pid)) if pid.isdecimal() else None
        return process is not None and self._run_id(process) == run_id

    async def stand_by(self, wanted: Wanted, owner: Process) -> AsyncGenerator[Step]:
        """Keep a run in its queue until this is closed. The kinds of steps: "turn", "queued", "fenced", and "waits" if
        the registry hasn't said any of these. Raises Failed."""
        key, run_id = (wanted.namespace, wanted.volume), self._run_id(owner)
        if self._reconciler.work is None:
            yield Step("waits", "no server has answered the node agent yet")
        while self._reconciler.work is None:
            await self._reconciler.news()
        row = self._listed().get(key)
        other = self._connected.get(key) or (row.run_id if row is not None else run_id)
        if other != run_id and self._lives(other):
            raise Failed(f"process {other.split(':')[-2]} on this host is a volstore run for {wanted.volume} already")
        self._connected[key] = run_id
        self._ended.discard(run_id)
        try:
            said = None
            async with contextlib.aclosing(self._follow(wanted, run_id, owner)) as steps:
                async for step in steps:
                    if step != said:
                        yield (said := step)
        finally:
            if self._connected.get(key) == run_id:
                del self._connected[key]
            self._ended.add(run_id)
            self._changed.set()

    async def _follow(self, wanted: Wanted, run_id: str, owner: Process) -> AsyncGenerator[Step]:
        """A row that vanishes, as in a restore, is made again. A volume that vanishes isn't."""
        joined, retry, may_create = 0, Retry(_RETRY), bool(wanted.volume_class)
        while (work := self._reconciler.work) is not None:
            row = self._listed().get((wanted.namespace, wanted.volume))
            if work.revoked:
                yield Step("fenced", "this node was fenced")
            if row is not None and row.run_id == run_id:
                may_create = False
                if row.state != "waiting" and self._has_earlier_run(wanted, owner):
                    yield Step("queued", f"an earlier volstore run still has {wanted.volume} on this host")
                    await asyncio.sleep(_EARLIER_RUN_SECONDS)
                    continue
                if not work.revoked:
                    yield _step(row)
            elif work.index >= joined:
                try:
                    joined = await self._join(wanted, run_id, may_create=may_create)
                    retry.succeeded()
                except RegistryUnavailable as error:
                    yield Step("waits", f"the registry can't be asked: {error}")
                    await retry.pause()
                    continue
            if self._reconciler.work is work:
                await self._reconciler.news()

    def _has_earlier_run(self, wanted: Wanted, owner: Process) -> bool:
        """The command of one that was killed may still be ending."""
        holds = self._holds.of(wanted.namespace, wanted.volume)
        return any(hold.key.kind == RUN and hold.owner != owner for hold in holds)

    async def _join(self, wanted: Wanted, run_id: str, *, may_create: bool) -> int:
        """Returns the registry's index. Raises Failed and RegistryUnavailable."""
        body = {"Namespace": wanted.namespace, "VolumeID": wanted.volume, "BootID": self._boot_id, "RunID": run_id}
        try:
            try:
                answer = await self._registry.done("PUT", self._path, body)
            except Refused as error:
                if error.status != 404 or not may_create:
                    raise
                await self._holds.first_use.ask_to_create(wanted, detach=False)
                answer = await self._registry.done("PUT", self._path, body)
        except Refused as error:
            if error.reason == NODE_UNREPORTED:
                raise RegistryUnavailable(str(error)) from None
            raise Failed(self._holds.first_use.lacks_policy(wanted) if error.status == 403 else str(error)) from None
        return answer.number("X-Nomad-Index") or 0

    async def run(self) -> None:
        """Take the runs that have ended out of their queues. Until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow_work())
            while True:
                self._changed.clear()
                loose = [row for key, row in self._listed().items() if self._connected.get(key) != row.run_id]
                self._ended &= {row.run_id for row in loose}
                for row in loose:
                    if row.run_id in self._ended or not self._lives(row.run_id):
                        await self._leave(row)
                await wait_for(self._changed, LOOK_SECONDS if loose else None)

    async def _follow_work(self) -> None:
        while True:
            await self._reconciler.news()
            self._changed.set()

    async def _leave(self, row: Standby) -> None:
        parameters = {"namespace": row.namespace, "volume_id": row.volume_id, "run_id": row.run_id}
        try:
            await self._registry.done("DELETE", self._path, parameters=parameters)
        except (Refused, RegistryUnavailable) as error:
            log.warning("standby_not_removed", volume=row.volume_id, reason=str(error))


def _step(row: Standby) -> Step:
    if row.state != "waiting":
        return Step("turn", f"it is this host's turn for {row.volume_id}")
    where = f"is on node {row.holder}" if row.holder else "goes to another standby first"
    if row.obstacle:
        where = f"{where if row.holder else 'is free'}; this host can't take it, as {row.obstacle}"
    return Step("queued", f"{row.volume_id} {where}")
