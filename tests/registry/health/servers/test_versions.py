"""Health names each process that still runs an older version, and nothing in a cluster of one version."""

from dataclasses import replace as changed

from msgspec.structs import replace

from tests.registry.core.replicas.cluster import KEY, held, host
from tests.registry.http.cluster_admin import NODE
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.inventories import ReportFindings
from volstore.registry.core.standbys.rows import Findings, Inventory
from volstore.registry.health.servers.problems import Report, judge
from volstore.registry.health.servers.versions import of_versions


def runs(machine, name, agent, plugin, provider="replicated.csi.volstore"):
    report = host(name)
    plugins = {"p": replace(report.node.node_plugins["p"], provider=provider, provider_version=plugin)}
    attributes = report.node.attributes | {"volstore.version": agent}
    machine.done(replace(report, node=replace(report.node, attributes=attributes, node_plugins=plugins)))


def texts(machine, server="0.10.0", later=0):
    servers = [changed(NODE, name="a", version=server)]
    return [notice.text for notice in of_versions(machine.state, servers, machine.clock + later * 10**9)]


def test_servers_node_agents_and_own_plugins_are_named_by_host():
    machine = held(standby=False)
    for name in "ab":
        runs(machine, name, "0.10.0", "0.10.0")
    runs(machine, "c", "0.10.0", "0.1", provider="ebs.csi.aws.com")
    assert texts(machine) == []
    runs(machine, "b", "0.9.0", "0.9.0")
    of_a, of_b = texts(machine, server="0.9.1")
    assert of_a.startswith("a still runs the server of 0.9.1, while others have 0.10.0")
    assert of_b.startswith("b still runs the node agent of 0.9.0 and the plugin p of 0.9.0")
    assert of_b.endswith("run `volstore setup restart` on b")
    machine.done(SetNodeStatus("b", "down"))
    assert texts(machine) == []


def test_the_cure_of_an_unsupported_node_agent_also_stops_a_server_that_was_left_behind():
    machine = held(standby=False)
    runs(machine, "a", "0.6.0", "0.6.0")
    runs(machine, "b", "0.6.0", "0.6.0")
    runs(machine, "c", "0.10.0", "0.10.0")
    of_a, of_b = texts(machine, server="")
    assert "`systemctl stop volstore volstore-node`" in of_a
    assert "`systemctl start volstore volstore-node`" in of_a
    assert "`systemctl stop volstore-node`" in of_b
    assert "`systemctl stop volstore-node`" in texts(machine)[0]


def test_a_run_is_named_by_its_version_or_by_the_lack_of_one():
    machine = held()
    assert texts(machine) == []
    (text,) = texts(machine, later=60)
    assert "a process of 0.7 or older on b" in text
    assert "`systemctl restart volstore-run-v` on b" in text
    for version, count in (("0.9.0", 1), ("0.10.0", 0)):
        machine.done(ReportFindings(*KEY, "b", "run", Inventory(), Findings(version=version)))
        assert len(texts(machine, later=60)) == count


def test_refused_settings_are_a_problem():
    server = changed(NODE, reload_fault="unknown key 'colour'")
    (problem,) = (one for one in judge(server, [Report(server.name, server)]).problems if "settings" in one.text)
    assert "has refused new settings: unknown key 'colour'" in problem.text
