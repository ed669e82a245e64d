"""A volume that no node can reach is a problem, also while its plugin is healthy on other nodes."""

from tests.problems import of_registry, of_volume
from tests.registry.core.machine import Machine, fingerprint, node, put_node, put_volumes, volume
from volstore.registry.core.attachments.reach import has_no_host
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.volumes.rows import Topology


def host(id, *, healthy=True, **segments):
    info = NodeInfo(accessible_topology=Topology(segments) if segments else None)
    return put_node(node(id, name=f"host-{id}", node_plugins={"p": fingerprint(healthy=healthy, node_info=info)}))


def two_hosts():
    machine = Machine()
    machine.done(host("n1", Node="one", zone="z"))
    machine.done(host("n2", node="two", zone="z"))
    on_one = (Topology({"node": "one"}),)
    either = (Topology({"node": "one"}), Topology({"node": "two", "zone": "z"}))
    rows = (volume("v", topologies=on_one), volume("w", topologies=on_one), volume("x", topologies=either), volume("y"))
    machine.done(put_volumes("default", rows))
    return machine


def texts(machine):
    return [problem.text for problem in of_registry(machine.state, 0)]


def test_volumes_are_unreachable_while_their_only_host_is_down_and_after_it_is_removed():
    machine = two_hosts()
    assert texts(machine) == []
    machine.done(SetNodeStatus("n1", "down"))
    (text,) = texts(machine)
    assert text.startswith("no node can mount 2 volumes (v, w): plugin p has that storage only on host-n1")
    machine.done(DeleteNode("n1"))
    (text,) = texts(machine)
    assert "no node's plugin p is at node=one" in text

    (own,) = of_volume(machine.state, machine.state.volume("default", "v"), 0)
    assert (own.kind, own.volume_id, "(v, w)" in own.text) == ("volume-unreachable", "v", False)
    assert list(of_volume(machine.state, machine.state.volume("default", "x"), 0)) == []


def test_a_plugin_that_reports_another_place_or_none_strands_its_volumes():
    for segments in ({"node": "renamed"}, {}):
        machine = two_hosts()
        machine.done(host("n1", **segments))
        assert ["(v, w)" in text for text in texts(machine)] == [True]


def test_a_plugin_that_is_healthy_nowhere_is_one_problem():
    machine = two_hosts()
    for id in ("n1", "n2"):
        machine.done(host(id, healthy=False, node=id))
    assert [problem.kind for problem in of_registry(machine.state, 0)] == ["plugin-unhealthy"]


def test_a_disk_has_no_host_only_once_all_its_hosts_are_removed():
    machine = two_hosts()
    for command, lost in ((SetNodeStatus("n1", "down"), []), (DeleteNode("n1"), ["v"])):
        machine.done(command)
        assert [id for id in "vxy" if has_no_host(machine.state, machine.state.volume("default", id))] == lost
