"""The cgroups of `volstore run`. A cgroup holds all processes that a command starts, so none can stay behind.

    the unit's cgroup
        supervisor          `volstore run` itself
        volstore-run-ID     one turn; the node agent empties it if `volstore run` is killed
            command
            check

The kernel gives controllers, such as those for memory and the number of processes, only to the children of a cgroup
that has no process itself. So `volstore run` moves into a leaf of its own. podman doesn't start without them.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from volstore.linux import mountinfo

_MOUNTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")


def own_cgroup() -> Path:
    """This process's cgroup. Raises OSError without cgroup v2, or without the right to make cgroups in it."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::") for line in lines if line.startswith("0::")), None)
    table = mountinfo.read()
    for point in _MOUNTS:
        mounts = table.at(point)
        if own and mounts and Path(point, "cgroup.controllers").exists() and Path(own).is_relative_to(mounts[-1].root):
            cgroup = point / Path(own).relative_to(mounts[-1].root)
            if not os.access(cgroup / "cgroup.procs", os.W_OK):
                raise PermissionError(errno.EACCES, f"{cgroup} isn't delegated to this process")
            return cgroup
    raise OSError(errno.ENOENT, "cgroup v2 isn't mounted")


@contextlib.contextmanager
def vacated(cgroup: Path) -> Iterator[None]:
    """Keep this process in a leaf of its cgroup, and hand the controllers down. A cgroup with other processes, such as
    that of a login, stays as it is. Raises OSError."""
    if not _words(cgroup / "cgroup.controllers") or _words(cgroup / "cgroup.procs") != [str(os.getpid())]:
        yield
        return
    (leaf := cgroup / "supervisor").mkdir(exist_ok=True)
    enter(leaf)
    _hand_down(cgroup)
    try:
        yield
    finally:
        # This fails under a process that can't be killed. The service manager removes what is left.
        with contextlib.suppress(OSError):
            for name in _words(cgroup / "cgroup.subtree_control"):
                (cgroup / "cgroup.subtree_control").write_text(f"-{name}")
            enter(cgroup)
            leaf.rmdir()


def make_cgroup(cgroup: Path, *leaves: str) -> None:
    """Raises OSError."""
    cgroup.mkdir(exist_ok=True)
    _hand_down(cgroup)
    for name in leaves:
        (cgroup / name).mkdir(exist_ok=True)


def _hand_down(cgroup: Path) -> None:
    for name in _words(cgroup / "cgroup.controllers"):
        with contextlib.suppress(OSError):  # the kernel refuses `cpu` beside real-time processes, for example
            (cgroup / "cgroup.subtree_control").write_text(f"+{name}")


def enter(cgroup: Path) -> None:
    (cgroup / "cgroup.procs").write_text("0")


def remove_cgroup(cgroup: Path) -> None:
    """Remove a cgroup with those below it. One that still has a process stays."""
    for folder, _, _ in os.walk(cgroup, topdown=False):
        try:
            Path(folder).rmdir()
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBUSY):
                raise


def is_populated(cgroup: Path) -> bool:
    """Whether it, or one below it, has a process."""
    events = ""
    with _unless_removed():
        events = (cgroup / "cgroup.events").read_text()
    return "populated 1" in events


def kill(cgroup: Path) -> None:
    """Send SIGKILL to all of its processes. Those that wait for dead storage may live on."""
    with _unless_removed():
        if (cgroup / "cgroup.kill").exists():
            (cgroup / "cgroup.kill").write_text("1")
            return
        for listed in cgroup.rglob("cgroup.procs"):  # before Linux 5.14
            for pid in filter(None, map(int, _words(listed))):  # a process of another PID namespace is listed as 0
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


def freeze(cgroup: Path, *, frozen: bool) -> None:
    with _unless_removed():
        (cgroup / "cgroup.freeze").write_text(str(int(frozen)))


@contextlib.contextmanager
def _unless_removed() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENODEV):
            raise


def _words(file: Path) -> list[str]:
    return file.read_text().split()
