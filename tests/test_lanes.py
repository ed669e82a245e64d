"""No test is lost or repeated between the two queues, and no failure between the processes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lanes import Lanes


@pytest.mark.parametrize(("waiting", "computing"), [(3, 20), (20, 3)])
def test_the_kinds_begin_in_their_order_and_each_test_runs_once(
    waiting: int, computing: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.lanes.CORES", 1)
    tests = [f"tests/process/a::{n}" for n in range(waiting)] + [f"tests/new/a::{n}" for n in range(computing)]
    lanes = Lanes([(test, "") for test in tests], 2)
    done = lanes.take(0) + lanes.take(1)
    assert done == [0, waiting]
    running = [0, 1]
    while running:
        process = running.pop(0)
        if more := lanes.take(process):
            done += more
            running.append(process)
    assert sorted(done) == list(range(len(tests)))


_TESTS = """
import os, warnings
import pytest

@pytest.fixture(scope="session", autouse=True)
def ended():
    yield
    open(f"ended-{os.getpid()}", "w").close()

@pytest.mark.one_process("one")
@pytest.mark.parametrize("n", range(5))
def test_together(n):
    open(f"together-{os.getpid()}", "w").close()

@pytest.mark.parametrize("n", range(20))
def test_prints(n):
    os.write(1, b"printed by %d." % n)
    assert n != 13

def test_parts(subtests):
    with subtests.test("a part"):
        assert 1 == 2

def test_warns():
    warnings.warn("mind this")

def test_skips():
    pytest.skip()
"""


def _run(folder: Path, tests: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_them.py").write_text(tests)
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.workers", "--processes", "2", f"--basetemp={folder}/tmp"],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[1]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )


def test_all_that_happens_in_the_processes_is_reported_once(tmp_path: Path) -> None:
    ran = _run(tmp_path, _TESTS)
    assert (ran.returncode, ran.stderr) == (1, "")
    assert ran.stdout.count(" 3 failed, 25 passed, 1 skipped, 2 warnings in ") == 1, ran.stdout
    assert "assert 13 != 13" in ran.stdout
    assert "\nprinted by 13.\n" in ran.stdout
    assert "UserWarning: mind this" in ran.stdout
    assert [len(list(tmp_path.glob(name))) for name in ("together-*", "ended-*")] == [1, 2]


def test_a_process_that_dies_fails_the_run(tmp_path: Path) -> None:
    ran = _run(tmp_path, "import os\ndef test_dies(): os._exit(0)\ndef test_passes(): pass")
    assert ran.returncode == 1
    assert "a process died in test_them.py::test_dies" in ran.stdout


def test_an_error_as_a_process_ends_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error")
    ran = _run(tmp_path, "def test_leaks():\n    cycle = [open('/dev/null')]\n    cycle.append(cycle)")
    assert ran.returncode == 1
    assert "a process ended with code 1 after its tests" in ran.stdout
    assert "ResourceWarning: unclosed file" in ran.stderr


_LEAVES_A_THREAD = """
import threading, time, tests.workers
tests.workers._END_WITHIN = 0.5

def test_fails():
    threading.Thread(target=time.sleep, args=[20]).start()
    assert 1 == 2
"""


def test_a_process_that_does_not_end_is_killed_and_its_failures_are_reported(tmp_path: Path) -> None:
    ran = _run(tmp_path, _LEAVES_A_THREAD)
    assert "a process ended with code -9 after its tests" in ran.stdout
    assert "assert 1 == 2" in ran.stdout


_LEAVES_A_CHILD = """
import os, select

def test_dies():
    run = os.getppid()
    if not os.fork():
        os.closerange(0, 3)
        from volstore.node.children import pidfd_open
        if not select.select([pidfd_open(run)], [], [], 20)[0]:
            open("waited", "w").close()
    os._exit(0)
"""


def test_the_run_does_not_wait_for_the_child_of_a_process_that_died(tmp_path: Path) -> None:
    assert "a process died in test_them.py::test_dies" in _run(tmp_path, _LEAVES_A_CHILD).stdout
    assert not (tmp_path / "waited").exists()
