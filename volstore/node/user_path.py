"""A volume at the user's path: a bind mount of the target, managed by the agent alone."""

from __future__ import annotations

import errno
import os
import stat
from functools import partial
from pathlib import Path

import structlog

from volstore.node import mountinfo, syscalls, users
from volstore.node.children import in_child
from volstore.node.host import Host, Refused

LONGEST_PATH = 1024
"""Bytes."""
# Directories that no volume may hide. Below them users may mount.
_SYSTEM = frozenset({"/", "/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr"})

log = structlog.get_logger()


def check_path(path: str, base: str) -> None:
    """Raises Refused for a path where nothing should be mounted; it looks at the text alone."""
    if not path.startswith("/") or os.path.normpath(path) != path or path.startswith("//"):
        raise Refused(f"{path!r} is not a plain absolute path, like /srv/data")
    if len(os.fsencode(path)) > LONGEST_PATH:
        raise Refused(f"the path has more than {LONGEST_PATH} bytes")
    if path in _SYSTEM:
        raise Refused(f"a volume mounted at {path} would hide the system's own files")
    if base == path or base.startswith(path + "/") or path.startswith(base + "/"):
        raise Refused(f"{path} overlaps {base}, where volstore keeps its own mounts")


def check_place(path: str, base: str) -> None:
    """Raises Refused for a path where nothing can be mounted now. Changes nothing."""
    check_path(path, base)
    if mountinfo.read().at(path):
        raise Refused(f"something else is mounted at {path} already")
    if not is_missing(path):
        descriptor = _opened(path)
        try:
            _check_empty(path, descriptor, block=not stat.S_ISDIR(os.fstat(descriptor).st_mode))
        finally:
            os.close(descriptor)
    elif not Path(path).parent.is_dir():
        raise _no_parent(path)


def is_missing(path: str) -> bool:
    return not os.path.lexists(path)


def prepare(path: str, *, block: bool) -> None:
    """Make the mount point, unless it exists: a directory, or a file for a block device. Raises Refused if it isn't
    empty, or if its path has a symbolic link.
    """
    try:
        if block:
            os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600))
        else:
            Path(path).mkdir(mode=0o755)
    except FileExistsError:
        pass
    except FileNotFoundError:
        raise _no_parent(path) from None
    except OSError as error:
        raise Refused(f"{path} can't be made: {error.strerror}") from None
    descriptor = _opened(path)
    try:
        _check_empty(path, descriptor, block=block)
    finally:
        os.close(descriptor)


def _no_parent(path: str) -> Refused:
    return Refused(f"there is no directory {Path(path).parent} to make {Path(path).name} in")


def _check_empty(path: str, descriptor: int, *, block: bool) -> None:
    found = os.fstat(descriptor)
    if block and not (stat.S_ISREG(found.st_mode) and found.st_size == 0):
        raise Refused(f"{path} is no empty file: a block device is mounted on one")
    if not block and not stat.S_ISDIR(found.st_mode):
        raise Refused(f"{path} is no directory")
    if not block and os.listdir(f"/proc/self/fd/{descriptor}"):  # noqa: PTH208  # by descriptor
        raise Refused(f"{path} is not empty: a mount would hide what is in it")


async def show(host: Host, target: str, path: str, *, read_only: bool) -> None:
    """Bind the target to the path, and check the result. Raises Refused."""
    origin = host.origin(target)
    if host.table().at(path):
        raise Refused(f"something else is mounted at {path} already")
    descriptor = _opened(path)
    try:
        await in_child(partial(_bind_privately, target, path, descriptor), keep=[descriptor])
    except OSError as error:
        raise Refused(f"{path} can't be mounted on: {error.strerror}") from None
    finally:
        os.close(descriptor)
    shown = host.table().at(path)
    if not shown or shown[-1].origin != origin or (read_only and not shown[-1].read_only):
        raise Refused(f"{path} doesn't show the volume after it was mounted there")


def _bind_privately(target: str, path: str, descriptor: int) -> None:
    # Mount by descriptor, so that nobody can insert a link between the check and the mount.
    syscalls.bind(target, f"/proc/self/fd/{descriptor}")
    # Mounts that a user makes inside must not appear at the driver's target and keep it busy.
    syscalls.make_private(path)


async def hide(host: Host, path: str, origin: tuple[str, str], *, detach: bool) -> None:
    """Remove our own mounts at the path. Raises Refused, naming their users."""
    shown = host.table().at(path)
    while shown and shown[-1].origin == origin:
        await host.unmount_to(path, len(shown) - 1, detach=detach)
        shown = host.table().at(path)


async def hide_copies(host: Host, target: str, path: str, origin: tuple[str, str]) -> None:
    """Unmount the path in private copies of the host's mounts, as the kernel does in all other copies. Raises Refused
    if one is in use. One that stays for another reason holds the volume in the next step (`users.other_mount`)."""
    for namespace, point in await users.copies(host.paths, target, path, origin):
        try:
            await in_child(partial(namespace.unmount, point))
        except OSError as error:
            if error.errno == errno.EBUSY:
                raise Refused(f"{host.busy(point)}, in {namespace.name}") from None
            log.warning("copy_not_unmounted", path=point, namespace=namespace.number, reason=error.strerror)


def _opened(path: str) -> int:
    try:
        descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError as error:
        raise Refused(f"{path} can't be opened: {error.strerror}") from None
    real = os.readlink(f"/proc/self/fd/{descriptor}")  # noqa: PTH115  # by descriptor
    if real != path or stat.S_ISLNK(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise Refused(f"{path} is, or lies behind, a symbolic link: give {os.path.realpath(path)}")
    return descriptor


def remove_made(path: str) -> None:
    """Remove the mount point that we made, if it is empty. Otherwise it belongs to the user now."""
    try:
        mode = os.lstat(path).st_mode
        if stat.S_ISDIR(mode):
            os.rmdir(path)  # noqa: PTH106  # beside lstat and unlink
        elif stat.S_ISREG(mode) and os.lstat(path).st_size == 0:
            os.unlink(path)  # noqa: PTH108
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTEMPTY, errno.EBUSY):
            raise Refused(f"{path} can't be removed: {error.strerror}") from None
