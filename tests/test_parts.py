"""Each test runs in exactly one part and one share, a failure anywhere fails `make test`, and costs are measured."""

import os
import subprocess
import sys

import pytest

from tests import heavy
from tests.checkout import ROOT

EVERY_KIND = """
def test_new(): pass
@pytest.mark.parametrize("case", ["a[1]", "b::c"])
def test_heavy(case): pass
@pytest.mark.main_job
def test_main(): pass
@pytest.mark.slow
def test_marked(): pass
@pytest.mark.nightly
def test_nightly(): pass
"""
COSTS = """
from tests import heavy
clock = []
heavy._now = lambda: sum(clock)

@pytest.fixture(scope="module")
def cluster(): clock.append(5)
def test_first_user(cluster): pass
def test_second_user(cluster): pass
@pytest.mark.xdist_group("some")
def test_became_heavy(): clock.append(1)
def test_became_light(): pass
@pytest.mark.parametrize("case", range(20))
def test_table(case): clock.append(0.02)
def test_skips(): pytest.skip("it needs root")
"""


def project(root, files, heavy_names=()):
    (root / "pytest.ini").write_text("[pytest]\naddopts = -p tests.parts\nmarkers =\n slow\n nightly\n main_job\n")
    for name, source in files.items():
        (root / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (root / "tests" / name).write_text(f"import os, pytest\n{source}\n")
    (root / heavy.RECORD).write_text("tests/test_a.py\n" + "".join(f"  test_{name}\n" for name in heavy_names))


def run(root, *arguments):
    variables = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", *arguments]
    ended = subprocess.run(command, cwd=root, env=variables, capture_output=True, text=True, timeout=300)
    return ended.returncode, ended.stdout.splitlines()


@pytest.mark.parametrize(
    ("part", "names"),
    [("quick", "new main"), ("slow", "page heavy[a[1]] heavy[b::c] marked"), ("nightly", "nightly")],
)
def test_each_test_is_in_one_part(tmp_path, part, names):
    browser = "import missing_library" if part == "quick" else "def test_page(): pass"
    project(tmp_path, {"test_a.py": EVERY_KIND, "registry/ui/test_b.py": browser}, ["heavy", "main", "nightly"])
    code, lines = run(tmp_path, "pytest", "-q", "--collect-only", "--part", part)
    assert (code, [line.partition("::test_")[2] for line in lines if "::" in line]) == (0, names.split())


@pytest.mark.parametrize(
    ("source", "arguments", "code", "count"),
    [
        ("def test_it(): pytest.skip('why')", [], 0, "20 passed, 0 failed, 1 skipped in"),
        ("def test_it(): pass", ["tests/test_a.py", "-q"], 0, "1 passed, 0 failed,"),
        ("def test_it(): pass", ["-k", "misspelt"], 5, "0 passed, 0 failed,"),
        ("def test_it(): assert False", [], 1, "20 passed, 1 failed,"),
        ("def test_it(): os.kill(os.getpid(), 9)", [], 1, " 1 failed,"),
        ("def test_it(): os._exit(0)", [], 1, " 1 failed,"),
        ("import missing_library", [], 1, " 1 failed,"),
    ],
)
def test_the_shares_end_with_one_count_and_one_exit_code(tmp_path, source, arguments, code, count):
    project(tmp_path, {"test_a.py": source} | {f"test_{number}.py": "def test_it(): pass" for number in range(20)})
    ended_with, lines = run(tmp_path, "tests.quick", *arguments)
    assert ended_with == code
    assert count in lines[-1]


def test_a_measurement_renews_the_record(tmp_path):
    project(tmp_path, {"test_a.py": COSTS}, ["became_light", "skips", "removed"])
    assert run(tmp_path, "pytest", "-p", "xdist.plugin", "-n2", "--dist=loadgroup", "--measure")[0] == 0
    names = ("first_user", "second_user", "became_heavy", "skips")
    assert heavy.read(tmp_path) == {("tests/test_a.py", f"test_{name}") for name in names}


def test_a_measurement_records_the_seconds_of_a_files_heavy_tests(tmp_path):
    waits = "import time\n@pytest.mark.slow\ndef test_waits(): time.sleep(0.4)"
    project(tmp_path, {"test_a.py": "def test_it(): pass", "test_b.py": waits, "test_c.py": waits})
    (tmp_path / heavy.RECORD).write_text(
        "tests/test_a.py 9.0\n  test_it\ntests/test_c.py 7.0\ntests/test_gone.py 1.0\n"
    )
    assert run(tmp_path, "pytest", "--measure", "--ignore=tests/test_c.py")[0] == 0
    found = heavy.seconds(tmp_path)
    assert (found.pop("tests/test_b.py") >= 0.4, found) == (True, {"tests/test_c.py": 7})


def test_a_function_between_the_two_limits_stays_where_it_is():
    between = [(heavy.ENTERS_ABOVE + heavy.LEAVES_BELOW) / 2]
    assert heavy.renewed({"heavy", "not run"}, {"heavy": between, "light": between}) == {"heavy", "not run"}
