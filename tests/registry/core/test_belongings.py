"""Every table says what it belongs to, and its rows go, stay and are compared accordingly."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet
from tests.registry.core.machine import Machine
from volstore.registry.backup.differences import differences
from volstore.registry.core.belongings import DECLARED, TABLES, WORLD, OfVolume
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume

FACTS = {"failover": "manual", "snapshot_schedule": "every 6h, kept for 24h", "protected": "false"}


def test_every_table_is_listed_in_belongings():
    stored = sorted(stored.table.name for stored in State()._stored())
    assert sorted(entry.table for entry in TABLES) == stored, "list your table in volstore/registry/core/belongings.py"


@pytest.mark.parametrize("entry", TABLES, ids=lambda entry: entry.table)
def test_every_table_says_whether_a_restore_brings_it_back(entry):
    assert entry.content in (DECLARED, WORLD)
    assert entry.content is WORLD or entry.compared, "the preview of a restore must show a table that it changes"


def test_a_removed_volume_leaves_no_row_in_the_tables_of_volumes():
    fleet = Fleet()
    fleet.create()
    before = State.restored([fleet.backup()])
    fleet.done(SetFacts("default", "v", FACTS))
    assert {found.kind for found in differences(before, fleet.state)} == {
        "volume's failover",
        "schedule",
        "volume's facts",
    }
    fleet.done(DeregisterVolume("default", "v"))
    assert not {entry.table for entry in TABLES if isinstance(entry, OfVolume)} & fleet.state.counts().keys()


@pytest.mark.parametrize(("level", "status"), [(9, 200), (LEVEL, 409)])
def test_a_host_volume_keeps_its_namespace_from_level_10_on(level, status):
    machine = Machine(level)
    machine.done(PutNamespace("lab"))
    machine.state.host_volumes.put(HostVolume(id="h", namespace="lab", name="h", node_id="n1"))
    assert machine.do(DeleteNamespace("lab")).status == status
