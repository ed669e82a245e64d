"""Plugins' dates: kept once a command of the level that keeps them was applied."""

from __future__ import annotations

from tests.core.machine import Machine, machine_with_plugin, volume
from volstore.core.model import DatedPlugin, Plugin, dates
from volstore.core.volumes.commands import MergeVolumes


def test_a_plugin_has_dates_from_the_level_on_that_keeps_them() -> None:
    machine = machine_with_plugin()
    old = next(iter(machine.state.plugins()))
    assert (type(old), dates(old)) == (Plugin, (0, 0))
    machine.done(MergeVolumes((volume(),)))
    machine.report("late", node_plugins=next(machine.state.nodes()).node_plugins)
    moved = machine.plugin(old.id)
    assert isinstance(moved, DatedPlugin)
    assert dates(moved) == (0, machine.clock)
    later = machine.clock
    machine.report("late", node_plugins={})
    assert dates(machine.plugin(old.id))[1] > later


def test_a_new_plugins_dates_survive_a_snapshot() -> None:
    machine = Machine()
    machine.state.level = 3
    machine.report("n1", node_plugins=next(machine_with_plugin().state.nodes()).node_plugins)
    (made,) = machine.state.plugins()
    assert dates(made) == (machine.clock, machine.clock)
    machine.report("n2", node_plugins=next(machine_with_plugin().state.nodes()).node_plugins)
    (moved,) = machine.state.plugins()
    assert dates(moved) == (dates(made)[0], machine.clock)
    assert dates(next(iter(machine.restored().state.plugins()))) == dates(moved)
