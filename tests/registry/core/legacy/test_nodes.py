"""Reports of nodes before level 3."""

import pytest

from tests.registry.core.legacy.machine import Machine, machine_with_plugin
from tests.registry.core.machine import SECOND, controller, fingerprint, volume
from volstore.registry.api.volumes.histories import Forgotten, as_of, changes_of
from volstore.registry.core.legacy.commands import (
    PutAclTokenV1,
    RegisterVolumesV2,
)
from volstore.registry.core.nodes.rows import DatedPlugin, Plugin, plugin_dates
from volstore.registry.core.volumes.commands import DeregisterVolume


def test_the_latest_controller_fingerprint_decides_and_node_fingerprints_do_not() -> None:
    machine = Machine()
    machine.report("n1", controller_plugins={"p": controller()})
    machine.report("n2", node_plugins={"p": fingerprint()})
    assert machine.plugin("p").controller_required
    machine.report("n3", controller_plugins={"p": fingerprint()})
    assert not machine.plugin("p").controller_required


def test_a_plugin_has_dates_from_the_level_on_that_keeps_them() -> None:
    machine = machine_with_plugin()
    old = next(iter(machine.state.plugins()))
    assert (type(old), plugin_dates(old)) == (Plugin, (0, 0))
    machine.done(RegisterVolumesV2((volume(),)))
    machine.report("late", node_plugins=next(machine.state.nodes()).node_plugins)
    moved = machine.plugin(old.id)
    assert isinstance(moved, DatedPlugin)
    assert plugin_dates(moved) == (0, machine.clock)
    later = machine.clock
    machine.report("late", node_plugins={})
    assert plugin_dates(machine.plugin(old.id))[1] > later


def merged(machine: Machine, *ids: str, **fields: object) -> None:
    machine.done(RegisterVolumesV2(tuple(volume(id, **fields) for id in ids)))


def test_history_begins_with_the_first_command_of_level_three() -> None:
    machine = machine_with_plugin()
    machine.register(volume("old"))
    assert len(machine.state.recorder.table) == 0
    merged(machine, "v")
    machine.done(DeregisterVolume("default", "old"))
    (change,) = changes_of(machine.state, "default", "old")
    assert (change.gone, change.row and change.row.name) == (True, "old")
    with pytest.raises(Forgotten):
        as_of(machine.state, "default", "old", 2)


def token(machine: Machine, accessor: str, ttl: int = 0, *, time: int | None = None) -> None:
    command = PutAclTokenV1(accessor, b"hash of " + accessor.encode(), accessor, "management", ttl=ttl)
    assert machine.do(command, time=time).status == 200


def test_before_the_first_measure_there_is_no_trace_of_it_in_the_state() -> None:
    machine = Machine()
    machine.report("n1", status="down")
    token(machine, "t", 100 * SECOND)
    assert "timers" not in [name for name, _ in machine.fsm.capture().header.tables]
    assert machine.state.level == 1
