"""Runs system calls that may never return in a child process: a dead NFS server must not stop the node agent."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import gc
import os
import signal
import subprocess
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from tempfile import TemporaryFile

from volstore.linux import syscalls

TIMEOUT_SECONDS = 5.0
_PIDFD_OPEN = 434

_stuck: dict[int, str] = {}
"""What each killed child is about, until the kernel lets it end."""


class TookTooLong(OSError):
    """The call hasn't returned. It may still take effect."""


def pidfd_open(pid: int) -> int:
    """A descriptor that becomes readable when the process ends. Raises OSError. A Python that was built for old
    kernels, as conda's, lacks `os.pidfd_open`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


async def in_child(
    call: Callable[[], object], *, timeout_seconds: float = TIMEOUT_SECONDS, about: str = "", keep: Collection[int] = ()
) -> None:
    """Make the call in a fork of this process, which must have one thread. Raises the call's OSError, or TookTooLong.

    The child does nothing else: it neither logs nor cleans up, and its memory is never written back. `keep`: the
    descriptors that it needs. While a child `about` something is stuck, calls about the same fail without a new one.
    """
    if about and about in _stuck.values():
        raise TookTooLong(errno.ETIMEDOUT, "the kernel hasn't answered an earlier call yet")
    pid = os.fork()
    if pid == 0:
        os._exit(_as_child(call, keep))
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    status: list[int] = []
    descriptor = pidfd_open(pid)

    def reap() -> None:
        found, result = os.waitpid(pid, os.WNOHANG)
        if found:
            loop.remove_reader(descriptor)
            os.close(descriptor)
            _stuck.pop(pid, None)
            status.append(os.waitstatus_to_exitcode(result))
            ended.set()

    loop.add_reader(descriptor, reap)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                await ended.wait()
    finally:
        if not status:
            reap()  # on a busy machine it may be this process that was late
        if not status:
            os.kill(pid, signal.SIGKILL)
            _stuck[pid] = about
    if not status:
        raise TookTooLong(errno.ETIMEDOUT, f"the kernel hasn't answered within {timeout_seconds:g} s")
    if status[0] != 0:
        number = status[0] if 0 < status[0] < 255 else errno.EIO
        raise OSError(number, os.strerror(number))


async def ask_child(call: Callable[[], bytes], *, timeout_seconds: float = TIMEOUT_SECONDS, about: str = "") -> bytes:
    """As `in_child`, with the call's result."""
    with os.fdopen(syscalls.memory_file(), "w+b", buffering=0) as answer:
        await in_child(
            lambda: answer.write(call()), timeout_seconds=timeout_seconds, about=about, keep=[answer.fileno()]
        )
        answer.seek(0)
        return answer.read()


def _as_child(call: Callable[[], object], keep: Collection[int]) -> int:
    """The exit code. A stuck child must not keep the node agent's sockets open: the next node agent couldn't start."""
    try:
        gc.disable()  # a collected file would close a number that is another file's by then
        for descriptor in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208  # names are enough
            if descriptor > 2 and descriptor not in keep:
                os.closerange(descriptor, descriptor + 1)
        call()
    except OSError as error:
        return error.errno or 255
    except BaseException:  # the parent raises for this code, and the child must not go on as a second node agent
        return 255
    return 0


# Running a program without threads: this process forks, so it must have only one.


LARGEST_OUTPUT = 64 * 1024
"""The most bytes read of a program's output."""


@dataclass(frozen=True, slots=True)
class Ended:
    """`code` is negative for a signal; texts are cut at LARGEST_OUTPUT."""

    code: int
    out: str
    err: str


async def run(arguments: list[str], environment: Mapping[str, str], *, seconds: float) -> Ended:
    """Raises OSError if it can't be started, TimeoutError if it doesn't end: it is killed then, with its children."""
    with TemporaryFile() as out, TemporaryFile() as err:
        process = subprocess.Popen(  # noqa: ASYNC220 - asyncio's own would start a thread
            arguments,
            env=dict(environment),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            start_new_session=True,
        )
        ended, loop = asyncio.Event(), asyncio.get_running_loop()
        descriptor = pidfd_open(process.pid)

        def reap() -> None:
            loop.remove_reader(descriptor)
            os.close(descriptor)
            process.wait()
            ended.set()

        loop.add_reader(descriptor, reap)
        try:
            async with asyncio.timeout(seconds):
                await ended.wait()
        finally:
            if not ended.is_set():  # A file system that hangs may keep it for long. It is reaped when it ends.
                os.killpg(process.pid, signal.SIGKILL)
        texts = []
        for file in (out, err):
            file.seek(0)
            texts.append(file.read(LARGEST_OUTPUT).decode(errors="replace"))
        return Ended(process.returncode, *texts)
