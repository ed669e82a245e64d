"""Runs system calls that may never return in a child process: a dead NFS server must not stop the node agent.

`in_child` forks for one call. A fork costs more than a mount, so the calls of every mount and unmount use
`in_reused_child`.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import gc
import os
import pickle
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any, BinaryIO, TypeVar

from volstore.linux import syscalls

T = TypeVar("T")

TIMEOUT_SECONDS = 5.0
REUSED_CHILDREN = 4
"""Calls wait for one of so many children, unless a call takes longer than SLOW_SECONDS: then it doesn't count."""
SLOW_SECONDS = 0.1
IDLE_SECONDS = 1.0
"""A child without a call for so long is ended."""
_LARGEST_MESSAGE = 64 * 1024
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


class _Child:
    """A fork that makes a call and ends. `code`: its exit code, once it has ended."""

    def __init__(self, call: Callable[[], object], keep: Collection[int]) -> None:
        self._pid = os.fork()
        if self._pid == 0:
            os._exit(_as_child(call, keep))
        self.code: int | None = None
        self.ended = asyncio.Event()
        self._descriptor = pidfd_open(self._pid)
        asyncio.get_running_loop().add_reader(self._descriptor, self.has_ended)

    def has_ended(self) -> bool:
        if self.code is None:
            found, result = os.waitpid(self._pid, os.WNOHANG)
            if found:
                asyncio.get_running_loop().remove_reader(self._descriptor)
                os.close(self._descriptor)
                _stuck.pop(self._pid, None)
                self.code = os.waitstatus_to_exitcode(result)
                self.ended.set()
        return self.code is not None

    def kill(self, about: str) -> None:
        if not self.has_ended():  # on a busy machine it may be this process that was late
            os.kill(self._pid, signal.SIGKILL)
            _stuck[self._pid] = about


async def in_child(
    call: Callable[[], object], *, timeout_seconds: float = TIMEOUT_SECONDS, about: str = "", keep: Collection[int] = ()
) -> None:
    """Make the call in a fork of this process, which must have one thread. Raises the call's OSError, or TookTooLong.

    The child does nothing else: it neither logs nor cleans up, and its memory is never written back. `keep`: the
    descriptors that it needs. While a child `about` something is stuck, calls about the same fail without a new one.
    """
    _must_not_be_stuck(about)
    child = _Child(call, keep)
    try:
        await _wait(child.ended, timeout_seconds)
    finally:
        child.kill(about)
    if child.code is None:
        raise _too_long(timeout_seconds)
    if child.code != 0:
        raise _error(child.code)


def _must_not_be_stuck(about: str) -> None:
    if about and about in _stuck.values():
        raise TookTooLong(errno.ETIMEDOUT, "the kernel hasn't answered an earlier call yet")


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


def _too_long(seconds: float) -> TookTooLong:
    return TookTooLong(errno.ETIMEDOUT, f"the kernel hasn't answered within {seconds:g} s")


def _error(code: int) -> OSError:
    number = code if 0 < code < 255 else errno.EIO
    return OSError(number, os.strerror(number))


async def ask_child(call: Callable[[], bytes], *, timeout_seconds: float = TIMEOUT_SECONDS, about: str = "") -> bytes:
    """As `in_child`, with the call's result."""
    with _memory() as answer:
        await in_child(
            lambda: answer.write(call()), timeout_seconds=timeout_seconds, about=about, keep=[answer.fileno()]
        )
        answer.seek(0)
        return answer.read()


def _as_child(call: Callable[[], object], keep: Collection[int]) -> int:
    """The exit code. A stuck child must not keep the node agent's sockets open: the next node agent couldn't start."""
    try:
        gc.disable()  # a collected file would close a number that is another file's by then
        _close_all_but(keep)
        call()
    except OSError as error:
        return error.errno or 255
    except BaseException:  # the parent raises for this code, and the child must not go on as a second node agent
        return 255
    return 0


def _close_all_but(keep: Collection[int]) -> None:
    for descriptor in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208  # names are enough
        if descriptor > 2 and descriptor not in keep:
            os.closerange(descriptor, descriptor + 1)


# Children that make one call after the other.


async def in_reused_child(call: partial[T], *, timeout_seconds: float = TIMEOUT_SECONDS, about: str = "") -> T:
    """As `in_child`, with the call's result. Call and result are pickled. The call may leave descriptors open, but must
    change nothing else of its process, such as its namespace."""
    async with slot(_slots(asyncio.get_running_loop()), SLOW_SECONDS):
        _must_not_be_stuck(about)
        child = _ReusedChild.take()
        try:
            code, result = await child.ask(call, timeout_seconds)
        except BaseException:
            child.kill(about)
            raise
        child.put_back()
    if code:
        raise _error(code)
    return result


@contextlib.asynccontextmanager
async def slot(slots: asyncio.Semaphore, seconds: float) -> AsyncIterator[None]:
    """Hold one of the slots, for so many seconds at most: what hangs mustn't hold up the others."""
    await slots.acquire()
    held = True

    def release() -> None:
        nonlocal held
        if held:
            held = False
            slots.release()

    timer = asyncio.get_running_loop().call_later(seconds, release)
    try:
        yield
    finally:
        timer.cancel()
        release()


@lru_cache(maxsize=1)
def _slots(loop: asyncio.AbstractEventLoop) -> asyncio.Semaphore:
    """A semaphore belongs to one loop."""
    return asyncio.Semaphore(REUSED_CHILDREN)


_idle: dict[_ReusedChild, asyncio.Task[None]] = {}
"""The children without a call. Each is ended with its task, so none outlives the loop."""


class _ReusedChild(_Child):
    def __init__(self) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            super().__init__(partial(_serve, theirs), [theirs.fileno()])
        self._socket.setblocking(False)

    @staticmethod
    def take() -> _ReusedChild:
        while _idle:
            child, resting = _idle.popitem()
            resting.cancel()
            if not child.has_ended():
                return child
            child.kill("")
        return _ReusedChild()

    def put_back(self) -> None:
        def retire(resting: asyncio.Task[None]) -> None:
            if _idle.get(self) is resting:
                del _idle[self]
                self.kill("")

        _idle[self] = asyncio.create_task(asyncio.sleep(IDLE_SECONDS))
        _idle[self].add_done_callback(retire)

    async def ask(self, call: partial[T], seconds: float) -> tuple[int, T]:
        """An error's number or 0, and the result. Raises OSError if there is no answer."""
        self._socket.send(pickle.dumps(call))
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._socket, readable.set)
        try:
            await _wait(readable, seconds)
        finally:
            loop.remove_reader(self._socket)
        try:
            said = self._socket.recv(_LARGEST_MESSAGE)  # also after the time: this process may be the late one
        except BlockingIOError:
            raise _too_long(seconds) from None
        if not said:
            raise _error(errno.EIO)
        answer: tuple[int, T] = pickle.loads(said)
        return answer

    def kill(self, about: str) -> None:
        super().kill(about)
        self._socket.close()


def _serve(parent: socket.socket) -> None:
    """Runs in the child, until the parent ends. Any exception but a call's OSError ends it, too."""
    signal.set_wakeup_fd(-1)  # that descriptor is closed
    while asked := parent.recv(_LARGEST_MESSAGE):
        answer: tuple[int, Any]
        try:
            answer = 0, pickle.loads(asked)()
        except OSError as error:
            answer = error.errno or errno.EIO, None
        _close_all_but([parent.fileno()])  # before the answer: an open one would keep its mount busy
        parent.send(pickle.dumps(answer))


# Running a program without threads: this process forks, so it must have only one.


LARGEST_OUTPUT = 64 * 1024
"""The most bytes read of a program's output."""


@dataclass(frozen=True, slots=True)
class Ended:
    """`code` is negative for a signal; texts are cut at LARGEST_OUTPUT."""

    code: int
    out: str
    err: str


def _memory() -> BinaryIO:
    return os.fdopen(syscalls.memory_file(), "w+b", buffering=0)


async def run(arguments: list[str], environment: Mapping[str, str], *, seconds: float, text: bytes = b"") -> Ended:
    """Raises OSError if it can't be started, TimeoutError if it doesn't end: it is killed then, with its children.
    `text` is its standard input. Neither that nor its output touches a disk."""
    with _memory() as given, _memory() as out, _memory() as err:
        given.write(text)
        given.seek(0)
        process = subprocess.Popen(  # noqa: ASYNC220 - asyncio's own would start a thread
            arguments,
            env=dict(environment),
            stdin=given,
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
