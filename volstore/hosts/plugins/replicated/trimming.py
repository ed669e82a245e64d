"""Gives the room of deleted files back to both hosts' pools, by trimming the volumes that this host has mounted.

The mount option `discard` won't do: DRBD turns each discard of less than a chunk into a write of zeros. But DRBD counts
a trimmed area as written, and looks at it again in the next resync. So a volume is trimmed only when that is worth it.
"""

import asyncio
import logging
import math
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from volstore.common.tasks import Supervisor, log_only
from volstore.hosts.csi import threads
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, programs
from volstore.hosts.plugins.lvm.group import BLOCK
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.lvm.storage import in_words
from volstore.protocol import replica_notes

SLICE, PAUSE_SECONDS = 2**30, 0.1
"""An unmount waits for one slice at most. The pause lets the pool commit before an area leaves DRBD's activity log."""
LEAST_WASTE = 8 * 2**20
FIRST_SECONDS, AGAIN_SECONDS = 600.0, 7 * 24 * 3600.0
"""After these times a volume is trimmed in any case, because this host can't see what the other copy wastes."""
UNMOUNT_SECONDS = 3.0
TIGHT_PERCENT = 80
"""A pool that is so full can't wait until the other copy is current, although that copy then misses the trim."""
_EXT4 = Path("/sys/fs/ext4")

log = logging.getLogger(__name__)


@dataclass
class Waste:
    """Follows by how many bytes a copy takes more than its file system uses."""

    floor: int = 0
    """The part that no trim frees, such as the gaps in chunks that are partly used."""
    at_last_trim: int | None = None
    due_at: float = field(default_factory=lambda: time.monotonic() + FIRST_SECONDS)
    was_missed: bool = False
    """Whether the other copy was away during a trim, and so still takes that room."""

    def needs_trim(self, wasted: int, worth: int) -> bool:
        """Only a trim that has changed nothing raises the floor, because more files may have been deleted since."""
        was_in_vain = self.at_last_trim is not None and abs(wasted - self.at_last_trim) < worth
        self.floor, self.at_last_trim = wasted if was_in_vain else min(self.floor, wasted), None
        return wasted - self.floor >= worth

    def is_due(self) -> bool:
        """Whether all free room must be trimmed for the sake of the other copy."""
        return self.was_missed or time.monotonic() >= self.due_at

    def note_whole_trim(self) -> None:
        self.was_missed, self.due_at = False, time.monotonic() + AGAIN_SECONDS


def _forget_trims(note: replica_notes.Note) -> None:
    """ext4 skips the areas that it has trimmed since the mount, unless its last trim left out small gaps. xfs skips
    nothing, and Linux before 5.17 lacks this file."""
    with suppress(FileNotFoundError), (_EXT4 / f"drbd{note.minor}/last_trim_minblks").open("r+") as least_gap:
        least_gap.write(str(2**30))


async def _has_both_copies(note: replica_notes.Note) -> bool:
    return (await programs.run("drbdsetup", "dstate", str(note.minor))).strip() == "UpToDate/UpToDate"


class Trimmer:
    def __init__(self, locks: Locks, notes: Path) -> None:
        self._locks = locks
        self._notes = notes
        self._taken: Mapping[str, int] = {}
        self._wastes: dict[str, Waste] = {}
        self._is_tight = False
        self._tasks = Supervisor(log_only)
        self._running: asyncio.Task[None] | None = None

    def follow(self, taken: Mapping[str, int], pool_percent: float) -> asyncio.Task[None]:
        """Take the bytes that each volume has in the pool now. Returns the task that trims them, one at a time."""
        self._taken, self._is_tight = taken, pool_percent >= TIGHT_PERCENT
        self._wastes = {name: waste for name, waste in self._wastes.items() if name in taken}
        if self._running is None or self._running.done():
            self._running = self._tasks.start(self._trim_all())
        return self._running

    async def before_unmount(self, name: str, lock: int) -> None:
        """A short use may delete files and end between two looks. The caller has the device's `lock`."""
        await self._trim(name, lock, end=time.monotonic() + UNMOUNT_SECONDS)
        self._wastes.pop(name, None)

    async def _trim_all(self) -> None:
        for name in self._taken:
            await self._trim(name)

    def _mounted(self, name: str) -> tuple[replica_notes.Note, str] | None:
        """Return the note and a mount point of a volume that may be trimmed. Without checksums, a resync would fill
        the other host's pool with zeros for each trimmed area."""
        note = replica_notes.read(self._notes, name)
        if note is None or note.frozen or note.content == BLOCK or not (note.link and note.link.checksums):
            return None
        mounts = devices.mounts_of(note.device)
        return (note, mounts[0].point) if mounts else None

    async def _trim(self, name: str, lock: int | None = None, end: float = math.inf) -> None:
        try:
            if (mounted := self._mounted(name)) is None:
                return
            size, found = devices.size_of(mounted[0].device), await threads.shared(os.statvfs, mounted[1])
            wasted = self._taken.get(name, 0) - (size - found.f_bfree * found.f_frsize)
            waste = self._wastes.setdefault(name, Waste())
            is_whole = lock is None and waste.is_due() and await _has_both_copies(mounted[0])
            if found.f_flag & os.ST_RDONLY or not (waste.needs_trim(wasted, max(LEAST_WASTE, size // 100)) or is_whole):
                return
            offsets = range(0, found.f_blocks * found.f_frsize, SLICE)
            for offset in offsets:
                length = SLICE if offset < offsets[-1] else size - offset
                step = partial(self._trim_slice, name, offset, length, waste, is_whole=is_whole)
                is_done = await (self._locks.on_device(name, step) if lock is None else step(lock))
                if not is_done or time.monotonic() >= end:
                    return
                await asyncio.sleep(PAUSE_SECONDS)
            waste.at_last_trim = wasted
            if is_whole:
                waste.note_whole_trim()
        except (Refusal, OSError) as error:
            log.warning("Warning: the deleted files of %s keep their room for now: %s", name, in_words(error))

    async def _trim_slice(
        self, name: str, offset: int, length: int, waste: Waste, lock: int, *, is_whole: bool
    ) -> bool:
        """Programs do the work, because the node agent kills all that has a volume open when it gives that up."""
        if (mounted := self._mounted(name)) is None:
            return False
        note, point = mounted
        if not await _has_both_copies(note):
            if is_whole or not self._is_tight:
                return False
            waste.was_missed = True
        if is_whole:
            _forget_trims(note)
        if not offset:  # A deleted file's blocks are free only once the journal has the deletion.
            await programs.run("sync", "--file-system", point, lock=lock)
        await programs.run("fstrim", f"--offset={offset}", f"--length={length}", point, lock=lock)
        return True
