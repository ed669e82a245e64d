"""Removes a volume, a snapshot or an unfinished copy, also while the storage is full.

The tree is first renamed to a hidden name beside its place, and only then erased. So a crash leaves it whole or absent,
and nobody can publish or mount a tree that is half erased. Nothing is created on the way.
"""

import asyncio
import errno
import os
import secrets
from concurrent.futures import Future
from pathlib import Path

from volstore.hosts.csi import threads
from volstore.linux.filesystem import trees

PREFIX = ".deleted-"
FULL = (errno.ENOSPC, errno.EDQUOT)

_erasing: dict[Path, Future[None]] = {}
"""The running erasures by path. A delete that is repeated after its time limit joins them."""


def throw(path: Path, place: Path) -> None:
    """Move a file or a tree, if it exists, into the trash of `place`. Raises OSError.

    On full storage even a rename may fail, because the directory needs a new block for the name. The tree is then
    erased where it lies, but only until the rename succeeds.
    """
    hidden = _hidden(place)
    if not _renamed(path, hidden):
        trees.erase(path, until=lambda: _renamed(path, hidden))


def throw_at_once(path: Path) -> bool:
    """Try only the quick part of `throw`, and return whether the path is gone. Raises OSError."""
    return _renamed(path, _hidden(path))


def _hidden(place: Path) -> Path:
    return place.with_name(f"{PREFIX}{place.name}~{secrets.token_hex(4)}")


def _renamed(path: Path, hidden: Path) -> bool:
    """Returns False if the rename needs space that the storage doesn't have."""
    try:
        try:
            path.rename(hidden)
        except PermissionError:
            trees.allow_removal(None, str(path), path.lstat())
            path.rename(hidden)
    except OSError as error:
        if error.errno in FULL:
            return False
        if error.errno != errno.ENOENT:
            raise
    return True


async def empty(place: Path) -> None:
    """Erase all that was thrown away from this place, also by a call that has crashed. If this call is cancelled, the
    erasing goes on. Raises OSError."""
    for name in await asyncio.to_thread(os.listdir, place.parent):
        if name.partition("~")[0] == PREFIX + place.name:
            await asyncio.wrap_future(_begin_erasing(place.with_name(name)))


def _begin_erasing(path: Path) -> Future[None]:
    """Begin to erase a tree in the trash, unless that has begun already. Only the event loop's thread may call this."""
    for ended in [other for other, future in _erasing.items() if future.done()]:
        del _erasing[ended]
    if path not in _erasing:
        _erasing[path] = threads.start(lambda: trees.erase(path))
    return _erasing[path]


def is_being_erased(path: Path) -> bool:
    return path in _erasing and not _erasing[path].done()
