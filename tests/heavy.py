"""The record of heavy test functions, `heavy.txt`, and the plugin of pytest that renews it (`make measure`).

A test's cost is its duration, which includes its waits and the processes that it starts. A function's cost is the mean
of its cases, so a long table of cheap cases stays quick.

Each file's line also has the seconds that its heavy tests add to a run: their durations, divided by the number of
processes that ran side by side. The list of `.ci/tests` is chosen by those seconds.
"""

import time
from collections import defaultdict
from pathlib import Path
from statistics import mean

import pytest

ENTERS_ABOVE, LEAVES_BELOW = 0.04, 0.015
"""Seconds. A function between the two stays where it is, so that noise or another machine changes few lines."""
SHARE_OF_FIXTURE = 0.1
"""Each user of a shared fixture bears this much of the set-up. If the first bore it all, the rest would look cheap."""

RECORD = "tests/heavy.txt"
_HEADING = """\
# The files of heavy tests with their seconds, and the functions that `make test` leaves to `make test-slow`.
# `make measure` writes this file.
"""
_LABS = ("tests/real_hosts/", "tests/machines/")
_SCHEDULER = Path("/proc/self/schedstat")


def function_of(item):
    """Return the file and the name of a test's function, as the record has them."""
    return item.nodeid.partition("::")[0], item.getmodpath().partition("[")[0]


def read(root):
    functions, file = set(), ""
    for line in (root / RECORD).read_text().splitlines():
        if line.startswith(" "):
            functions.add((file, line.strip()))
        else:
            file = line.partition(" ")[0]
    return functions


def seconds(root):
    """Return the recorded seconds of each file of heavy tests."""
    lines = (line.partition(" ") for line in (root / RECORD).read_text().splitlines() if line.startswith("tests/"))
    return {file: float(figure or 0) for file, _, figure in lines}


def write(root, functions, files):
    """Write the record, without the files and functions that were renamed or removed. `files` has the seconds."""
    lines = [_HEADING]
    for file in sorted(files.keys() | {file for file, _ in functions}):
        source = (root / file).read_text() if (root / file).exists() else ""
        names = sorted(name for its_file, name in functions if its_file == file and name.partition(".")[0] in source)
        if names or (source and files.get(file)):
            lines += [f"{file} {files.get(file, 0):.1f}\n", *(f"  {name}\n" for name in names)]
    (root / RECORD).write_text("".join(lines))


def renewed(heavy, costs):
    """Return the heavy functions after a measurement. `costs` has the seconds of each measured function's cases."""
    entering = {function for function, cases in costs.items() if mean(cases) > ENTERS_ABOVE}
    leaving = {function for function, cases in costs.items() if mean(cases) < LEAVES_BELOW}
    return (heavy | entering) - leaving


def _now():
    """This clock stands still while the process waits for a free core, so a busy machine distorts it less."""
    waited = int(_SCHEDULER.read_text().split()[1]) if _SCHEDULER.exists() else 0
    return time.perf_counter() - waited / 1e9


class Measurement:
    """Each worker puts the costs into its reports, and the main process writes the record."""

    def __init__(self):
        self._began, self._shared_fixtures = 0.0, {}
        self._passed, self._costs = set(), defaultdict(list)
        self._durations = defaultdict(float)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self):
        self._began = _now()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        if fixturedef.scope == "function":
            self._shared_fixtures.pop(fixturedef.argname, None)  # Another file may share a fixture of this name.
            return (yield)
        began = _now()
        value = yield
        self._shared_fixtures[fixturedef.argname] = seconds = _now() - began
        self._began += seconds
        return value

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        report.function = function_of(item)
        if report.when == "teardown" and not (item.get_closest_marker("slow") or item.nodeid.startswith(_LABS)):
            shared = sum(self._shared_fixtures.get(name, 0) for name in item.fixturenames)
            report.cost = _now() - self._began + shared * SHARE_OF_FIXTURE
        return report

    def pytest_runtest_logreport(self, report):
        """A test that skips or fails hasn't shown its cost."""
        if hasattr(report, "function"):  # The report of a worker that has crashed lacks it.
            self._durations[report.function] += report.duration
        if report.when == "call" and report.passed:
            self._passed.add(report.nodeid)
        elif hasattr(report, "cost") and report.nodeid in self._passed:
            self._costs[report.function].append(report.cost)

    def pytest_sessionfinish(self, session):
        config, root = session.config, session.config.rootpath
        if hasattr(config, "workerinput"):
            return
        functions, files = renewed(read(root), self._costs), defaultdict(float)
        for function, duration in self._durations.items():
            is_quick = function in self._costs and function not in functions
            files[function[0]] += 0 if is_quick else duration / (config.getoption("numprocesses", 0) or 1)
        before = seconds(root)
        if config.getoption("part") == "quick":  # Then only the functions that have newly become heavy have run.
            files = {file: before.get(file, 0) + new for file, new in files.items()}
        write(root, functions, before | files)
