"""The plugin's report about its folder (volstore/hosts/csi/storage_report.py), and the removal of leftovers in the
folder."""

import asyncio
import errno
import os
import tempfile
import time
from concurrent.futures import Future
from pathlib import Path

from msgspec.structs import replace

from volstore.hosts.csi import threads
from volstore.hosts.csi.storage_report import Contents, Item, StorageReport, limits_of
from volstore.hosts.plugins.dir import files, room, trash
from volstore.hosts.plugins.dir.shared_folder import ROOT_IS_DENIED, SharedFolder
from volstore.hosts.plugins.dir.snapshots import Snapshots
from volstore.hosts.plugins.dir.usage import Usage
from volstore.hosts.plugins.dir.volumes import Volumes
from volstore.linux.filesystem import files as kernel
from volstore.linux.filesystem import trees

VOLUME_SECONDS = 15.0
SNAPSHOT_SECONDS = 24 * 3600.0
"""A measurement serves the reports for at least so long. Snapshots don't change."""
CHECK_SECONDS = 55.0
"""The check that root may write makes a file, so not every report repeats it."""
ABANDONED_SECONDS = 7 * 24 * 3600.0
"""In a shared folder, an unfinished copy may be another host's, and counts as abandoned only at this age."""
YOUNG_SECONDS = 60.0
"""Unfinished work that is younger always stays, because its call may have begun after the folder was listed."""


def check_root_may_write(folder: Path, *, gives_away: bool) -> None:
    """Make a file, and with `gives_away` give it to another user, as each copy does. Raises OSError."""
    with tempfile.NamedTemporaryFile(dir=folder, prefix=".volstore-check-") as trial:
        if gives_away:
            os.fchown(trial.fileno(), 1, 1)


class Reporter:
    """Reports on the folder `root`. The caller has made sure that the folder is there."""

    def __init__(
        self, root: Path, shared: SharedFolder | None, volumes: Volumes, snapshots: Snapshots, usage: Usage
    ) -> None:
        self._root, self._shared = root.resolve(), shared
        self._volumes, self._snapshots, self._usage = volumes, snapshots, usage
        self._checked_at, self._write_fault = float("-inf"), ""
        self._sweep: Future[None] | None = None
        self._sweep_fault = ""

    def bare(self, *faults: str) -> StorageReport:
        shared = self._shared
        name = shared.export if shared is not None and shared.export else str(self._root)
        return StorageReport(name=name, shared_id="" if shared is None else shared.id or "shared", faults=faults)

    async def report(self, with_contents: bool) -> StorageReport:
        """Raises OSError."""
        if self._write_fault or time.monotonic() - self._checked_at >= CHECK_SECONDS:
            self._write_fault, self._checked_at = await asyncio.to_thread(self._why_unwritable), time.monotonic()
        limits = limits_of(await asyncio.to_thread(os.statvfs, self._root))
        contents = await self._contents() if with_contents else None
        faults = filter(None, (self._write_fault, self._sweep_fault if with_contents else ""))
        return replace(self.bare(*faults), limits=limits, contents=contents)

    def _why_unwritable(self) -> str:
        try:
            check_root_may_write(self._root, gives_away=self._shared is not None and bool(self._shared.export))
        except OSError as error:
            if isinstance(error, PermissionError) and self._shared is not None:
                return ROOT_IS_DENIED
            if error.errno == errno.EROFS:
                return "it is read-only: export or mount it with rw, and see the kernel's log for errors of its disk"
            if error.errno not in trash.FULL:  # The limits tell that.
                return f"no file can be made in it ({error.strerror}): see the kernel's log"
        return ""

    async def _contents(self) -> Contents:
        disks, snapshots, names = await asyncio.to_thread(self._listed)
        self._usage.follow(disks.values(), snapshots.values())
        self._clear_leftovers(names)

        def items(paths: dict[str, Path], fresh_for: float) -> tuple[Item, ...]:
            found = ((id, self._usage.last(path, fresh_for=fresh_for)) for id, path in paths.items())
            return tuple(
                Item(id=id, used_bytes=used.bytes, used_inodes=used.inodes) if used else Item(id=id)
                for id, used in found
            )

        return Contents(disks=items(disks, VOLUME_SECONDS), snapshots=items(snapshots, SNAPSHOT_SECONDS))

    def _listed(self) -> tuple[dict[str, Path], dict[str, Path], list[str]]:
        if self._shared is not None:
            kernel.refresh(str(self._root), None)  # A client of NFS then lists the folder again if it has changed.
        disks = {path.name: path for path in self._volumes.all()}
        return disks, self._snapshots.paths(), [path.name for path in self._root.iterdir()]

    def _clear_leftovers(self, names: list[str]) -> None:
        """Erase in the background what a delete or a copy has left when it crashed, if nobody repeated that call. No
        command could free that space, because nothing lists it."""
        if self._sweep is not None and not self._sweep.done():
            return
        error = None if self._sweep is None else self._sweep.exception()
        self._sweep_fault = f"deleted files still take space ({error}): remove them by hand" if error else ""
        paths = [self._root / name for name in names if name.startswith((trash.PREFIX, files.PARTIAL))]
        paths = [path for path in paths if not trash.is_being_erased(path) and not files.is_in_use(path)]
        self._sweep = threads.start(lambda: _sweep(paths, self._abandoned_after())) if paths else None

    def _abandoned_after(self) -> float:
        """The age from which an unfinished copy is removed, unless this process is making it. Once the storage has
        reached its reserve, no copy may go on, so another host's copy needn't be spared then."""
        may_be_running = self._shared is not None and min(room.spare(self._root)) >= 0
        return ABANDONED_SECONDS if may_be_running else YOUNG_SECONDS


def _sweep(paths: list[Path], abandoned_after: float) -> None:
    """Raises the last error, after it has tried all paths."""
    failure = None
    for path in paths:
        try:
            if path.name.startswith(trash.PREFIX):
                trees.erase(path)
            elif (found := files.found_at(path)) and time.time() - found.st_mtime > abandoned_after:
                files.throw_workshop(path)
        except OSError as error:
            failure = error
    if failure is not None:
        raise failure
