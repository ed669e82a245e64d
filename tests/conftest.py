"""For all tests."""

import gc
import os
import signal
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.parts"]

IN_CI = os.environ.get("CI") == "true"

# The duration of an example depends on how busy the machine is, so it has no deadline. Only `make nightly` draws seeds.
settings.register_profile("nightly", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False)
settings.register_profile("volstore", settings.get_profile("nightly"), derandomize=True, database=None)
settings.load_profile("volstore")

# A shell without job control makes background jobs ignore interrupts. The processes that tests start would inherit
# that, and never stop when interrupted.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Beside one process for each core, two for the tests that wait for a disk, a process or an election."""
    return (os.cpu_count() or 1) + 2


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the garbage collector away from the imported modules and the collected tests, which stay to the end anyway.
    Searching them slows the collection down. Later it stops a worker for a quarter of a second or more, which is longer
    than the time-outs of some servers that run inside a test."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """A test that lacks a program skips with a reason that begins "there is no". In CI it fails instead."""
    report = yield
    if report.skipped and IN_CI and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason.startswith("there is no "):
            report.outcome, report.longrepr = "failed", f"{reason}; .ci/run has to install it"
    return report


@pytest.fixture
def clean_surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the variables of the shell that runs the tests, and in a directory of the test's own."""
    for variable in list(os.environ):
        if variable.startswith(("VOLSTORE_", "NOMAD_", "_VOLSTORE_")) or variable == "NO_COLOR":
            monkeypatch.delenv(variable)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def no_bin(monkeypatch):
    """In this process, every delete goes to the driver at once, as in a class with `keep_deleted = "0"`."""
    monkeypatch.setattr("volstore.registry.core.kept.bin.A_DAY", 0)
