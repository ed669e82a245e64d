"""Volumes that the registers of earlier levels have stored."""

from tests.registry.core.machine import (
    machine_with_plugin,
)
from tests.registry.core.volumes.helpers import FULL, ZONE_A, but, merge
from volstore.registry.core.legacy.commands import RegisterVolumesV1, RegisterVolumesV2
from volstore.registry.core.volumes.rows import (
    Volume,
    dates,
)


def test_a_volume_from_before_is_given_the_topologies_that_it_asked_for_and_dates() -> None:
    machine = machine_with_plugin()
    machine.done(RegisterVolumesV1("default", (FULL,)))
    assert (machine.volume("v").topologies, dates(machine.volume("v"))) == ((), (0, 0))
    assert merge(machine, FULL) == (200, "")
    assert machine.volume("v").topologies == ZONE_A.required
    assert dates(machine.volume("v")) == (0, machine.clock)
    assert machine.restored().volume("v") == machine.volume("v")


def test_a_row_of_the_first_level_keeps_its_bytes_beside_those_of_the_second() -> None:
    machine = machine_with_plugin()
    machine.done(RegisterVolumesV1("default", (FULL,)))
    first = machine.state._volumes.table.frames["default", "v"]
    assert merge(machine, but(FULL, id="w")) == (200, "")
    assert machine.state._volumes.table.frames["default", "v"] == first
    restored = machine.restored()
    assert type(restored.volume("v")) is Volume
    assert restored.volume("w") == machine.volume("w")
    assert restored.fsm.digest() == machine.fsm.digest()


def test_the_register_of_level_3_refuses_a_volume_with_two_sources() -> None:
    outcome = machine_with_plugin(3).do(RegisterVolumesV2((but(FULL, snapshot_id="s"),)))
    assert (outcome.status, outcome.text) == (400, "validation: only one of snapshot_id and clone_id is allowed")
