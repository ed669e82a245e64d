"""Programs started by fork: imports take most of a start, and tests start hundreds.

The whole program runs in a process of its own, with its own arguments, environment and files. It is forked from a
parent that has only imported its libraries (`tests.fork_parents`).
"""

import atexit
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass
from functools import cache
from pathlib import Path
from select import POLLIN, poll

from tests.fork_parents import MOST
from volstore.linux.process.children import pidfd_open


@dataclass(frozen=True)
class Program:
    """The module to run, and the imports before the fork. Programs with different `name`s are forked from different
    processes. Sets have the same order in all forks of one process.
    """

    module: str
    libraries: tuple[str, ...]
    name: str = ""
    preloaded: tuple[tuple[str, str], ...] = ()
    """Variables that must be set before the interpreter starts."""


class Forked:
    """A running process, with what tests need of `subprocess.Popen`."""

    def __init__(self, program: Program, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._program = program
        self._ended = pidfd_open(pid)

    def poll(self) -> int | None:
        return self._wait(0)

    def wait(self, timeout: float | None = None) -> int:
        if (code := self._wait(timeout)) is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0)
        return code

    def _wait(self, timeout: float | None) -> int | None:
        if self.returncode is None:
            awaited = poll()
            awaited.register(self._ended, POLLIN)
            if awaited.poll(None if timeout is None else timeout * 1000):
                self.returncode = _ask(self._program, self.pid)
                os.close(self._ended)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def start(
    program: Program,
    arguments: Sequence[str],
    stdout: int = 1,
    stderr: int = 2,
    environment: Mapping[str, str] = os.environ,
) -> Forked:
    """`python -m MODULE ARGUMENTS` in a process of its own."""
    wanted = [list(arguments), dict(environment), Path.cwd()]
    return Forked(program, _ask(program, wanted, stdout, stderr))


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


def _ask(program: Program, wanted: object, *files: int) -> int:
    """The answer of the program's parent."""
    request = json.dumps([astuple(program), wanted], default=str).encode()
    assert len(request) <= MOST
    mine, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with mine:
        with other:
            socket.send_fds(parents(), [request], [other.fileno(), *files])
        answer = mine.recv(16)
    assert answer, f"the parent of {program} has ended"
    return int(answer)


@cache
def parents() -> socket.socket:
    """The connection to all parents."""
    mine, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with other:
        command = [sys.executable, "-m", "tests.fork_parents", str(other.fileno())]
        keeper = subprocess.Popen(command, pass_fds=[other.fileno()], cwd=Path(__file__).parents[1])

    def end() -> None:
        mine.close()
        keeper.wait()

    atexit.register(end)
    return mine
