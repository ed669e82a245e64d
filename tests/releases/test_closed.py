"""Every release that users are told of has a record, and its feature level is closed.

While a release's level is open, a change of an applier makes servers of that release and of this tree disagree.
"""

import re
import tomllib

import pytest

from tests.process.builds import LAST_RELEASE
from tests.releases import trees
from volstore.core.store.levels import LEVEL

CURE = 'follow "Record a release" in CONTRIBUTING.md'


def releases_of_the_manual():
    """The version, the commit and the level in each row of the table."""
    section = (trees.HERE / "docs/install.md").read_text().partition("### Releases")[2].partition("\n#")[0]
    rows = [line.split("|")[1:4] for line in section.splitlines() if line.startswith("|")][2:]
    return [tuple(cell.strip() for cell in row) for row in rows]


@pytest.mark.parametrize(("version", "commit", "level"), releases_of_the_manual())
def test_a_release_of_the_manual_is_recorded_and_its_level_is_closed(version, commit, level):
    assert int(level) < LEVEL, CURE
    assert commit in trees.RELEASES, CURE
    assert version != tomllib.loads((trees.HERE / "pyproject.toml").read_text())["project"]["version"], CURE


def test_the_manual_lists_every_release():
    versions, commits, _ = zip(*releases_of_the_manual(), strict=True)
    assert sorted(commits) == trees.RELEASES
    assert commits[-1] == LAST_RELEASE, CURE
    in_changelog = re.findall(r"^## (\d+\.\d+\.\d+)", (trees.HERE / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert set() < set(in_changelog) <= set(versions), CURE
