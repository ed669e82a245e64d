"""Guards this host's thin pool: finds it after a boot, checks it before each use, and revives it after a failure.

Only `volstore setup` makes a pool. So the plugin never takes a disk that is late or replaced for empty storage.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, declaration, devices
from volstore.hosts.plugins.lvm.group import POOL, Group
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.lvm.reading import Reader
from volstore.hosts.plugins.lvm.storage import in_words
from volstore.hosts.plugins.replicated import mappings, pool_file
from volstore.hosts.plugins.replicated.changes import CopyChanges
from volstore.hosts.plugins.replicated.settings import Settings
from volstore.linux.filesystem.lock_files import locked

GROUP_LOCK = "group"
START_SECONDS = 30.0
"""Disks may come late after a boot, so for this long a pool that hasn't worked yet doesn't count as failed."""
TRY_AGAIN_SECONDS = 5.0
"""A failure answers all calls for this long, so that many copies don't each make LVM search for a lost disk."""
READ_AGAIN_SECONDS = 600.0
"""While the pool's status stays the same, LVM reads the group only so often."""
_SETUP = "volstore setup node --replicated"


log = logging.getLogger(__name__)


class Pool:
    """`fault` says why the pool didn't work at the last look, with the cure. It is "" if the pool worked."""

    def __init__(self, settings: Settings, locks: Locks) -> None:
        self.settings = settings
        self.fault = ""
        self.answered_at = time.monotonic()
        """When the pool was last found working."""
        self._locks = locks
        self._takes_discards = False
        self._queue = asyncio.Lock()
        self._reader: Reader | None = None
        self._group: Group | None = None
        self._status: mappings.Status | None = None
        self._read_at = self._failed_at = 0.0
        self._starting_until = time.monotonic() + START_SECONDS

    def cure(self, for_group: str) -> str:
        """Say how to enlarge the storage. A file grows by setup, and a group by `for_group`."""
        return f"run `{_SETUP} SIZE` there with a larger size" if self.settings.file else for_group

    def check_not_full(self) -> None:
        """The work of `use` may call this. Raises Refusal."""
        assert self._status is not None
        for is_full, part, option in (
            (self._status.metadata_is_full, "the metadata of ", "--poolmetadatasize"),
            (self._status.data_is_full, "", "--size"),
        ):
            if is_full:
                cure = self.cure(f"run `lvextend {option} +SIZE {self.settings.group}/{POOL}` there")
                raise Refusal("FAILED_PRECONDITION", f"{part}the thin pool in {self.settings.name} is full: {cure}")

    async def use[T](self, work: Callable[[CopyChanges], Awaitable[T]]) -> T:
        """Do `work` on a pool that works, though it may be full, while nothing else changes the group. Raises Refusal
        with FAILED_PRECONDITION, or with a code that gives no verdict."""

        async def acquire(held: AsyncExitStack) -> int:
            await held.enter_async_context(self._queue)
            return await held.enter_async_context(locked(self._locks.directory / GROUP_LOCK))

        async def use(lock: int) -> T:
            changes = CopyChanges(await self._working_group(lock), self._read, lock, shared=False)
            self._group = None
            try:
                result = await work(changes)
            except (Refusal, OSError) as error:
                raise Refusal("FAILED_PRECONDITION", in_words(error)) from None
            self._group = None if changes.has_written else changes.group
            return result

        return await self._locks.to_its_end(acquire, use, lambda: f"another change of {self.settings.name} is running")

    async def allow_discards(self) -> bool:
        """Let all active copies take discards, and return whether that has succeeded, now or earlier."""

        async def allow(lock: int) -> None:
            for device in mappings.without_discards(self.settings.group):
                await mappings.reset_limits(device, lock)

        try:
            if not self._takes_discards and mappings.without_discards(self.settings.group):
                await self._locks.on_device(GROUP_LOCK, allow)
            self._takes_discards = True
        except (Refusal, OSError) as error:
            log.warning("Warning: the copies can't be trimmed yet: %s", in_words(error))
        return self._takes_discards

    async def _working_group(self, lock: int) -> Group:
        if self.fault and time.monotonic() - self._failed_at < TRY_AGAIN_SECONDS:
            raise Refusal("FAILED_PRECONDITION", self.fault)
        is_starting = time.monotonic() < self._starting_until
        try:
            group = await self._look(lock)
        except (Refusal, OSError) as error:
            self._group = None
            if is_starting:
                raise Refusal("UNAVAILABLE", f"{self.settings.name} hasn't started yet") from None
            self.fault, self._failed_at = in_words(error), time.monotonic()
            raise Refusal("FAILED_PRECONDITION", self.fault) from None
        self.fault, self._starting_until, self.answered_at = "", 0.0, time.monotonic()
        return group

    async def _look(self, lock: int) -> Group:
        name = self.settings.group
        before, self._status = self._status, await mappings.status_of(name)
        if self._group and self._status == before and time.monotonic() - self._read_at < READ_AGAIN_SECONDS:
            return self._group
        damage.check_not_in_repair(group := await self._find(lock))
        if self._status is not None and not self._status.is_broken:
            return group
        try:
            if self._status is not None:
                await mappings.take_down(name, lock, force=True)
            await devices.activate(group, POOL, lock)  # LVM runs thin_check first.
        except Refusal as refusal:
            raise damage.start_refusal(group, refusal) from None
        self._status = await mappings.status_of(name)
        if self._status is None or self._status.is_broken:
            await mappings.take_down(name, lock, force=False)
            raise damage.start_refusal(group, Refusal("FAILED_PRECONDITION", "it fails as soon as it has started"))
        return await self._read()

    async def _find(self, lock: int) -> Group:
        settings = self.settings
        try:
            if settings.file:
                await pool_file.attach(Path(settings.file), lock)
            return await self._read()
        except Refusal as refusal:
            if refusal.code == "FAILED_PRECONDITION":  # Its text has the cure.
                raise
            # `vgcreate` refuses the group's name for a new disk while devices of the lost disk are left.
            await mappings.take_down(settings.group, lock, force=False)
            new_pool = ("" if settings.file else f"`vgcreate {settings.group} DISK` and ") + f"`{self._setup}`"
            text = f"{refusal.text.rstrip('.')}. It is used again when it returns. If it is lost, run {new_pool} there"
            raise Refusal(refusal.code, text) from None

    @property
    def _setup(self) -> str:
        return f"{_SETUP} {'SIZE' if self.settings.file else self.settings.group}"

    async def _read(self) -> Group:
        if self._reader is None:
            reader = Reader(self.settings.group, self._locks.directory / "disks.json")
            reader.can_name_disks = await declaration.check_host(shared=False)
            self._reader = reader
        group = await self._reader.read()
        if why := group.why_unseen or group.why_flagged:
            raise Refusal("FAILED_PRECONDITION", why)
        if POOL not in group.volumes or group.volumes[POOL].uuid != self.settings.pool:
            text = f"{self.settings.name} has lost its thin pool: if its disk is new, run `{self._setup}` there"
            raise Refusal("FAILED_PRECONDITION", text)
        declaration.check(group, shared=False, replicated=True)
        self._read_at = time.monotonic()
        return group
