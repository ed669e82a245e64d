"""Tells the node agent how full the pool is, which volumes have a copy in it, and what is wrong with it."""

import asyncio
import time
from collections import Counter

from msgspec.structs import replace

from volstore.common.tasks import Supervisor, log_only
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.csi.storage_report import GROUP_METADATA, Contents, Item, StorageReport
from volstore.hosts.plugins.lvm import space
from volstore.hosts.plugins.lvm.group import COPY, POOL, value_in
from volstore.hosts.plugins.replicated import host
from volstore.hosts.plugins.replicated.changes import VOLUME_KEY, CopyChanges
from volstore.hosts.plugins.replicated.pool import Pool
from volstore.hosts.plugins.replicated.trimming import Trimmer

ANSWER_SECONDS = 10.0
"""If a look at the pool takes longer, the report has the last figures, because a busy host isn't a broken one."""
SILENT_SECONDS = 120.0
"""A pool that hasn't been found working for so long counts as hanging."""


class Reporter:
    def __init__(self, pool: Pool, trimmer: Trimmer) -> None:
        self._pool = pool
        self._trimmer = trimmer
        self._last = self._empty = StorageReport(name=pool.settings.name)
        self._tasks = Supervisor(log_only)
        self._looking: asyncio.Task[None] | None = None

    async def report(self, with_contents: bool) -> StorageReport:
        if self._looking is None or self._looking.done():
            self._looking = self._tasks.start(self._look())
        await asyncio.wait([self._looking], timeout=ANSWER_SECONDS)
        fault = self._pool.fault
        if not fault and time.monotonic() - self._pool.answered_at > SILENT_SECONDS:
            fault = "its disks don't answer: see `dmesg` there"
        found = self._empty if fault else self._last
        faults = tuple(filter(None, (fault, host.why_no_module())))
        return replace(found, faults=faults, contents=found.contents if with_contents else None)

    async def _look(self) -> None:
        try:
            self._last = await self._pool.use(self._measure)
        except Refusal:  # The pool has noted its fault, or it is starting or busy.
            self._last = replace(self._last, contents=None)

    async def _measure(self, changes: CopyChanges) -> StorageReport:
        """LVM can't measure a copy that isn't active."""
        used = Counter[str]()
        copies = [(value_in(copy.tags, VOLUME_KEY), copy) for copy in changes.group.own(COPY).values()]
        for volume_id, copy in copies:
            if copy.data_percent is not None:
                used[volume_id] += round(copy.size * copy.data_percent / 100)
        self._trimmer.follow(used, changes.group.volumes[POOL].data_percent or 0)
        limits = space.limits(changes.group, shared=False)
        return replace(
            self._empty,
            limits=tuple(
                limit if limit.kind == GROUP_METADATA else replace(limit, cure=self._pool.cure(limit.cure))
                for limit in limits
            ),
            contents=Contents(disks=tuple(Item(id=id, used_bytes=used.get(id)) for id in dict(copies))),
        )
