"""For all tests."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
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


@pytest.fixture
def clean_surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the variables of the shell that runs the tests, and in a directory of the test's own."""
    for variable in list(os.environ):
        if variable.startswith(("VOLSTORE_", "NOMAD_", "_VOLSTORE_")) or variable == "NO_COLOR":
            monkeypatch.delenv(variable)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
