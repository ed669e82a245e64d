"""Runs system calls that may never return in a child process: a dead NFS server must not stop the agent."""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
import signal
from collections.abc import Callable

TIMEOUT_SECONDS = 5.0
_PIDFD_OPEN = 434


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


async def in_child(call: Callable[[], object], *, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
    """Make the call in a fork of this process, which must have one thread. Raises the call's OSError, or TookTooLong.

    The child does nothing else: it neither logs nor cleans up, and its memory is never written back.
    """
    pid = os.fork()
    if pid == 0:
        code = 255
        try:
            call()
            code = 0
        except OSError as error:
            code = error.errno or 255
        finally:
            os._exit(code)
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    status: list[int] = []
    descriptor = pidfd_open(pid)

    def reap() -> None:
        loop.remove_reader(descriptor)
        os.close(descriptor)
        status.append(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        ended.set()

    loop.add_reader(descriptor, reap)
    try:
        async with asyncio.timeout(timeout_seconds):
            await ended.wait()
    except TimeoutError:
        # The child stays until the kernel lets it end, and is reaped then.
        os.kill(pid, signal.SIGKILL)
        raise TookTooLong(errno.ETIMEDOUT, f"the kernel hasn't answered within {timeout_seconds:g} s") from None
    if status[0] != 0:
        number = status[0] if 0 < status[0] < 255 else errno.EIO
        raise OSError(number, os.strerror(number))
