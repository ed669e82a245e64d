"""Programs started by fork: imports take most of a start, and tests start hundreds.

The whole program runs in a process of its own, with its own arguments, environment and files. It is forked from a
process that has only imported its libraries.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import json
import os
import runpy
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from select import POLLIN, poll

from volstore.lean import import_structlog_alone
from volstore.node.children import pidfd_open

_MOST = 1 << 18
"""Bytes of arguments and environment."""
_PR_SET_CHILD_SUBREAPER = 36


class Forked:
    """A running process, with what tests need of `subprocess.Popen`."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._ended = pidfd_open(pid)

    def poll(self) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
                os.close(self._ended)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        while (code := self.poll()) is None:
            awaited = poll()
            awaited.register(self._ended, POLLIN)
            if not awaited.poll(None if timeout is None else timeout * 1000):
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


@dataclass(frozen=True)
class Program:
    """The module to run, and the imports before the fork. Programs with different `name`s are forked from different
    processes. Sets have the same order in all forks of one process.
    """

    module: str
    libraries: tuple[str, ...]
    name: str = ""
    tree: Path | None = None
    """Where it runs and finds its code. None: this tree's code, in the test's directory."""
    preloaded: tuple[tuple[str, str], ...] = ()
    """Variables that must be set before the interpreter starts."""


def start(
    program: Program,
    arguments: Sequence[str],
    stdout: int = 1,
    stderr: int = 2,
    environment: Mapping[str, str] = os.environ,
) -> Forked:
    """`python -m MODULE ARGUMENTS` in a process of its own, a child of this one."""
    wanted = json.dumps([list(arguments), dict(environment), str(program.tree or Path.cwd())]).encode()
    assert len(wanted) <= _MOST
    _adopt_orphans(True)
    try:
        parent = _parent(program)
        socket.send_fds(parent, [wanted], [stdout, stderr])
        pid = int(parent.recv(16))
        assert parent.recv(16) == b"adopted"
    finally:
        _adopt_orphans(False)
    return Forked(pid)


def run(program: Program, arguments: Sequence[str], timeout: float) -> tuple[int, str, str]:
    """Exit code, output and error output of the program. Raises TimeoutExpired after `timeout` seconds."""
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        process = start(program, arguments, out.fileno(), err.fileno())
        try:
            code = process.wait(timeout)
        finally:
            process.kill()
            process.wait()
        out.seek(0)
        err.seek(0)
        return code, out.read(), err.read()


@cache
def _parent(program: Program) -> socket.socket:
    """The connection to the process that is forked for this program."""
    mine, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with other:
        command = [sys.executable, "-m", __name__, str(other.fileno()), program.module, *program.libraries]
        environment = os.environ | dict(program.preloaded)
        parent = subprocess.Popen(command, pass_fds=[other.fileno()], cwd=program.tree, env=environment)

    def end() -> None:
        mine.close()
        parent.wait()

    atexit.register(end)
    return mine


def _adopt_orphans(yes: bool) -> None:
    """Whether this process becomes the parent of grandchildren whose parent ends."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, int(yes), 0, 0, 0)


def _serve(test: socket.socket) -> list[str]:
    """Fork for each request. Returns in a new process only, which has all but its arguments; these are returned."""
    while True:
        wanted, files, _, _ = socket.recv_fds(test, _MOST, 2)
        if not wanted:
            sys.exit()
        between = os.fork()
        if between:
            os.waitpid(between, 0)
            test.send(b"adopted")
            for file in files:
                os.close(file)
        elif pid := os.fork():
            test.send(str(pid).encode())
            os._exit(0)  # so that the test adopts the new process, and can wait for it
        else:
            break
    test.close()
    for number, file in enumerate(files, 1):
        os.dup2(file, number)
        os.close(file)
    arguments, environment, directory = json.loads(wanted)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    return list(arguments)


def _end_early(code: list[object]) -> None:
    """The last step of an exit: threads have ended, and the other handlers have run. The interpreter would go on to
    take its objects apart, and a fork would copy all its pages for that."""
    if code and isinstance(code[0], int):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code[0])


def _main(connection: str, module: str, *libraries: str) -> None:
    code: list[object] = []
    atexit.register(_end_early, code)
    gc.disable()  # imports leave no garbage
    import_structlog_alone()
    for library in libraries:
        importlib.import_module(library)
    gc.freeze()
    gc.enable()
    assert threading.active_count() == 1, "a fork would leave the other threads behind"
    try:
        with socket.socket(fileno=int(connection)) as test:
            sys.argv[1:] = _serve(test)
        runpy.run_module(module, run_name="__main__", alter_sys=True)
        sys.exit()
    except SystemExit as end:
        code.append(0 if end.code is None else end.code)
        raise


if __name__ == "__main__":
    _main(*sys.argv[1:])
