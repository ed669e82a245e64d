"""A volume at the user's path: a bind mount of the target, managed by the node agent alone.

The mount point is sealed: it is immutable, so that not even root writes there while the volume is absent. A path may
lie on a file system that hangs, so only children touch it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path

import structlog

from volstore.linux import mountinfo, syscalls
from volstore.linux.children import TookTooLong, in_child, in_reused_child
from volstore.node.host import users
from volstore.node.host.host import Host, Refused

LONGEST_PATH = 1024
"""Bytes."""
# Directories that no volume may hide. Below them users may mount.
_SYSTEM = frozenset({"/", "/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr"})
_OUR_SEAL = "trusted.volstore.sealed"
"""An extended attribute. A mount point that is immutable without it was made so by its owner, and stays so."""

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


async def check_place(path: str, base: str) -> None:
    """Raises Refused for a path where nothing can be mounted now. Changes nothing."""
    check_path(path, base)
    if mountinfo.read().at(path):
        raise Refused(f"something else is mounted at {path} already")
    await in_child_at(path, _check_place)


async def is_missing(path: str) -> bool:
    """Raises Refused."""
    return bool(await in_child_at(path, _missing))


async def check_directory(path: str) -> None:
    """Raises Refused unless it is a directory, and no link to one."""
    await in_child_at(path, _directory)


async def is_sealed(path: str) -> bool:
    """Raises Refused."""
    return bool(await in_child_at(path, _sealed))


async def in_child_at(path: str, call: Callable[[str], str | None]) -> str:
    """Call it with the path, in a child. Returns its text. Raises its Refused, and one for any other failure."""
    try:
        said = await in_reused_child(partial(_answer, call, path), about=path)
    except TookTooLong:
        raise Refused(f"{path} lies on a file system that doesn't answer") from None
    except OSError as error:
        raise Refused(f"{path} can't be used: {error.strerror}") from None
    if isinstance(said, Refused):
        raise said
    return said


async def show(host: Host, target: str, path: str, *, block: bool, read_only: bool, directory: str = "") -> None:
    """Make and seal the mount point, bind the target or a `directory` in it there, and check the result. Raises
    Refused."""
    source = directory or target
    origin, table = host.origin(source), host.table()
    if table.at(path):
        raise Refused(f"something else is mounted at {path} already")
    if table.at(target) and not table.shows(target):
        raise Refused(f"the plugin's mount at {target} is covered by a later mount above it")
    _warn_if_unsealed(
        path, await in_child_at(path, partial(_mount, source=source, inside=source != target, block=block))
    )
    await host.changed()
    shown = host.table().at(path)
    if read_only and shown and shown[-1].origin == origin and not shown[-1].read_only:  # it shares a writer's target
        with contextlib.suppress(Refused, OSError):  # the check below says so
            await host.make_read_only(path)
        shown = host.table().at(path)
    if not shown or shown[-1].origin != origin or (read_only and not shown[-1].read_only):
        await host.unmount_to(path, max(0, len(shown) - 1))
        raise Refused(f"{path} doesn't show the volume after it was mounted there")


async def seal(path: str) -> None:
    """Seal the mount point under a volume. Raises Refused."""
    _warn_if_unsealed(path, await in_child_at(path, _seal))


def seal_here(path: str) -> str:
    """As `seal`, for a short-lived process that may hang with the file system. Returns why it couldn't, or ""."""
    try:
        return _seal(path)
    except Refused as refusal:
        return str(refusal)


def _warn_if_unsealed(path: str, reason: str) -> None:
    if reason:
        log.warning("mount_point_stays_writable", path=path, reason=reason)


async def give_back(path: str, *, made: bool) -> None:
    """Unseal the mount point, and remove it if we made it. Raises Refused."""
    await in_child_at(path, partial(_give_back, made=made))


async def hide(host: Host, path: str, origin: tuple[str, str], *, detach: bool) -> None:
    """Remove our own mounts at the path. Raises Refused, naming their users."""
    shown = host.table().at(path)
    while shown and shown[-1].has_origin(origin):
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


# These run in a child, which closes their descriptors after each call.


def _answer(call: Callable[[str], str | None], path: str) -> str | Refused:
    try:
        return call(path) or ""
    except Refused as refusal:
        return refusal


def _missing(path: str) -> str:
    return "" if os.path.lexists(path) else "missing"


def _sealed(path: str) -> str:
    try:
        os.getxattr(path, _OUR_SEAL, follow_symlinks=False)
    except OSError:  # it is missing, or has no seal of ours
        return ""
    return "sealed"


def _check_place(path: str) -> None:
    if os.path.lexists(path):
        descriptor = _opened(path)
        _check_empty(path, descriptor, block=not stat.S_ISDIR(os.fstat(descriptor).st_mode))
    elif not Path(path).parent.is_dir():
        raise _no_parent(path)


def _directory(path: str) -> str:
    """A name for the directory that no link can redirect."""
    try:
        return f"/proc/self/fd/{os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)}"
    except NotADirectoryError:
        raise Refused(f"{path} is a link or a file, where the volume's directory should be") from None


def _mount(path: str, *, source: str, inside: bool, block: bool) -> str:
    """Returns why the point couldn't be sealed, or "". `inside`: the source lies in the volume, whose users may have
    put a link there."""
    source = _directory(source) if inside else source
    _make(path, block=block)
    descriptor = _opened(path)
    _check_empty(path, descriptor, block=block)
    unsealed = _seal(path)
    try:
        _check_empty(path, descriptor, block=block)  # somebody may have been faster than the seal
    except Refused:
        _unseal(path)
        raise
    try:
        # Mount by descriptor, so that nobody can insert a link between the check and the mount.
        syscalls.bind(source, f"/proc/self/fd/{descriptor}")
        # Mounts that a user makes inside must not appear at the driver's target and keep it busy.
        syscalls.make_private(path)
    except OSError as error:
        raise Refused(f"{path} can't be mounted on: {error.strerror}") from None
    return unsealed


def _make(path: str, *, block: bool) -> None:
    """Make the mount point, unless it exists: a directory, or a file for a block device."""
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


def _opened(path: str) -> int:
    try:
        descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError as error:
        raise Refused(f"{path} can't be opened: {error.strerror}") from None
    real = os.readlink(f"/proc/self/fd/{descriptor}")  # noqa: PTH115  # by descriptor
    if real != path or stat.S_ISLNK(os.fstat(descriptor).st_mode):
        raise Refused(f"{path} is, or lies behind, a symbolic link: give {os.path.realpath(path)}")
    return descriptor


def _point(path: str) -> int:
    """A descriptor of the mount point itself, whatever is mounted on it. Raises OSError and Refused."""
    parent = f"/proc/self/fd/{_opened(str(Path(path).parent))}"
    try:
        directory = syscalls.open_without_mounts(parent)
    except OSError:  # it is unbindable, or a filter forbids the call
        if mountinfo.read().at(path):
            raise
        directory = os.open(parent, os.O_PATH)
    return os.open(Path(path).name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory)


def _seal(path: str) -> str:
    """Returns why it couldn't, or "". Not all file systems have the flag, and the volume is needed all the same."""
    try:
        point = _point(path)
        if not syscalls.is_immutable(point):
            os.setxattr(point, _OUR_SEAL, b"")
            syscalls.set_immutable(point, on=True)
            os.fsync(point)  # it is needed after a power cut
    except OSError as error:
        return str(error.strerror)
    return ""


def _unseal(path: str) -> None:
    try:
        point = _point(path)
        os.getxattr(point, _OUR_SEAL)
    except (OSError, Refused):  # it is gone, or something without our seal is there
        return
    syscalls.set_immutable(point, on=False)
    os.removexattr(point, _OUR_SEAL)


def _give_back(path: str, *, made: bool) -> None:
    """A mount point that isn't empty belongs to the user now. One on a broken file system must not hold the volume."""
    try:
        _unseal(path)
        if made:
            found = os.lstat(path)
            if stat.S_ISDIR(found.st_mode):
                os.rmdir(path)  # noqa: PTH106  # beside lstat and unlink
            elif stat.S_ISREG(found.st_mode) and found.st_size == 0:
                os.unlink(path)  # noqa: PTH108
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTEMPTY, errno.EBUSY, errno.EROFS, errno.EIO, errno.EPERM):
            raise Refused(f"{path} can't be removed: {error.strerror}") from None
