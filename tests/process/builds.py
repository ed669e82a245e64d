"""Other builds: the releases, and copies of this tree as it is and of the next level, with a command of its own."""

import atexit
import shutil
import subprocess
import tempfile
import tomllib
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.releases.trees import check_out
from volstore.registry.core.store.levels import FLOOR, LEVEL

HERE = Path(__file__).parents[2]


class Release(NamedTuple):
    version: str
    commit: str
    level: int


RELEASES = (
    Release("0.1.0", "a31797f", 1),
    Release("0.1.1", "1db1853f", 8),
    Release("0.2.0", "cc3796d3", 9),
    Release("0.3.0", "91cd7c68", 10),
    Release("0.4.0", "9c88811d", 11),
    Release("0.5.0", "3325e9e6", 12),
    Release("0.6.0", "92799699", 13),
    Release("0.7.0", "340bdfb5", 14),
    Release("0.7.1", "8597ea1c", 14),
    Release("0.8.0", "b7279a16", 15),
)
"""All releases, oldest first. A release may have the same feature level as its predecessor."""
VERSION = tomllib.loads((HERE / "pyproject.toml").read_text())["project"]["version"]
FIRST_RELEASE, LAST_RELEASE = RELEASES[0].commit, RELEASES[-1].commit
OLDER_RELEASES = [one.commit for one in RELEASES if one.version != VERSION]
"""The releases from which this tree is an upgrade. The last release is left out while this tree is that release."""
PREVIOUS_RELEASE = OLDER_RELEASES[-1]
PEERS = [one.commit for one in RELEASES if one.commit in OLDER_RELEASES and one.level >= FLOOR]
"""The older releases that may run beside this tree."""
TOO_OLD = [one.commit for one in RELEASES if one.level < FLOOR]
"""The releases of which only the data must still open."""
BEFORE_0_8 = "8597ea1c"
"""The last release that left unchecked services, copies outside the tunnel, and unencrypted uploads of backups."""
OF_THIS_LEVEL = [one.commit for one in RELEASES if one.commit in OLDER_RELEASES and one.level == LEVEL]
"""The older releases to which an owner can go back from this tree."""
OPEN_LEVEL = max(LEVEL, RELEASES[-1].level + 1)
"""The level that a new command or fact gets. It is above LEVEL while this tree has the last release's level."""

_OFTEN = {"cluster/member/applier.py": [("MARK_EVERY = 1024", "MARK_EVERY = 16")]}
"""Members compare their states every few entries: a difference between builds can't hide in a short test."""

_OPEN = {"volstore/registry/core/store/levels.py": [(f"LEVEL = {LEVEL}\n", f"LEVEL = {OPEN_LEVEL}\n")]}

_DESCRIBE = f"""
class DescribeNamespace(Command, frozen=True, tag="describe-namespace"):
    name: str
    description: str


Declaration(
    DescribeNamespace,
    apply=lambda state, command: put_namespace(state, command.name, command.description),
    level={LEVEL + 1},
    may=management_only,
    cause=REQUEST,
    cost=None,
    quota=None,
    names=lambda command: [command.name],
    fresh_time=None,
)


"""
_NEXT = {
    "volstore/registry/core/store/levels.py": [(f"LEVEL = {LEVEL}\n", f"LEVEL = {LEVEL + 1}\n")],
    "volstore/registry/core/namespaces/commands.py": [("class DeleteNamespace(", _DESCRIBE + "class DeleteNamespace(")],
    "volstore/registry/api/namespaces.py": [
        ("import DeleteNamespace, ", "import DeleteNamespace, DescribeNamespace, "),
        (
            "    return command\n",
            "    return DescribeNamespace(command.name, command.description) if command.description else command\n",
        ),
    ],
}
"""In the next build, a namespace's description takes a command that this one doesn't know."""


@cache
def release(commit: str) -> Path:
    """The code of a release, from git's history. The release reports its own version, and not the installed one."""
    try:
        tree = check_out(commit, _folder(), "cluster", "volstore")
    except FileNotFoundError, subprocess.CalledProcessError:
        pytest.skip(f"there is no git, or no commit {commit} in its history")
    (version,) = (one.version for one in RELEASES if one.commit == commit)
    (about := tree / f"volstore-{version}.dist-info").mkdir()
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: volstore\nVersion: {version}\n")
    return tree


@cache
def this_build() -> Path:
    return _copy(_OFTEN)


@cache
def next_build() -> Path:
    return _copy(_OFTEN, _NEXT)


@cache
def mended_build() -> Path:
    """This tree with a mend that needs no new level. It stands in for a later release of this tree's level."""
    mend = {"volstore/registry/server/leader/duties.py": [("\nSWEEP_EVERY = ", "\nSWEEP_EVERY = 0.5 * ")]}
    return _copy(_OFTEN, mend)


def at_the_open_level() -> Path:
    """A new copy of this tree, in which LEVEL is raised if the guide demands that before a change."""
    return _copy(_OPEN)


def with_a_new_fact() -> Path:
    """This tree after the guide's recipe for a fact was followed."""
    new_fact = f'FACTS = (\n    Fact("note", level={OPEN_LEVEL}),\n'
    return _copy(_OFTEN, _OPEN, {"volstore/protocol/volume_facts.py": [("\nFACTS = (\n", "\n" + new_fact)]})


def _folder() -> Path:
    """It lasts as long as this process, as tests share it."""
    folder = Path(tempfile.mkdtemp(prefix="volstore-build-"))
    atexit.register(shutil.rmtree, folder)
    return folder


def _copy(*changes: dict[str, list[tuple[str, str]]]) -> Path:
    target = _folder()
    for package in ("cluster", "volstore"):
        # With the bytecode, except for files that another process is writing: otherwise each node compiles all of it.
        shutil.copytree(HERE / package, target / package, ignore=shutil.ignore_patterns("*.pyc.*"))
    for change in changes:
        for name, replacements in change.items():
            text = (target / name).read_text()
            for old, new in replacements:
                assert text.count(old) == 1, f"{name} was to have once: {old}"
                text = text.replace(old, new)
            (target / name).write_text(text)
    return target
