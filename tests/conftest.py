"""For all tests."""

from __future__ import annotations

import gc
import importlib
import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests.lanes import CORES, Lanes, place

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
def pytest_collection(session: pytest.Session) -> Iterator[None]:
    """Collected tests live until the end. Each garbage collection would spend a third of a second on them."""
    gc.disable()
    if _runs_all(session.config):
        _compile_a_share(getattr(session.config, "workerinput", {}))
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # With the default of 700, collections take a twentieth of the tests' time.
        gc.enable()


def _runs_all(config: pytest.Config) -> bool:
    return bool(config.args == config.getini("testpaths"))


def _compile_a_share(worker: Mapping[str, Any]) -> None:
    """Have each worker import a different part of the tests first: in a fresh clone, each would compile all of them."""
    if worker:
        files = sorted(Path(__file__).parent.rglob("test_*.py"))
        for file in files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
            module = ".".join(file.relative_to(Path(__file__).parents[1]).with_suffix("").parts)
            with suppress(Exception):  # the collection says what is wrong with it
                importlib.import_module(module)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: place(item.nodeid))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Lanes | None:
    return Lanes(config, log) if config.getvalue("dist") == "loadgroup" else None


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """`-n auto`: a process for each core, and some for tests that wait for a disk, a process or an election."""
    return CORES + (4 if _runs_all(config) else 1)


@pytest.fixture
def clean_surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the variables of the shell that runs the tests, and in a directory of the test's own."""
    for variable in list(os.environ):
        if variable.startswith(("VOLSTORE_", "NOMAD_", "_VOLSTORE_")) or variable == "NO_COLOR":
            monkeypatch.delenv(variable)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
