"""`pytest --processes N`: the tests are collected once, and run in forks of that process.

With pytest-xdist each process imported and collected all tests, which took 5 seconds of the processor each time.
A worker tells the first process what happened in each test, and that one reports it. `tests.lanes` decides the order.
"""

from __future__ import annotations

import importlib
import os
import signal
import tempfile
import threading
import time
import warnings
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, Pipe, wait
from typing import Any

import pytest

from tests.lanes import CORES, Lanes

_Calls = list[tuple[str, dict[str, Any]]]
"""Calls of pytest's hooks: names and arguments."""
_END_WITHIN = 600.0
"""Seconds for the workers to end, as for a test. A thread that a test has left would keep one for ever."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--processes", metavar="N", help='run the tests in N processes; "auto" goes by the cores')


def _runs_all(config: pytest.Config) -> bool:
    return bool(config.args == config.getini("testpaths"))


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Iterator[None]:
    """In a fresh clone the collection compiles every file. A second process does that from the other end."""
    root = session.config.rootpath
    if not (session.config.option.processes and _runs_all(session.config)):
        return (yield)
    if not (pid := os.fork()):
        try:
            for file in sorted(root.glob("tests/**/test_*.py"), reverse=True):
                importlib.import_module(".".join(file.relative_to(root).with_suffix("").parts))
        finally:
            os._exit(0)  # The collection says what is wrong with a file.
    try:
        return (yield)
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


@dataclass
class _Worker:
    pid: int
    left: deque[int] = field(default_factory=deque[int])
    """The tests that it has got and not finished."""


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Returns in each worker, too: it ends as pytest always does, with its fixtures and its handlers of `atexit`."""
    config = session.config
    if not config.option.processes or config.option.collectonly or session.testsfailed:
        return None
    # Beside one process for each core, some for tests that wait for a disk, a process or an election.
    auto = CORES + (5 if _runs_all(config) else 1)
    count = auto if config.option.processes == "auto" else int(config.option.processes)
    assert threading.active_count() == 1, "a fork would leave the other threads behind"
    config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]  # one folder for the whole run
    workers: dict[Connection, _Worker] = {}
    for number in range(count):
        mine, theirs = Pipe()
        if not (pid := os.fork()):
            for connection in (mine, *workers):
                connection.close()
            os.register_at_fork(after_in_child=theirs.close)  # A test's child would hide this worker's death.
            _part_ways(session, number)
            _work(session, theirs)
            return True
        theirs.close()
        workers[mine] = _Worker(pid)
    try:
        _lead(session, workers)
    finally:
        for connection in workers:
            connection.close()  # a worker that still runs ends after its present test
        until = time.monotonic() + _END_WITHIN
        codes = {_exit_code(worker.pid, until) for worker in workers.values()}
    if wrong := codes - ({0, 1} if session.testsfailed else {0}):
        session.shouldfail = f"a process ended with code {min(wrong)} after its tests"
        raise session.Failed(session.shouldfail)
    return True


def _exit_code(pid: int, until: float) -> int:
    """Wait for a worker's end. It is killed at `until`."""
    while not (ended := os.waitpid(pid, os.WNOHANG))[0]:
        if time.monotonic() > until:
            os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)
    return os.waitstatus_to_exitcode(ended[1])


def _lead(session: pytest.Session, workers: dict[Connection, _Worker]) -> None:
    lanes = Lanes([(item.nodeid, _group(item)) for item in session.items], len(workers))
    running = {connection: number for number, connection in enumerate(workers)}
    finished = 0

    def fill(connection: Connection, to: int) -> None:
        """A worker needs two tests: the next one decides which fixtures stay."""
        left, new = workers[connection].left, list[int]()
        while len(left) + len(new) < to and (more := lanes.take(running[connection])):
            new += more
        left += new
        connection.send(new)

    for to in (1, 2):  # The longest tests come first. Each goes to another worker.
        for connection in running:
            fill(connection, to)
    while running := {connection: number for connection, number in running.items() if workers[connection].left}:
        ready = wait(list(running))
        for connection in (one for one in running if one in ready):
            item = session.items[workers[connection].left.popleft()]
            try:
                calls = connection.recv()
                fill(connection, 2)
            except (EOFError, ConnectionError):
                session.shouldfail = f"a process died in {item.nodeid}"
                raise session.Failed(session.shouldfail) from None
            _repeat(item, calls)
            finished += 1
            if why := session.shouldfail or session.shouldstop:
                raise session.Failed(why)
    assert finished == len(session.items)


def _group(item: pytest.Item) -> str:
    mark = item.get_closest_marker("one_process")
    return str(mark.args[0]) if mark else ""


def _repeat(item: pytest.Item, calls: _Calls) -> None:
    config, hook = item.config, item.config.hook
    for name, arguments in calls:
        if "report" in arguments:
            arguments["report"] = hook.pytest_report_from_serializable(config=config, data=arguments["report"])
        if name == "pytest_warning_recorded":
            hook.pytest_warning_recorded.call_historic(kwargs=arguments)
        else:
            getattr(hook, name)(**arguments)


def _part_ways(session: pytest.Session, number: int) -> None:
    """Give a new worker its own temporary folder and files for captured output, and take the terminal from it."""
    config: Any = session.config
    plugins = config.pluginmanager
    config._tmp_path_factory._basetemp = config._tmp_path_factory.mktemp(f"worker-{number}", numbered=False)
    if config.option.capture == "fd":
        capturing = plugins.get_plugin("capturemanager")._global_capturing
        for capture in (capturing.out, capturing.err):
            with tempfile.TemporaryFile() as own:
                os.dup2(own.fileno(), capture.tmpfile.fileno(), inheritable=False)
    nowhere = open(os.devnull, "w")  # noqa: PTH123, SIM115  # pytest closes it at its end
    config.add_cleanup(nowhere.close)
    plugins.get_plugin("terminalreporter")._tw._file = nowhere


def _work(session: pytest.Session, leader: Connection) -> None:
    noted = _Noted(session.config)
    session.config.pluginmanager.register(noted)
    with leader:
        left = deque(leader.recv() + leader.recv())
        while left:
            item = session.items[left.popleft()]
            noted.calls = []
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=session.items[left[0]] if left else None)
            leader.send(noted.calls)
            left += leader.recv()


class _Noted:
    """The calls that tell of a test."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self.calls: _Calls = []

    def pytest_runtest_logstart(self, nodeid: str, location: object) -> None:
        self.calls.append(("pytest_runtest_logstart", {"nodeid": nodeid, "location": location}))

    @pytest.hookimpl(trylast=True)  # The terminal fails a test whose subtests failed.
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self._config.hook.pytest_report_to_serializable(config=self._config, report=report)
        self.calls.append(("pytest_runtest_logreport", {"report": data}))

    def pytest_runtest_logfinish(self, nodeid: str, location: object) -> None:
        self.calls.append(("pytest_runtest_logfinish", {"nodeid": nodeid, "location": location}))

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage, when: str, nodeid: str) -> None:
        one = warning_message  # it may hold anything, and only plain things can be sent
        plain = warnings.WarningMessage(f"{one.category.__name__}: {one.message}", Warning, one.filename, one.lineno)
        told = {"warning_message": plain, "when": when, "nodeid": nodeid, "location": None}
        self.calls.append(("pytest_warning_recorded", told))
