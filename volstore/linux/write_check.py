"""Finds out whether a mounted file system still reaches its storage."""

from __future__ import annotations

import errno
import mmap
import os

DEAD = (
    *(errno.EIO, errno.ESTALE, errno.EUCLEAN, errno.ESHUTDOWN, errno.EROFS),
    *(errno.ENOTCONN, errno.ECONNABORTED, errno.EHOSTDOWN, errno.ENODEV, errno.ENXIO),
)
"""The errors of a file system that no longer works. A full one, or one that this user may not write, still works."""
_BLOCK = 4096


def write_a_block(directory: str) -> int:
    """Returns the number of an error in DEAD, or 0. Call it in a child, as it may hang.

    Reads come from the cache long after the storage has gone, so this writes past the cache, to a file without a name.
    NFS has no such files, but asks its server for each statvfs."""
    try:
        os.statvfs(directory)
        os.write(os.open(directory, os.O_TMPFILE | os.O_WRONLY | os.O_DIRECT, 0o600), mmap.mmap(-1, _BLOCK))
    except OSError as error:
        return error.errno if error.errno in DEAD else 0
    return 0
