"""Making, copying and removing files so that a crash leaves each whole or absent.

Work in progress lies beside its place under a hidden name. The next call about that place removes what a crash left.

In a shared folder, that call may come on another host while the first still works. No lock can keep the two apart, as
a host may stall for any time. So a tree is erased only after it has been renamed away (trash.py), and is only ever
published by a rename: of two renames of one tree, the storage lets just one succeed.
"""

import asyncio
import contextlib
import errno
import logging
import os
import secrets
import stat
from collections.abc import AsyncIterator
from pathlib import Path

from volstore.hosts.csi import threads
from volstore.hosts.plugins.dir import trash
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo

PARTIAL = ".partial-"
_OF_THE_SYSTEM = frozenset(("/", "/etc", "/home", "/opt", "/run", "/srv", "/usr", "/var", "/var/lib"))

_in_use: set[Path] = set()
"""The hidden directories in which this process is making something."""

log = logging.getLogger(__name__)


async def run(*command: str | Path) -> str:
    """Run a program, and return its output. Cancelling the call kills the program. Raises OSError."""
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        out, complaint = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode != 0:
        raise OSError(errno.EIO, complaint.decode(errors="replace").strip()[:1024] or f"{command[0]} failed")
    return out.decode().strip()


def found_at(path: Path) -> os.stat_result | None:
    """The attributes of the file, or of the symbolic link, at this path; None if there is none. Raises OSError.

    `Path.exists` and its relatives answer False if the storage fails, and a delete would then claim success.
    """
    try:
        return path.lstat()
    except FileNotFoundError, NotADirectoryError:
        return None


@contextlib.asynccontextmanager
async def making(place: Path) -> AsyncIterator[Path]:
    """Yield a path at which to make a file or a tree. The result moves to `place`, unless the block raises or `place`
    is taken by then."""
    await discard_unfinished(place)
    workshop = _workshop_of(place)
    workshop.mkdir(mode=0o700)
    # The `cp` of another host may still run. It must never write into a later copy.
    new = workshop / secrets.token_hex(8)
    _in_use.add(workshop)
    try:
        yield new
        _publish(new, place)
    finally:
        _in_use.discard(workshop)
        await _clear_away(new)


def is_in_use(workshop: Path) -> bool:
    return workshop in _in_use


def must_be_free(place: Path) -> None:
    """Raises FileExistsError if another host has filled the place meanwhile. The repeated call then finds that work."""
    forget_cache(place.parent)
    if found_at(place):
        raise FileExistsError(errno.EEXIST, "another call has made it meanwhile", str(place))


def _publish(new: Path, place: Path) -> None:
    """A rename would replace a file that another host has published a moment ago, with its data. A link doesn't."""
    must_be_free(place)
    if not (stat.S_ISREG(new.lstat().st_mode) and _linked(new, place)):
        new.rename(place)
    sync(place.parent)


def _linked(file: Path, place: Path) -> bool:
    """Make a hard link. Returns False if the file system has no hard links."""
    try:
        os.link(file, place)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS):
            raise
        return False
    return True


def _workshop_of(place: Path) -> Path:
    return place.with_name(PARTIAL + place.name)


async def _clear_away(new: Path) -> None:
    if found_at(new):
        await asyncio.wrap_future(threads.start(lambda: trash.throw(new, new.parent)))
        await trash.empty(new.parent)
    with contextlib.suppress(OSError):  # another host works in it, or has removed it
        new.parent.rmdir()


async def discard_unfinished(place: Path) -> None:
    """Remove what an unfinished call has made for this place."""
    workshop = _workshop_of(place)
    if found_at(workshop):
        await asyncio.wrap_future(threads.start(lambda: throw_workshop(workshop)))
        await trash.empty(workshop)


def throw_workshop(workshop: Path) -> None:
    """Move unfinished work into the trash. Each piece is renamed by itself: a client of NFS follows a directory that
    another host has renamed, and could publish a piece from there while it is being erased."""
    with contextlib.suppress(FileNotFoundError):  # another call has removed it meanwhile
        for piece in list(workshop.iterdir()):
            trash.throw(piece, workshop)
        workshop.rmdir()
        sync(workshop.parent)


async def remove(path: Path) -> None:
    """Remove a file or a tree, if it exists, and unfinished work on it. It leaves its place before the first await,
    unless the storage is too full for a rename."""
    if found_at(path):
        if not trash.throw_at_once(path):
            await asyncio.wrap_future(threads.start(lambda: trash.throw(path, path)))
        await asyncio.to_thread(sync, path.parent)
    await trash.empty(path)
    await discard_unfinished(path)


def write(path: Path, data: bytes) -> None:
    """Replace a small file in one step, and sync it."""
    new = path.with_name(f"{path.name}.{secrets.token_hex(4)}")  # another host may write it at the same time
    try:
        new.write_bytes(data)
        sync(new)
        new.replace(path)
    except OSError:
        new.unlink(missing_ok=True)
        raise
    sync(path.parent)


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def forget_cache(path: Path) -> None:
    """Let this host see what other hosts have done in the path's file system. Raises OSError.

    For up to a minute, a client of NFS believes that a name is still missing, or still means the same file. The export
    stays mounted while a volume is on another host, so a service that came back would miss files that were made there.
    """
    holder = mountinfo.read().holding(str(path))
    if holder is not None and holder.fs_type in mountinfo.NFS_TYPES:
        syscalls.reconfigure(holder.point)


def close_to_others(folder: Path) -> None:
    """Let only the folder's owner in. Otherwise every user of the host could read the volumes, and run a set-user-ID
    program that a container has put there."""
    mode = stat.S_IMODE(folder.stat().st_mode)
    if not mode & 0o077:
        return
    try:
        if mode & stat.S_ISVTX or str(folder.resolve()) in _OF_THE_SYSTEM:
            raise OSError(errno.EPERM, "other programs need it; give the plugin a folder of its own")
        folder.chmod(0o700)
        if folder.stat().st_mode & 0o077:
            raise OSError(errno.EPERM, "its file system keeps no modes; mount it below a directory that is closed")
    except OSError as error:
        log.warning("Warning: other users can enter %s, which can't be closed: %s", folder, error.strerror)
