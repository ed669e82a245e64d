"""`make dist`, and the lock file of the program without the tests' tools."""

import os
import re
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.checkout import tracked
from tests.deploy.machines import ROOT


def pinned(lock: str) -> dict[str, str]:
    """Versions by name."""
    return dict(re.findall(r"^([a-z0-9-]+)==([^ ]+)", (ROOT / lock).read_text(), re.MULTILINE))


def test_two_builds_have_the_same_bytes_and_all_that_the_program_needs(tmp_path: Path) -> None:
    sources = tracked("volstore", "cluster")
    builds = [
        subprocess.Popen([sys.executable, ROOT / "deploy/packages/release.py", tmp_path / name], umask=umask)
        for name, umask in (("a", 0o022), ("b", 0o077))
    ]
    assert [build.wait() for build in builds] == [0, 0]
    first, second = ({path.name: path.read_bytes() for path in (tmp_path / name).iterdir()} for name in "ab")
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert sorted(first) == [f"volstore-{version}-py3-none-any.whl", f"volstore-{version}.tar.gz"]
    assert first == second
    (wheel,) = (tmp_path / "a").glob("*.whl")
    packed = set(zipfile.ZipFile(wheel).namelist())
    # The files behind these links are packed.
    links = ("drill/shipped", "shipped/helpers", "shipped/needrestart", "shipped/podman", "shipped/systemd")
    beside = [f"volstore/{link}" for link in links]
    unused = (".md", ".ts")
    assert [name for name in sources if name not in packed and not name.endswith(unused)] == beside
    assert {f"{link}/{file.name}" for link in beside for file in (ROOT / link).iterdir()} <= packed


@pytest.mark.parametrize(("variable", "cause"), [("GIT_DIR", "not a git repository"), ("PATH", "install git")])
def test_a_build_without_a_clone_or_without_git_names_the_cause(tmp_path, variable, cause):
    building = [sys.executable, ROOT / "deploy/packages/release.py", tmp_path / "dist"]
    variables = {**os.environ, "LC_ALL": "C", variable: str(tmp_path)}
    ran = subprocess.run(building, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 1
    assert cause in ran.stderr
    assert "Traceback" not in ran.stderr


def test_the_runtime_lock_has_what_runs_and_no_tools_of_tests() -> None:
    every, runtime = pinned("requirements.lock"), pinned("deploy/packages/runtime.lock")
    assert runtime.items() <= every.items()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = [*project["dependencies"], *project["optional-dependencies"]["s3"]]
    assert {Requirement(line).name for line in needed} <= runtime.keys()
    assert not {Requirement(line).name for line in project["optional-dependencies"]["test"]} & runtime.keys()


def test_make_test_installs_the_tested_versions_and_replaces_nothing_of_make_run() -> None:
    quick = pinned("tests/quick.lock")
    assert pinned("deploy/local/run.lock").items() <= quick.items() <= pinned("requirements.lock").items()


def test_make_run_installs_the_tested_versions_and_no_extras() -> None:
    running, runtime = pinned("deploy/local/run.lock"), pinned("deploy/packages/runtime.lock")
    assert running.items() <= pinned("requirements.lock").items()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert {Requirement(line).name for line in project["dependencies"]} <= running.keys()
    assert running.keys() - runtime.keys() == {"setuptools"}
    assert "botocore" not in running
