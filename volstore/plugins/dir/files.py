"""Making, copying and removing files so that a crash leaves each whole or absent.

Work in progress lies beside its place under a hidden name. The next call about that place removes what a crash left.

In a shared folder, that call may come on another host while the first still works. No lock can keep the two apart, as
a host may stall for any time. So a tree is only ever erased by the call that has renamed it away, and only ever
published by a rename: of two renames of one tree, the storage lets just one succeed.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import secrets
import shutil
import stat
from collections.abc import AsyncIterator
from pathlib import Path

from volstore.linux import mountinfo, syscalls

_PARTIAL, _TRASH = ".partial-", ".deleted-"
_OF_THE_SYSTEM = frozenset(("/", "/etc", "/home", "/opt", "/run", "/srv", "/usr", "/var", "/var/lib"))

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


async def copy(source: Path, target: Path) -> None:
    """Copy a file or a tree with its owners, links, attributes and holes, and sync the copy. Raises OSError."""
    inode = os.lstat(source).st_ino
    await run("cp", "--archive", "--one-file-system", "--reflink=auto", "--no-target-directory", source, target)
    await run("sync", "--file-system", target)
    # If another host erases the source meanwhile, `cp` may succeed with a part of the files.
    await asyncio.to_thread(forget_cache, source)
    if os.lstat(source).st_ino != inode:
        raise OSError(errno.ESTALE, "it was deleted while it was copied", str(source))


@contextlib.asynccontextmanager
async def making(place: Path) -> AsyncIterator[Path]:
    """Yield a path at which to make a file or a tree. The result moves to `place`, unless the block raises or `place`
    is taken by then."""
    workshop = place.with_name(_PARTIAL + place.name)
    await asyncio.to_thread(_discard, workshop)
    workshop.mkdir(mode=0o700)
    # The `cp` of a killed plugin, or of another host, may still run. It must never write into a later copy.
    new = workshop / secrets.token_hex(8)
    try:
        yield new
        _publish(new, place)
    finally:
        await asyncio.to_thread(_clear_away, new)


def must_be_free(place: Path) -> None:
    """Raises FileExistsError if another host has filled the place meanwhile. The repeated call then finds that work."""
    forget_cache(place.parent)
    if os.path.lexists(place):
        raise FileExistsError(errno.EEXIST, "another call has made it meanwhile", str(place))


def _publish(new: Path, place: Path) -> None:
    """A rename would replace a file that another host has published a moment ago, with its data. A link doesn't."""
    must_be_free(place)
    if not (new.is_file() and _linked(new, place)):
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


def _clear_away(new: Path) -> None:
    trash = _trash_of(new.parent)
    if os.path.lexists(new):
        _move(new, trash)
    _erase(trash)
    with contextlib.suppress(OSError):  # another host works in it, or has removed it
        new.parent.rmdir()


def _discard(workshop: Path) -> None:
    """Remove unfinished work. Each piece is renamed by itself: a client of NFS follows a directory that another host
    has renamed, and could publish a piece from there while it is being erased."""
    trash = _trash_of(workshop)
    if workshop.exists():
        for piece in list(workshop.iterdir()):
            _move(piece, trash)
        workshop.rmdir()
        sync(workshop.parent)
    _erase(trash)


async def remove(path: Path) -> None:
    """Remove a file or a tree, if it exists, and unfinished work on it. It leaves its place before the first await."""
    await asyncio.to_thread(_erase, _moved_to_trash(path))
    await asyncio.to_thread(_discard, path.with_name(_PARTIAL + path.name))


def _moved_to_trash(path: Path) -> Path:
    trash = _trash_of(path)
    if os.path.lexists(path):
        _move(path, trash)
        sync(path.parent)
    return trash


def _trash_of(path: Path) -> Path:
    return path.with_name(_TRASH + path.name)


def _move(path: Path, trash: Path) -> None:
    trash.mkdir(mode=0o700, exist_ok=True)
    path.rename(trash / secrets.token_hex(8))


def _erase(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)  # it follows no symbolic link
    else:
        path.unlink(missing_ok=True)


def write(path: Path, data: bytes) -> None:
    """Replace a small file in one step, and sync it."""
    new = path.with_name(f"{path.name}.{secrets.token_hex(4)}")  # another host may write it at the same time
    new.write_bytes(data)
    sync(new)
    new.replace(path)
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


def measure(directory: Path) -> tuple[int, int]:
    """The bytes and the inodes that a tree uses. Files may come and go meanwhile."""
    size, inodes, linked = 0, 1, set[int]()
    for _, folders, files, descriptor in os.fwalk(directory):
        for name in (*folders, *files):
            with contextlib.suppress(FileNotFoundError):
                found = os.lstat(name, dir_fd=descriptor)
                if found.st_ino not in linked:
                    size, inodes = size + found.st_blocks * 512, inodes + 1
                if found.st_nlink > 1 and not stat.S_ISDIR(found.st_mode):
                    linked.add(found.st_ino)
    return size, inodes
