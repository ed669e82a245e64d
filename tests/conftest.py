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
    if session.config.args == session.config.getini("testpaths"):
        _compile_a_share(getattr(session.config, "workerinput", {}))
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # With the default of 700, collections take a twentieth of the tests' time.
        gc.enable()


def _compile_a_share(worker: Mapping[str, Any]) -> None:
    """Have each worker import a different part of the tests first: in a fresh clone, each would compile all of them."""
    if worker:
        files = sorted(Path(__file__).parent.rglob("test_*.py"))
        for file in files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
            module = ".".join(file.relative_to(Path(__file__).parents[1]).with_suffix("").parts)
            with suppress(Exception):  # the collection says what is wrong with it
                importlib.import_module(module)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Spread the tests with time limits over the first half, the longest first, and run simulations between them.

    The former wait for most of their time, the latter only compute: side by side they leave no core idle. At the end
    the long ones would run alone.
    """
    limits = {item: marker.args[0] for item in items if (marker := item.get_closest_marker("timeout"))}
    long = sorted(limits, key=lambda item: -limits[item])
    others = sorted(
        (item for item in items if item not in limits), key=lambda item: "simulation" not in item.path.parts
    )
    between = len(others) // 2 // max(len(long), 1)
    items[:] = [one for n, item in enumerate(long) for one in (item, *others[n * between : (n + 1) * between])]
    items += others[len(long) * between :]


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """`-n auto`: two processes for each core, as most tests wait for a disk, a process or an election."""
    return 2 * (os.cpu_count() or 1)


@pytest.fixture
def clean_surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the variables of the shell that runs the tests, and in a directory of the test's own."""
    for variable in list(os.environ):
        if variable.startswith(("VOLSTORE_", "NOMAD_", "_VOLSTORE_")) or variable == "NO_COLOR":
            monkeypatch.delenv(variable)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
