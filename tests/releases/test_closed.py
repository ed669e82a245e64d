"""Every release that users are told of has a record, and its feature level is closed.

Only a release's own code may have that release's level. With any other code, a changed applier could make servers of
the release and of this tree disagree.
"""

import re
import subprocess
import tomllib

import pytest

from tests.process.builds import OPEN_LEVEL, RELEASED_LEVELS
from tests.releases import trees
from volstore.core.store.levels import LEVEL

CURE = 'follow "Record a release" in CONTRIBUTING.md'


def releases_of_the_manual():
    """The version, the commit and the level in each row of the table."""
    section = (trees.HERE / "docs/install.md").read_text().partition("### Releases")[2].partition("\n#")[0]
    rows = [line.split("|")[1:4] for line in section.splitlines() if line.startswith("|")][2:]
    return [tuple(cell.strip() for cell in row) for row in rows]


def code_changed_since(commit):
    """The files of code in which the working tree differs from the commit, including those that git doesn't track."""

    def files(*arguments):
        command = ["git", "-C", trees.HERE, *arguments, "--", "volstore", "cluster", ":(exclude)*.md"]
        return subprocess.check_output(command, text=True).splitlines()

    return files("diff", "--name-only", commit) + files("ls-files", "--others", "--exclude-standard")


@pytest.mark.parametrize(("version", "commit", "level"), releases_of_the_manual())
def test_a_release_of_the_manual_is_recorded_and_its_level_is_closed(version, commit, level):
    assert commit in trees.RELEASES, CURE
    our_version = tomllib.loads((trees.HERE / "pyproject.toml").read_text())["project"]["version"]
    if int(level) >= LEVEL or version == our_version:
        assert code_changed_since(commit) == [], (
            f"the code differs from release {version}: set LEVEL to {OPEN_LEVEL} in volstore/core/store/levels.py, and "
            'raise the version in pyproject.toml, as "The first change after a release" in CONTRIBUTING.md says'
        )


def test_the_manual_lists_every_release():
    versions, commits, levels = zip(*releases_of_the_manual(), strict=True)
    assert sorted(commits) == trees.RELEASES
    assert list(zip(commits, map(int, levels), strict=True)) == list(RELEASED_LEVELS.items()), CURE
    in_changelog = re.findall(r"^## (\d+\.\d+\.\d+)", (trees.HERE / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert set() < set(in_changelog) <= set(versions), CURE
