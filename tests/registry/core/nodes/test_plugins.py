"""Plugins' dates: kept once a command of the level that keeps them was applied."""

from tests.registry.core.machine import Machine, machine_with_plugin
from volstore.registry.core.nodes.rows import plugin_dates


def test_a_new_plugins_dates_survive_a_snapshot() -> None:
    machine = Machine()
    machine.report("n1", node_plugins=next(machine_with_plugin().state.nodes()).node_plugins)
    (made,) = machine.state.plugins()
    assert plugin_dates(made) == (machine.clock, machine.clock)
    machine.report("n2", node_plugins=next(machine_with_plugin().state.nodes()).node_plugins)
    (moved,) = machine.state.plugins()
    assert plugin_dates(moved) == (plugin_dates(made)[0], machine.clock)
    assert plugin_dates(next(iter(machine.restored().state.plugins()))) == plugin_dates(moved)
