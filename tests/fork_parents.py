"""The processes behind `tests.forked`: a parent for each program, and their keeper, which passes requests on to them.

    python -m tests.fork_parents SOCKET [MODULE LIBRARY...]

A request is a program and a wish, in JSON, with a socket for the answer. The wish for a fork has arguments, environment
and directory, and brings two files for output; the answer is a process ID. The wish for an exit code is that ID.
"""

import atexit
import gc
import importlib
import json
import os
import runpy
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Any

MOST = 1 << 18
"""Bytes of a request."""


def _requests(connection: socket.socket) -> Iterator[tuple[bytes, list[int]]]:
    while True:
        request, files, _, _ = socket.recv_fds(connection, MOST, 3)
        if not request:
            return
        yield request, files


def _keep(tests: socket.socket) -> None:
    parents: dict[str, socket.socket] = {}
    with ExitStack() as ending:
        for request, files in _requests(tests):
            program, _ = json.loads(request)
            if (key := str(program)) not in parents:
                parents[key] = _start_parent(program, ending)
            with suppress(ConnectionError):  # Its imports failed. The test gets no answer, and says so.
                socket.send_fds(parents[key], [request], files)
            for file in files:
                os.close(file)


def _start_parent(program: list[Any], ending: ExitStack) -> socket.socket:
    module, libraries, _, preloaded = program
    mine, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with other:
        command = [sys.executable, "-m", "tests.fork_parents", str(other.fileno()), module, *libraries]
        environment = os.environ | dict(preloaded)
        ending.enter_context(subprocess.Popen(command, pass_fds=[other.fileno()], env=environment))
    return ending.enter_context(mine)


def _serve(keeper: socket.socket) -> list[str]:
    """Answer requests. Returns in a new process only, which has all but its arguments; these are returned."""
    for request, (asker, *outputs) in _requests(keeper):
        _, wanted = json.loads(request)
        if isinstance(wanted, int):
            answer = os.waitstatus_to_exitcode(os.waitpid(wanted, 0)[1])
        elif not (answer := os.fork()):
            os.close(asker)
            return _settle(outputs, *wanted)
        with suppress(BrokenPipeError):  # The test was interrupted.
            os.write(asker, str(answer).encode())
        for file in (asker, *outputs):
            os.close(file)
    sys.exit()


def _settle(outputs: list[int], arguments: list[str], environment: dict[str, str], directory: str) -> list[str]:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, file in enumerate(outputs, 1):
        os.dup2(file, number)
        os.close(file)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    return arguments


def _end_early(code: list[object]) -> None:
    """The last step of an exit: threads have ended, and the other handlers have run. The interpreter would go on to
    take its objects apart, and a fork would copy all its pages for that."""
    if code and isinstance(code[0], int):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code[0])


def _be_parent(keeper: socket.socket, module: str, *libraries: str) -> None:
    code: list[object] = []
    atexit.register(_end_early, code)
    gc.disable()  # imports leave no garbage
    for library in libraries:
        importlib.import_module(library)
    gc.freeze()
    gc.enable()
    assert threading.active_count() == 1, "a fork would leave the other threads behind"
    try:
        with keeper:
            sys.argv[1:] = _serve(keeper)
        runpy.run_module(module, run_name="__main__", alter_sys=True)
        sys.exit()
    except SystemExit as end:
        code.append(0 if end.code is None else end.code)
        raise


def _main(descriptor: str, *program: str) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Interrupted tests still wait for their processes.
    with socket.socket(fileno=int(descriptor)) as connection:
        if program:
            _be_parent(connection, *program)
        else:
            _keep(connection)


if __name__ == "__main__":
    _main(*sys.argv[1:])
