"""For all tests."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from _pytest import runner
from hypothesis import HealthCheck, settings

from tests.lanes import place

pytest_plugins = ["tests.workers"]

# The duration of an example depends on how busy the machine is, so it has no deadline.
settings.register_profile("volstore", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("volstore")

# aiohttp reads all certificates that the machine trusts whenever it is imported: an eighth of an agent's start. Tests
# trust authorities of their own.
os.environ.setdefault("SSL_CERT_FILE", os.devnull)

# A shell without job control makes background jobs ignore interrupts. The processes that tests start would inherit
# that, and never stop when interrupted.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Collected tests live until the end. Each garbage collection would spend a third of a second on them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # With the default of 700, collections take a twentieth of the tests' time.
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: place(item.nodeid))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool:
    """Python keeps its frames in chunks of 16 KiB. It maps a chunk whenever a call crosses the end of the last one, and
    unmaps it at the return: Hypothesis does that all the time. This function's frame is so large that it gets a chunk
    of 2 MiB, and the test's frames fit into the rest."""
    return runner.pytest_runtest_protocol(item, nextitem)


pytest_runtest_protocol.__code__ = pytest_runtest_protocol.__code__.replace(co_stacksize=1 << 17)


@pytest.fixture
def clean_surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the variables of the shell that runs the tests, and in a directory of the test's own."""
    for variable in list(os.environ):
        if variable.startswith(("VOLSTORE_", "NOMAD_", "_VOLSTORE_")) or variable == "NO_COLOR":
            monkeypatch.delenv(variable)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
