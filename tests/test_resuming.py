"""A run of the scenarios on guests can be continued (tests/machines/progress.py). These scenarios need no guests."""

import os
import re
import subprocess
import sys
from pathlib import Path

CONFTEST = """
import os
from tests.machines.progress import Progress
def pytest_addoption(parser):
    parser.addoption("--resume", action="store_true")
def pytest_configure(config):
    config.pluginmanager.register(Progress(config.rootpath / os.environ["PRODUCT"], config.rootpath))
"""
SCENARIOS = """
import os
def test_first():
    assert os.environ.get("FAILS") != __name__
def test_second():
    if os.environ.get("STOPS") == __name__:
        raise KeyboardInterrupt
"""


def test_only_a_whole_file_that_has_passed_on_the_same_code_is_left_out(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(SCENARIOS)

    def run(*arguments, **variables):
        """The files that have run, and the exit code."""
        usual = {"PRODUCT": "old", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(__file__).parents[1])}
        command = [sys.executable, "-m", "pytest", "--resume", *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=os.environ | usual | variables, capture_output=True, text=True)
        return "".join(re.findall(r"^test_(\w)\.py ", done.stdout, re.M)), done.returncode

    assert run("test_a.py::test_first", "test_b.py", "-k", "first") == ("ab", 0)
    assert run(FAILS="test_b", STOPS="test_c") == ("abc", 2)
    assert run() == ("bc", 0)
    assert run() == ("", 0)
    (tmp_path / "test_b.py").write_text(SCENARIOS + "\n")
    assert run() == ("b", 0)
    assert run(PRODUCT="new") == ("abc", 0)
