"""A command with all processes that it starts: runs it, signals it, and makes sure that none of them outlasts it."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import grp
import os
import pwd
import select
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.linux import mountinfo, processes

_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_KILL_AGAIN_MS = 100
_CGROUP_MOUNTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")


class Account(NamedTuple):
    """Whom a command runs as. `variables` name the account in its environment."""

    uid: int
    gid: int
    groups: Sequence[int]
    variables: Mapping[str, str]


def account(text: str) -> Account:
    """The account for USER or USER:GROUP, by names or numbers. Raises ValueError."""
    user, _, group = text.partition(":")
    try:
        gid = None if not group else int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
    except KeyError:
        raise ValueError(f"there is no group {group}") from None
    try:
        entry = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except (KeyError, OverflowError):
        if not user.isdecimal() or gid is None:
            raise ValueError(f"there is no user {user}; a number without an account needs :GROUP") from None
        entry = None
    if max(int(user) if entry is None else 0, gid or 0) >= 2**32 - 1:  # the last one means "unchanged" to the kernel
        raise ValueError(f"{text} is too large for a user or a group")
    if entry is None:
        return Account(int(user), gid or 0, (), {})
    gid = entry.pw_gid if gid is None else gid
    variables = {"HOME": entry.pw_dir, "USER": entry.pw_name, "LOGNAME": entry.pw_name}
    return Account(entry.pw_uid, gid, os.getgrouplist(entry.pw_name, gid), variables)


def make_cgroup(name: str) -> Path:
    """Make a cgroup below this process's own. Raises OSError without cgroup v2, or without the right to it."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::") for line in lines if line.startswith("0::")), None)
    table = mountinfo.read()
    for point in _CGROUP_MOUNTS:
        mounts = table.at(point)
        if own and mounts and Path(point, "cgroup.controllers").exists() and Path(own).is_relative_to(mounts[-1].root):
            parent = point / Path(own).relative_to(mounts[-1].root)
            if not os.access(parent / "cgroup.procs", os.W_OK):
                raise PermissionError(errno.EACCES, f"{parent} isn't delegated to this process")
            (parent / name).mkdir(exist_ok=True)
            return parent / name
    raise OSError(errno.ENOENT, "cgroup v2 isn't mounted")


def remove_cgroup(cgroup: Path) -> None:
    """Remove a cgroup with those below it. One that still has a process stays."""
    for folder, _, _ in os.walk(cgroup, topdown=False):
        try:
            Path(folder).rmdir()
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBUSY):
                raise


class Workload:
    """A running command, in a session of its own. It dies with this process.

    Its processes are those in `cgroup`. Without one they are all descendants of this process, which adopts orphans.
    """

    def __init__(
        self, command: Sequence[str], variables: Mapping[str, str], cgroup: Path | None, user: Account | None
    ) -> None:
        """Raises OSError if the command can't be started."""
        prctl, parent = ctypes.CDLL(None).prctl, os.getpid()

        def prepare() -> None:
            if cgroup is not None:
                (cgroup / "cgroup.procs").write_text("0")
            if user is not None:
                os.setgroups(user.groups)
                os.setgid(user.gid)
                os.setuid(user.uid)
            prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)  # a change of the user resets it
            if os.getppid() != parent:
                os._exit(1)

        if cgroup is None:
            prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self._cgroup = cgroup
        environment = {**variables, **(user.variables if user is not None else {})}
        try:
            self._process = subprocess.Popen(command, env=environment, start_new_session=True, preexec_fn=prepare)
        except subprocess.SubprocessError:
            raise PermissionError(errno.EPERM, "it can't enter its cgroup, or become its user") from None

    def status(self) -> int | None:
        """The command's exit code, or the negative number of the signal that ended it; None while it runs."""
        with contextlib.suppress(ChildProcessError):
            while self._reap(os.WNOHANG):
                pass
        return self._process.returncode

    def _reap(self, options: int) -> bool:
        """Whether a child has ended. Raises ChildProcessError if there is none."""
        pid, status = os.waitpid(-1, options)
        if pid == self._process.pid:
            self._process.returncode = os.waitstatus_to_exitcode(status)
        return bool(pid)

    def send(self, number: int) -> None:
        """Signal the command itself."""
        if self._process.returncode is None:  # its ID stays its own until it is reaped
            os.kill(self._process.pid, number)

    def kill(self) -> int:
        """Kill all of its processes, and wait until they are gone. Returns the command's `status`."""
        if self._cgroup is None:
            self._kill_descendants()
        else:
            with contextlib.suppress(FileNotFoundError):  # the node agent has emptied and removed it
                _empty(self._cgroup)
            self.send(signal.SIGKILL)  # it may have moved itself to another cgroup
        return self._process.wait()

    def _kill_descendants(self) -> None:
        """The children of each killed process become ours."""
        with contextlib.suppress(ChildProcessError):
            while True:
                self.status()
                _kill([int(one.name) for one in processes.every() if _parent(one) == os.getpid()])
                self._reap(0)


def _empty(cgroup: Path) -> None:
    with (cgroup / "cgroup.events").open("rb", buffering=0) as events:
        changes = select.poll()
        changes.register(events, select.POLLPRI)
        while b"populated 1" in os.pread(events.fileno(), 4096, 0):
            if (cgroup / "cgroup.kill").exists():
                (cgroup / "cgroup.kill").write_text("1")
            else:  # before Linux 5.14
                _kill([int(pid) for listed in cgroup.rglob("cgroup.procs") for pid in listed.read_text().split()])
            changes.poll(_KILL_AGAIN_MS)


def _kill(pids: Sequence[int]) -> None:
    for pid in filter(None, pids):  # a process of another PID namespace is listed as 0
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _parent(process: Path) -> int:
    try:
        return int((process / "stat").read_bytes().rpartition(b")")[2].split()[1])
    except OSError:  # it has ended meanwhile
        return 0
