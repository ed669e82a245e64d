"""The lists that released commands read never change, as servers of two releases must apply a command alike."""

import json

import pytest

from tests.process.builds import OPEN_LEVEL
from tests.releases import trees
from volstore.protocol.volume_facts import FACTS
from volstore.registry.core.store import levels

RECORDS = {path.parent.name: json.loads(path.read_text()) for path in trees.RECORDS.glob("*/lists.json")}
NEVER_READ = {
    *("ADDRESS", "BYTES", "GROUPED", "HOST", "OF_A_BREAK", "OF_VOLUMES", "PLAIN_NAME", "SHARED", "SIZE", "UNSEEN"),
    "REASONS",  # Appliers read only its keys, which are CAUSES in core/replicas/condition.py.
}
"""Releases up to 0.8 had these lists in frozen files, although no applier read them."""


@pytest.fixture(scope="module")
def present(tmp_path_factory):
    return json.loads(trees.inside(trees.HERE, tmp_path_factory.mktemp("lists"), "lists"))


@pytest.mark.parametrize("release", RECORDS)
def test_each_list_of_a_release_is_still_there_with_the_same_content(release, present):
    """A list may move to another module, such as one in core/legacy/, and may get another name."""
    contents = [content for _, content in present]
    changed = [name for name, content in RECORDS[release] if content not in contents and name not in NEVER_READ]
    assert all(list(content) in contents for name, content in RECORDS[release] if name == "REASONS")
    assert not changed, f"{release} reads these lists in its commands: leave them, and make new ones for a new rule"


def test_each_fact_has_the_level_of_its_release_or_else_the_open_level():
    released = {name: content for lists in RECORDS.values() for name, content in lists if name.startswith("fact ")}
    closed = max(content[0] for content in released.values())
    assert closed < OPEN_LEVEL
    for fact in FACTS:
        assert list(fact[1:5]) == released.get(f"fact {fact.name}", [OPEN_LEVEL, *fact[2:5]]), fact.name
        assert fact.level <= levels.LEVEL, f"raise LEVEL for {fact.name}"
