"""`--resume` continues a run of the scenarios: it leaves out each file that has passed on the same product code.

A file has passed if all of its scenarios ran in one go, and none failed. Each release of Debian has its own record.
"""

from collections import Counter

import pytest

from tests.machines.cache import digest


class Progress:
    """A plugin of pytest. `record` is the folder for this product code, and `scenarios` has the files of the run."""

    def __init__(self, record, scenarios):
        self._record, self._to_run, self._skipped = record, Counter(), Counter()
        self._marks = {
            file: record / f"{file.stem}-{digest(file.read_bytes())}" for file in sorted(scenarios.glob("test_*.py"))
        }
        self._failed = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self):
        """Counts the scenarios before any selection, so that a part of a file never counts as the file."""
        report = yield
        self._to_run.update(item.path for item in report.result if isinstance(item, pytest.Item))
        return report

    def pytest_collection_modifyitems(self, config, items):
        if config.getoption("resume"):
            passed = self._passed()
            config.hook.pytest_deselected(items=[item for item in items if item.path in passed])
            items[:] = [item for item in items if item.path not in passed]

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        if mark := self._marks.get(item.path):
            self._skipped[item.path] += report.skipped
            self._to_run[item.path] -= report.when == "teardown"
            if report.failed:
                self._failed.add(item.path)
                mark.unlink(missing_ok=True)
            elif not (self._to_run[item.path] or item.path in self._failed or item.config.option.setuponly):
                self._record.mkdir(parents=True, exist_ok=True)
                mark.write_text("skips" if self._skipped[item.path] else "")
        return report

    def _passed(self):
        return {file for file, mark in self._marks.items() if mark.exists()}

    def pytest_sessionfinish(self, session, exitstatus):
        is_whole = session.config.getoption("resume") and self._passed() == set(self._marks)
        if is_whole and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        passed, say = self._passed(), terminalreporter.write_line
        say(f"{len(passed)} of {len(self._marks)} files of scenarios have passed on this product code.")
        if with_skips := sorted(file.name for file in passed if self._marks[file].read_text()):
            say(f"Of those, these have skipped some scenarios: {' '.join(with_skips)}")
        if len(passed) < len(self._marks):
            say("To run the other files: make test-machines ARGS=--resume")
