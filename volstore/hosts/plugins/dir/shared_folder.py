"""A folder that several hosts have, on NFS or on another network file system.

Such a folder can be away. If it isn't mounted, its mount point is an empty directory on the host's own disk: a plugin
that worked there would report every volume as missing or as deleted, and would make new volumes that no other host
sees. If its server doesn't answer, every system call in it waits. So each call of the plugin first makes sure, in a
thread and with a time limit, that the folder is there and is the right one.
"""

import asyncio
import contextlib
import logging
import os
import secrets
import shutil
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import files, identity, nfs
from volstore.linux.mounts import mountinfo

log = logging.getLogger(__name__)

MARKER = ".volstore"
"""A directory in the folder, whose file `id` tells this folder from every other one, and from an empty mount point."""
ROOT_IS_DENIED = (
    "root may not work in the folder, which happens when its server squashes root: export it with rw,no_root_squash, "
    "and run `exportfs -r` on the server"
)
_FSTAB = Path("/etc/fstab")


class RootIsDenied(Refusal):
    """The folder answers, but doesn't let this host's root in."""


def read_id(folder: Path) -> str:
    """The folder's ID; "" if it has none. Raises OSError."""
    try:
        return (folder / MARKER / "id").read_text(errors="replace").strip()
    except FileNotFoundError:
        return ""


def give_id(folder: Path) -> str:
    """The folder's ID. A folder without an ID gets a new one, and hosts that do this at once agree. Raises OSError."""
    if not read_id(folder):
        draft = folder / f"{MARKER}-{secrets.token_hex(8)}"
        draft.mkdir()
        try:
            files.write(draft / "id", f"{secrets.token_hex(8)}\n".encode())
            draft.rename(folder / MARKER)  # no file system replaces a directory that has content
        except OSError:
            shutil.rmtree(draft)
            files.forget_cache(folder)
            if not read_id(folder):
                raise
        files.sync(folder)
    return read_id(folder)


def unmounted_above(path: Path) -> str:
    """A mount point of /etc/fstab at or above the path at which nothing is mounted; "" if there is none."""
    try:
        lines = [line.split() for line in _FSTAB.read_bytes().splitlines() if not line.lstrip().startswith(b"#")]
    except FileNotFoundError:
        return ""
    table = mountinfo.read()
    points = (os.path.normpath(mountinfo.plain(fields[1])) for fields in lines if len(fields) > 1)
    return next((point for point in points if point != "/" and path.is_relative_to(point) and not table.at(point)), "")


class SharedFolder:
    """`id` is the ID that the folder must have, if it is known. `export` is the NFS export that the plugin itself
    mounts at `path`; it is empty if the user mounts the folder."""

    def __init__(self, path: Path, *, id: str = "", export: str = "") -> None:
        self.path, self.id, self.export = path.resolve(), id, export
        self._mount_point = "/"
        """The mount point of the file system on which the folder was last seen."""
        self._is_closed_to_others = False
        self._inspection: asyncio.Future[None] | None = None

    async def check(self, seconds: float) -> None:
        """Asks the storage itself, and mounts the export if need be. Raises Refusal and TimeoutError."""
        if self._inspection is None or self._inspection.done():  # a dead server must not collect threads
            self._inspection = asyncio.get_running_loop().run_in_executor(None, self._inspect)
            # All callers may have given up by then. The next inspection finds the same fault again.
            self._inspection.add_done_callback(asyncio.Future.exception)
        done, _ = await asyncio.wait([self._inspection], timeout=seconds)
        if not done:
            raise TimeoutError(f"{self.export or self.path} doesn't answer")
        done.pop().result()

    def _inspect(self) -> None:
        try:
            if self.export and not mountinfo.read().shows(str(self.path)):
                self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self.path.mkdir(exist_ok=True)
                nfs.mount(self.export, self.path)
            why = self._why_wrong()
            if not why:
                os.statvfs(self.path)  # no client answers this from its cache
        except PermissionError as error:
            why = f"{self.export or self.path} can't be used: {error.strerror}: {ROOT_IS_DENIED}"
            raise RootIsDenied("UNAVAILABLE", why) from None
        except OSError as error:
            why = f"{self.export or self.path} can't be used: {error.strerror}"
        if why:
            # A mount keeps showing the directory that it found, also after the server has mounted its disk over that.
            self.unmount()
            raise Refusal("UNAVAILABLE", why)
        # Others can't get to an export, as its mount point lies in a closed directory.
        if not self._is_closed_to_others and not self.export:
            files.close_to_others(self.path)
            self._is_closed_to_others = True
            if not self.id and files.found_at(self.path / identity.FILE):
                log.warning("Warning: %s was a local folder: no node can mount its volumes with --shared", self.path)

    def _why_wrong(self) -> str:
        if self.id:
            found = read_id(self.path)
            if not found:
                there = "the server's disk isn't mounted there" if self.export else "its file system isn't mounted"
                return f"{self.export or self.path} lacks the file {MARKER}/id with the text {self.id}: perhaps {there}"
            return "" if found == self.id else f"{self.export or self.path} is the folder {found}, and not {self.id}"
        # Without an ID, only the tables of mounts can tell an empty folder from a missing one.
        if point := unmounted_above(self.path):
            return f"nothing is mounted at {point}, which /etc/fstab lists"
        holder = mountinfo.read().holding(str(self.path))
        if holder is not None and not Path(holder.point).is_relative_to(self._mount_point):
            return f"the file system at {self._mount_point} was unmounted"
        self._mount_point = holder.point if holder is not None else "/"
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        return ""

    def unmount(self) -> None:
        """Unmount the plugin's export, unless a block volume's file is open in it. Mounted volumes stay mounted."""
        if self.export:
            with contextlib.suppress(OSError):
                nfs.unmount(self.path)
                self.path.rmdir()
