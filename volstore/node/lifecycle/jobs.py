"""Has what each kind of job does on its node. A job is an operation that the node agent runs itself.

operations.py runs a job while the servers renew its lease, and cancels the job's task when the lease is lost or a user
cancels the job. A job may be stopped at any point and then be repeated, also on another node. CONTRIBUTING.md has the
recipe for a new kind. The jobs of backups are in volstore/node/backups/jobs.py.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record import DONE
from volstore.protocol import backup_jobs
from volstore.protocol.reports import Outcome
from volstore.protocol.work import Operation


class JobFailed(Exception):
    """The attempt has failed, and the text says why. The servers repeat the job, unless `code` is one of gRPC's codes
    for a refusal, such as FAILED_PRECONDITION."""

    def __init__(self, text: str, code: str = "INTERNAL") -> None:
        super().__init__(text)
        self.code = code


class Job:
    """One attempt of a job, as the job's function gets it. The function may call `progress` as often as it likes, with
    the bytes that are done and the bytes that there are in all."""

    def __init__(self, operation: Operation, progress: Callable[[int, int], None], reconciler: Reconciler) -> None:
        self.id, self.args, self.secrets, self.progress = operation.id, operation.args, operation.secrets, progress
        self.parameters: dict[str, str] = operation.args.get("parameters", {})
        self._key = VolumeKey(operation.plugin_id, operation.args.get("volume_id", ""))
        self._reconciler = reconciler

    @contextlib.asynccontextmanager
    async def mounted_volume(self) -> AsyncIterator[str]:
        """Provide the path at which this host has mounted the volume. Raises JobFailed.

        The block is cancelled as soon as that mount must go, so that a job never delays an unmount, a move or a fence.
        """
        # ABORTED doesn't count towards the failures after which the servers give up.
        gone = JobFailed("the volume isn't mounted on this node any more", "ABORTED")
        if not (mounts := self._mounts()):
            raise gone
        path = min(mounts)
        try:
            async with asyncio.timeout(None) as limit:
                watching = asyncio.create_task(self._end_when_gone(path, limit))
                try:
                    yield path
                finally:
                    watching.cancel()
        except TimeoutError:
            if limit.expired():
                raise gone from None
            raise

    async def _end_when_gone(self, path: str, limit: asyncio.Timeout) -> None:
        while path in self._mounts():
            await self._reconciler.news()
        limit.reschedule(0)

    def _mounts(self) -> list[str]:
        """Return the paths of the volume's mounts that are complete, and that the servers still want."""
        desired, record = self._reconciler.wanted.get(self._key), self._reconciler.records.get(self._key)
        if desired is None or record is None or self._reconciler.why_taken(self._key):
            return []
        return [
            target.directory(self._reconciler.paths.target(self._key, claim.allocation_id))
            for claim in desired.claims
            if (target := record.targets.get(claim.allocation_id)) and target.progress.phase == DONE
            if not claim.released
        ]


JobFunction = Callable[[Job], Awaitable[dict[str, str] | None]]


def is_job(operation: Operation) -> bool:
    return operation.kind in JOBS or operation.kind in backup_jobs.KINDS


async def run(
    operation: Operation,
    progress: Callable[[int, int], None],
    *,
    reconciler: Reconciler,
    of_backups: Mapping[str, JobFunction],
) -> Outcome:
    """Run one attempt of a job."""
    try:
        result = await {**JOBS, **of_backups}[operation.kind](Job(operation, progress, reconciler))
    except JobFailed as error:
        return Outcome(attempt=operation.attempt, code=error.code, message=str(error))
    except OSError as error:
        return Outcome(attempt=operation.attempt, code="INTERNAL", message=str(error) or "its time is over")
    return Outcome(attempt=operation.attempt, code="OK", result={"job": result or {}})


JOBS: dict[str, JobFunction] = {}
"""The function of each kind of job. It raises JobFailed or OSError. The servers give what it returns to the kind's
`succeeded`, as the result's `context`."""
