"""Reversed pages, filtered pages and lists of changes have the right volumes, and read few others."""

import json
from random import Random

import pytest

from tests.registry.core.machine import fingerprint as seen_as
from tests.registry.core.machine import machine_with_plugin, node, put_node, volume
from volstore.registry.api.volumes import lists
from volstore.registry.api.volumes.lists import Page, VolumeLists
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.state import State
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.queries import VolumeQuery

LAST = chr(0x10FFFF)


@pytest.fixture
def machine():
    made = machine_with_plugin()
    made.done(put_node(node("n2", node_plugins={"p2": seen_as()})))
    made.done(PutNamespace("b"))
    return made


@pytest.fixture
def read(monkeypatch):
    """The volumes that lists read from the state."""
    found = []

    def counting(method):
        return lambda *arguments, **options: (found.append(row) or row for row in method(*arguments, **options))

    for name in ("volumes", "newest_volumes"):
        monkeypatch.setattr(State, name, counting(getattr(State, name)))
    return found


async def listed(state, page):
    answer = await VolumeLists().page(state, page)
    return json.loads(answer.json.raw), answer.next_token


async def test_any_page_is_a_part_of_the_sorted_list(machine, monkeypatch):
    monkeypatch.setattr(lists, "TAKEN", 4)
    monkeypatch.setattr(lists, "_WIDER", 2)
    draw, keys = Random(1), []
    ids = [first + second for first in ("a", "b", LAST) for second in ("", "a", "b", LAST)]
    for key in ((namespace, id) for namespace in ("b", "default") for id in ids):
        keys.append(key)
        row = volume(key[1], namespace=key[0], name=draw.choice("xyy"), plugin_id=draw.choice(("p", "p2")))
        if draw.random() < 0.8:
            machine.state.put_volume(row)
    for _ in range(300):
        query = VolumeQuery(
            draw.choice((None, "b")), draw.choice(("", "", "a", LAST, f"a{LAST}")), draw.choice(("", "p", "p2"))
        )
        name, reverse, start = draw.choice(("", "x")), draw.random() < 0.7, draw.choice((None, draw.choice(keys)))
        visible = None if query.namespace else draw.choice((None, ("b", "default"), ("default",)))
        page = Page(query, start, draw.randrange(6), reverse, name and f"Name == {name}", visible)
        rows = [row for row in machine.state.oldest_volumes() if query.matches(row) and name in ("", row.name)]
        wanted = sorted(((row.namespace, row.id) for row in rows), reverse=reverse)
        wanted = [key for key in wanted if start is None or (key <= start if reverse else key >= start)]
        wanted = [key for key in wanted if visible is None or key[0] in visible]
        items, token = await listed(machine.state, page)
        assert [(item["Namespace"], item["ID"]) for item in items] == wanted[: page.size or None], page
        assert token == (".".join(wanted[page.size]) if 0 < page.size < len(wanted) else ""), page


@pytest.mark.parametrize(("reverse", "filter"), [(True, ""), (False, "Name == n0"), (True, "Name == n0")])
async def test_a_page_reads_only_the_volumes_near_it(machine, read, reverse, filter):
    machine.state.add_volumes([volume(f"v{number:03}", name=f"n{number % 3}") for number in range(400)])
    items, _ = await listed(machine.state, Page(VolumeQuery("default"), ("default", "v200"), 5, reverse, filter))
    assert (len(items), len(read) <= 41) == (5, True)


@pytest.mark.parametrize("is_loaded", [False, True])
async def test_changes_are_found_without_a_walk_unless_a_snapshot_has_hidden_them(machine, read, is_loaded):
    machine.register(*(volume(f"v{number:02}") for number in range(30)), volume("other", plugin_id="p2"))
    since = machine.state.index
    machine.register(volume("v07", name="new"))
    machine.done(DeregisterVolume("default", "v08"))
    machine.done(put_node(node("n3", node_plugins={"p2": seen_as()})))
    state = (machine.restored() if is_loaded else machine).state
    read.clear()
    changes, _ = await listed(state, Page(VolumeQuery("default"), since=since))
    assert [[item["ID"] for item in changes[part]] for part in ("Changed", "Removed")] == [["other", "v07"], ["v08"]]
    assert (len(read) > 1) == is_loaded
