"""A resource is named in a few lists. These tests fail if one of them lacks it."""

import gc

from volstore.protocol.topics import TOPICS
from volstore.registry.api.events.topics import READERS
from volstore.registry.api.resources import RESOURCES
from volstore.registry.core.state import State
from volstore.registry.core.store.rows import Rows
from volstore.registry.core.store.tombstones import PLUGIN


def tables_of(state):
    """Every table that records its removals in this state, wherever the state keeps it."""
    return [one for one in gc.get_referrers(state.tombstones) if isinstance(one, Rows)]


def test_each_table_of_a_resource_has_a_place_in_snapshots():
    state = State()
    placed = [stored.table.name for stored in state._stored()]
    assert len(set(placed)) == len(placed)
    assert {table.name for table in tables_of(state)} <= set(placed)


def test_each_table_of_a_resource_is_declared_for_the_api_once():
    """Otherwise the event stream couldn't render its changes. Plugins have a plain table."""
    kinds = [PLUGIN, *(table.kind for table in tables_of(State()))]
    assert sorted(resource.kind for resource in RESOURCES) == sorted(kinds)


def test_the_topics_that_clients_are_told_of_are_the_declared_ones():
    assert sorted(READERS) == list(TOPICS)
