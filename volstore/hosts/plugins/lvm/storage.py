"""Guards the plugin's volume group: who may change it when, and whether this host reaches it.

LVM silently loses a change if two hosts make changes at once. So every change goes through `Storage.change`, which
first gets a shared group's lock from the servers, or takes a local lock for a host's own group, and only then reads the
group.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from volstore.common.tasks import Supervisor, log_only, wait_for
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, declaration, devices
from volstore.hosts.plugins.lvm.changes import Changes
from volstore.hosts.plugins.lvm.group import POOL, Group
from volstore.hosts.plugins.lvm.group_lock import group_lock
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.lvm.reading import Reader
from volstore.linux.devices.block_devices import read_from_each
from volstore.linux.filesystem.lock_files import locked

PROBE_SECONDS = 4.0
"""The node agent waits five seconds for a probe."""
READ_AGAIN_SECONDS = 20.0
"""A probe reads the group if the last reading is older than this, and so notices a disk that another host has added."""
OPEN_AGAIN_SECONDS = 3.0


class Storage:
    """The plugin's volume group.

    `locks` is a directory for lock files. `node_socket` is the socket of the node agent, through which the plugin gets
    a shared group's lock. The methods raise Refusal and OSError.
    """

    def __init__(self, name: str, *, shared: bool, locks: Path, node_socket: Path) -> None:
        self.name = name
        self.shared = shared
        self.locks = Locks(locks)
        self._node_socket = node_socket
        self._reader = Reader(name, locks / "disks.json")
        self._latest: Group | None = None
        self._read_at = 0.0
        self._why_unread = ""
        self._opened = asyncio.Event()
        self._why_closed = f"volume group {name} hasn't been read yet"
        self._change_lock = asyncio.Lock()
        self._why_waiting = ""
        self._tasks = Supervisor(log_only)
        self._touching: asyncio.Task[str] | None = None
        self._looking: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Wait until the group is there and is set up as declared. After a boot its disks may come late."""
        while not self._opened.is_set():
            try:
                self._reader.can_name_disks = await declaration.check_host(shared=self.shared)
                if declaration.own_tag(shared=self.shared) not in (await self._read()).tags:
                    self._why_closed = f"volume group {self.name} is being set up"
                    await self._change(Changes.declare)
                    await self._read()
                if not self.shared:
                    await self._activate_pool()
            except (Refusal, OSError) as error:
                self._why_closed, self._latest = in_words(error), None
                await asyncio.sleep(OPEN_AGAIN_SECONDS)
            else:
                self._opened.set()

    async def _activate_pool(self) -> None:
        """No boot activates the thin pool, and LVM can only say how full a pool is while it is active."""
        async with locked(self.locks.directory / "group") as lock:
            group = await self._read()
            if group.volumes[POOL].health == "partial":
                group.check_whole()
            damage.check_not_in_repair(group)
            try:
                await devices.activate(group, POOL, lock)  # LVM runs thin_check first.
            except Refusal as refusal:
                raise damage.start_refusal(group, refusal) from None

    async def latest(self) -> Group:
        """The group as it was last read. It serves for what never changes, such as the group's identity."""
        if not await wait_for(self._opened, PROBE_SECONDS) or self._latest is None:
            raise Refusal("UNAVAILABLE", self._why_waiting or self._why_closed)
        return self._latest

    async def read(self) -> Group:
        """The group as it is now."""
        await self.latest()
        return await self._read()

    async def _read(self) -> Group:
        group = await self._reader.read()
        if self._latest is not None and group.uuid != self._latest.uuid:
            raise Refusal("UNAVAILABLE", f"another volume group has the name {self.name} now: restart this plugin")
        declaration.check(group, shared=self.shared)
        self._latest, self._read_at, self._why_unread = group, time.monotonic(), ""
        return group

    async def change[T](self, work: Callable[[Changes], Awaitable[T]]) -> T:
        """Do `work` while no other process, on any host, changes the group."""
        await self.latest()
        return await self._change(work)

    async def _change[T](self, work: Callable[[Changes], Awaitable[T]]) -> T:
        async def acquire(held: AsyncExitStack) -> int:
            await held.enter_async_context(self._change_lock)
            held.callback(self._waits, "")
            if not self.shared:
                return await held.enter_async_context(locked(self.locks.directory / "group"))
            # A host that has lost its storage must find that out before it takes the group's lock, which would block
            # all other hosts.
            self._waits(f"the disks of volume group {self.name} don't answer")
            if why := await self._touch():
                raise Refusal("UNAVAILABLE", why)
            (group := await self._read()).check_whole()
            return await held.enter_async_context(group_lock(self._node_socket, group, self._waits))

        async def change(lock: int) -> T:
            self._waits("")
            changes = Changes(await self._read(), self._read, lock, shared=self.shared)
            await changes.remove_unfinished()
            try:
                return await work(changes)
            except Refusal:
                if changes.has_written:
                    with suppress(Refusal):  # The caller needs the first reason, and the next change tries again.
                        await changes.read_again()
                        await changes.remove_unfinished()
                raise

        return await self.locks.to_its_end(
            acquire, change, lambda: self._why_waiting or f"another change of volume group {self.name} is running"
        )

    def _waits(self, why: str) -> None:
        self._why_waiting = why

    async def probe(self) -> None:
        """Raises Refusal unless this host sees all disks of the group, and they answer now."""
        await self.latest()
        if why := await self.why_unusable():
            raise Refusal("UNAVAILABLE", why)

    async def why_unusable(self, *, fresh: bool = False) -> str:
        """Why this host can't use the group; "" if it can. With `fresh`, this waits for a new reading of the group.
        Otherwise a reading that is slow counts at the next call, because a busy host isn't a broken one."""
        assert self._latest is not None
        began, why = asyncio.get_running_loop().time(), f"the disks of volume group {self.name} don't answer"
        with suppress(TimeoutError):
            async with asyncio.timeout(PROBE_SECONDS):
                why = await self._touch()
        if why:
            return why
        is_old = time.monotonic() - self._read_at > READ_AGAIN_SECONDS
        if fresh or is_old or self._why_unread or self._latest.unseen_disks:
            if self._looking is None or self._looking.done():
                self._looking = self._tasks.start(self._look())
            with suppress(TimeoutError):
                async with asyncio.timeout_at(None if fresh else began + PROBE_SECONDS / 2):
                    await asyncio.shield(self._looking)
        return self._why_unread or self._latest.why_unseen

    async def _look(self) -> None:
        try:
            await self._read()
        except (Refusal, OSError) as error:
            self._why_unread = in_words(error)

    async def _touch(self) -> str:
        """Why the disks can't be read; "" if they can. Callers share a read, so a dead disk blocks only one thread."""
        if self._touching is None or self._touching.done():
            self._touching = self._tasks.start(self._why_unreadable())
        return await asyncio.shield(self._touching)

    async def _why_unreadable(self) -> str:
        assert self._latest is not None
        try:
            try:
                await asyncio.to_thread(read_from_each, self._latest.disks)
            except OSError:  # a disk that has come back may have another name
                await asyncio.to_thread(read_from_each, (await self._read()).disks)
        except (Refusal, OSError) as error:
            return in_words(error)
        return ""


def in_words(error: Refusal | OSError) -> str:
    if isinstance(error, Refusal):
        return error.text
    return f"{error.filename}: {error.strerror}" if error.filename else str(error.strerror or error)
