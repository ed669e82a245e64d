"""Making, copying and removing files so that a crash leaves each whole or absent.

Work in progress lies beside its place under a hidden name. The next call about that place removes what a crash left.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import secrets
import shutil
import stat
from collections.abc import AsyncIterator
from pathlib import Path

_PARTIAL, _TRASH = ".partial-", ".deleted-"


async def run(*command: str | Path) -> str:
    """A program's output. Cancelling ends it. Raises OSError."""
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
    """With owners, links, attributes and holes. It is on the disk afterwards."""
    await run("cp", "--archive", "--one-file-system", "--reflink=auto", "--no-target-directory", source, target)
    await run("sync", "--file-system", target)


@contextlib.asynccontextmanager
async def making(place: Path) -> AsyncIterator[Path]:
    """A path at which to make something. It moves to `place` unless the block raises."""
    workshop = place.with_name(_PARTIAL + place.name)
    await remove(workshop)
    workshop.mkdir(mode=0o700)
    # The `cp` of a killed plugin may still run. It must never write into a later copy.
    new = workshop / secrets.token_hex(8)
    try:
        yield new
        new.rename(place)
        sync(place.parent)
    finally:
        await asyncio.to_thread(_erase, workshop)


async def remove(path: Path) -> None:
    """Remove a file or a tree, if it exists. It leaves its place at once, before the first await."""
    await asyncio.to_thread(_erase, _moved_to_trash(path))


def _moved_to_trash(path: Path) -> Path:
    trash = path.with_name(_TRASH + path.name)
    if os.path.lexists(path):
        trash.mkdir(mode=0o700, exist_ok=True)
        path.rename(trash / secrets.token_hex(8))
        sync(path.parent)
    return trash


def _erase(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)  # it follows no symbolic link
    else:
        path.unlink(missing_ok=True)


def write(path: Path, data: bytes) -> None:
    """Replace a small file."""
    new = path.with_name(f"{path.name}.new")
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
