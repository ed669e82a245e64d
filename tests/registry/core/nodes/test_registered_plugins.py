"""A registered plugin is known without nodes, for good, and is in nobody's way when nodes come."""

import pytest

from tests.registry.core.machine import SECOND, Machine, controller, fingerprint, node, put_managed_node, volume
from tests.registry.core.restores.helpers import backup_of, restore
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.nodes.commands import DeleteNode, ReportNode
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.nodes.rows import reported, shows_controller
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.health.checks import Seen, of_cluster
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.server.leader import duties, timekeeping

DAY = 86_400 * SECOND


@pytest.fixture
def machine():
    machine = Machine().measured()
    machine.done(RegisterPlugin("p"))
    assert machine.register(volume()).status == 200
    return machine


def troubled(machine):
    return [problem.plugin_id for problem in of_cluster(Seen(machine.state, Board(b""), StorageBoard(b"")))]


def test_it_outlasts_a_year_a_restart_and_its_last_volume_and_gives_the_leader_no_work(machine):
    machine.state.log_time += 365 * DAY
    machine.pass_(60)
    machine = machine.restored()
    assert not any(duties.steps(machine.state, 1, running=True))
    assert not timekeeping.is_due(machine.state, DAY, DAY)
    assert troubled(machine) == []
    machine.done(DeregisterVolume("default", "v"))
    assert machine.register(volume()).status == 200


def test_a_repeat_changes_nothing_and_a_bad_id_is_refused(machine):
    before = machine.state.plugins()
    machine.done(RegisterPlugin("p"))
    assert machine.do(RegisterPlugin("a b")).status == 400
    assert machine.state.plugins() == before


def test_the_first_node_decides_all_about_the_plugin_and_older_volumes_can_still_be_changed(machine):
    machine.done(ReportNode(reported(node(controller_plugins={"p": controller()})), trusted=False))
    plugin = machine.plugin("p")
    assert (plugin.provider, plugin.controller_required, plugin.schedulable) == ("ebs", True, True)
    assert machine.register(volume(context={"a": "b"})).status == 200

    machine.done(DeleteNode("n1"))
    assert not shows_controller(machine.plugin("p"))
    assert machine.register(volume("w")).status == 200
    assert troubled(machine) == []

    machine.report("n2", node_plugins={"p": fingerprint(provider="nfs")})
    assert 'its provider was "ebs" and is "nfs"' in machine.register(volume()).text


def test_health_still_reports_sick_nodes_and_a_class_without_nodes(machine):
    machine.report("n1", node_plugins={"p": fingerprint(healthy=False)})
    assert troubled(machine) == ["p"]
    machine.done(DeleteNode("n1"))
    machine.done(
        PutClass(VolumeClass(name="c", plugin_id="p", capabilities=machine.volume("v").requested_capabilities))
    )
    assert troubled(machine) == ["p"]


def test_a_deregister_removes_no_volume_and_leaves_nothing_behind(machine):
    index = machine.state.index
    machine.done(DeregisterPlugin("p"))
    assert machine.state.plugin_changed_since("p", index)
    assert machine.register(volume("w")).text == "no CSI plugin named: p could be found"
    assert troubled(machine) == ["p"]
    assert machine.do(DeregisterPlugin("p")).status == 404
    machine.done(DeregisterVolume("default", "v"))
    assert machine.state.plugin_rows() == {}


def test_a_deregistered_plugin_stays_while_a_node_reports_it(machine):
    machine.report("n1")
    machine.done(DeregisterPlugin("p"))
    assert machine.plugin("p").schedulable
    assert machine.do(DeregisterPlugin("p")).status == 409


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("has_hosts", [False, True])
def test_a_restore_brings_it_back(machine, is_new, has_hosts):
    backup = backup_of(machine)
    machine.done(DeregisterPlugin("p"))
    machine = Machine().measured() if is_new else machine
    machine.done(RegisterPlugin("later"))
    if has_hosts:
        machine.done(put_managed_node(node(node_plugins={})))
    restore(machine, backup)
    assert [plugin.id for plugin in machine.state.plugins()] == ["p"]
    assert machine.register(volume(), volume("w")).status == 200
