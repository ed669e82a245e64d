"""In CI, a test that lacks a program fails. One that lacks a right or a kernel's feature still skips."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import pytest

def test_in_its_body():
    pytest.skip("there is no frobnicator")

@pytest.mark.skipif(True, reason="there is no frobnicator")
def test_by_a_mark():
    pass

def test_of_the_machine():
    pytest.skip("this machine has no IPv6")
"""


@pytest.mark.parametrize(("ci", "summary"), [("true", "1 failed, 1 skipped, 1 error"), ("", "3 skipped")])
def test_a_missing_program_fails_in_ci_alone(ci, summary, tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    variables = {"CI": ci, "PYTHONPATH": str(Path(__file__).parents[1]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", f"--basetemp={tmp_path}/tmp"]
    ended = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
    assert ended.stdout.splitlines()[-1].startswith(summary), ended.stdout + ended.stderr
