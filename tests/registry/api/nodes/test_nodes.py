"""Nodes report themselves and their plugins, and plugins are what their nodes make them."""

from typing import Any
from urllib.parse import urlencode

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.routes import API
from volstore.registry.api.nodes.endpoints import NO_NODES

SECRET = "00000000-aaaa-bbbb-cccc-000000000000"
FINGERPRINT: dict[str, Any] = {
    "PluginID": "p",
    "AllocID": "alloc",
    "Healthy": True,
    "HealthDescription": "well",
    "UpdateTime": "2023-11-14T22:13:20.5+01:00",
    "Provider": "ebs",
    "ProviderVersion": "1.0",
    "RequiresControllerPlugin": True,
    "RequiresTopologies": True,
}
CONTROLLER = {
    **FINGERPRINT,
    "ControllerInfo": {
        "SupportsAttachDetach": True,
        "SupportsClone": True,
        "SupportsCondition": False,
        "SupportsCreateDelete": True,
        "SupportsCreateDeleteSnapshot": True,
        "SupportsExpand": False,
        "SupportsGet": True,
        "SupportsGetCapacity": False,
        "SupportsListSnapshots": True,
        "SupportsListVolumes": False,
        "SupportsListVolumesAttachedNodes": True,
        "SupportsReadOnlyAttach": False,
    },
}
NODE = {
    **FINGERPRINT,
    "NodeInfo": {
        "ID": "inside",
        "MaxVolumes": 64,
        "AccessibleTopology": {"Segments": {"zone": "a"}},
        "RequiresNodeStageVolume": True,
        "SupportsCondition": True,
        "SupportsExpand": False,
        "SupportsStats": True,
    },
}
_SIZES = {"Cpu": {"CpuShares": 4000}, "Memory": {"MemoryMB": 2048}, "Disk": {"DiskMB": 9000}}
REPORT = {
    "ID": "n1",
    "Name": "first",
    "Datacenter": "dc1",
    "NodeClass": "fast",
    "SecretID": SECRET,
    "Status": "ready",
    "CSIControllerPlugins": {"p": CONTROLLER},
    "CSINodePlugins": {"p": NODE},
    "NodePool": "gpu",
    "HTTPAddr": "[fd00::1]:4646",
    "TLSEnabled": True,
    "Attributes": {"os.name": "debian", "kernel.name": "linux", "nomad.version": "2.0.5"},
    "Meta": {"rack": "r1"},
    "Links": {"aws.ec2": "i-1"},
    "HostVolumes": {"data": {"ID": "", "Name": "data", "Path": "/srv/data", "ReadOnly": True}},
    "Drivers": {"exec": {"Detected": True, "Healthy": True, "UpdateTime": None}},
    "HostNetworks": {"public": {"CIDR": "10.0.0.0/8", "Interface": "eth0"}},
    "NodeResources": _SIZES,
    "ReservedResources": _SIZES,
    "Resources": {"CPU": 4000, "MemoryMB": 2048, "DiskMB": 9000, "IOPS": 0},
    "Reserved": {"CPU": 1, "MemoryMB": 2, "DiskMB": 3, "IOPS": 0},
    "CgroupParent": "nomad.slice",
    "NodeMaxAllocs": 7,
    "GCVolumesOnNodeGC": True,
}


async def test_a_report_is_given_back_field_by_field_but_for_its_secret(api: Api) -> None:
    for body in (REPORT, {"Node": REPORT}):
        status, headers, answer = await api.do("PUT", "/v1/node/n1", json=body)
        assert status == 200
        index = int(headers["X-Nomad-Index"])
        ttl = answer.pop("HeartbeatTTL")
        assert 10e9 <= ttl < 20e9
        assert answer == {"Index": index, "NodeModifyIndex": index, "NumNodes": 1}
        _, _, node = await api.get("/v1/node/n1")
        assert {key: node[key] for key in REPORT} == {**REPORT, "SecretID": ""}
    _, _, (item,) = await api.get("/v1/nodes")
    assert (item["ID"], item["Status"], item["NodeClass"], item["Datacenter"]) == ("n1", "ready", "fast", "dc1")
    assert (item["Address"], item["Version"], item["NodePool"]) == ("fd00::1", "2.0.5", "gpu")
    assert (item["HostVolumes"], item["Drivers"]) == (REPORT["HostVolumes"], REPORT["Drivers"])
    assert item.keys().isdisjoint({"Attributes", "NodeResources", "ReservedResources"})
    assert SECRET not in str((await api.get("/v1/nodes"))[2]) + str(node)


async def test_a_list_shows_systems_and_resources_to_those_who_ask(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    _, _, (item,) = await api.get("/v1/nodes?os=true&resources=true")
    assert item["Attributes"] == {"os.name": "debian"}
    assert (item["NodeResources"], item["ReservedResources"]) == (_SIZES, _SIZES)
    status, _, text = await api.get("/v1/nodes?os=perhaps")
    assert (status, text.startswith("Failed to parse node list fields: ")) == (400, True)


async def test_a_node_that_reports_little_shows_what_clients_read_without_looking(api: Api) -> None:
    """`nomad node status` ends in a panic where one of these is null."""
    await api.do("PUT", "/v1/node/n1", json={"Name": "n"})
    _, _, node = await api.get("/v1/node/n1")
    assert (node["NodePool"], node["SchedulingEligibility"], node["DrainStrategy"]) == ("default", "eligible", None)
    for name in ("Resources", "Reserved"):
        assert node[name] == {"CPU": 0, "MemoryMB": 0, "DiskMB": 0, "IOPS": 0}
    for name in ("NodeResources", "ReservedResources"):
        assert node[name] == {"Cpu": {"CpuShares": 0}, "Memory": {"MemoryMB": 0}, "Disk": {"DiskMB": 0}}


async def test_nodes_are_filtered_by_what_they_report(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    await api.do("PUT", "/v1/node/n2", json={"Name": "other"})
    for expression in ("NodePool == gpu", 'Attributes["os.name"] == debian', "data in HostVolumes", "Meta.rack == r1"):
        status, _, found = await api.get(f"/v1/nodes?{urlencode({'filter': expression})}")
        assert (status, [node["ID"] for node in found]) == (200, ["n1"]), expression


@pytest.mark.parametrize(
    ("body", "fault"),
    [
        ({}, "the body says nothing of node n1"),
        ({"Attributes": {"a": 1}}, "Attributes.a: expected a string"),
        ({"Attributes": {str(n): "" for n in range(1001)}}, "Attributes: 1001 keys are too many"),
        ({"Meta": {"a": "x" * 4097}}, "Meta.a: 4097 bytes are too long"),
        ({"HostVolumes": {"a": {"Path": 1}}}, "HostVolumes.a.Path: expected a string"),
        ({"HostVolumes": {"a": {"Paht": "/x"}}}, "HostVolumes.a.Paht: unknown field"),
        ({"Drivers": {"exec": {"UpdateTime": "now"}}}, "Drivers.exec.UpdateTime: expected a time"),
        ({"NodeResources": {"Cpu": {"CpuShares": "x"}}}, "NodeResources.Cpu.CpuShares: expected a number"),
        ({"Resources": {"cpu": 1}}, "Resources.cpu: Go's clients would take it for CPU"),
    ],
)
async def test_a_report_that_clients_could_not_read_back_is_refused(api: Api, body: Any, fault: str) -> None:
    status, _, text = await api.do("PUT", "/v1/node/n1", json=body)
    assert (status, fault in text) == (400, True), text
    assert (await api.get("/v1/node/n1"))[0] == 404


async def test_a_plugin_shows_its_instances_by_node(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    _, _, plugin = await api.get("/v1/plugin/csi/p")
    assert plugin["Controllers"] == {"n1": CONTROLLER}
    assert plugin["Nodes"] == {"n1": NODE}
    counts = ("ControllersHealthy", "ControllersExpected", "NodesHealthy", "NodesExpected")
    assert [plugin[count] for count in counts] == [1, 1, 1, 1]
    assert (plugin["Version"], plugin["ControllerRequired"]) == ("1.0", True)
    status, _, answer = await api.do("PUT", "/v1/node/n1/status", json={"Status": "down"})
    assert (status, answer["NumNodes"]) == (200, 1)
    _, _, plugin = await api.get("/v1/plugin/csi/p")
    assert plugin["Nodes"] == {"n1": {**NODE, "Healthy": False}}
    assert [plugin[count] for count in counts] == [0, 1, 0, 1]


async def test_a_field_that_a_report_leaves_out_has_the_value_that_clients_expect(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json={"CSINodePlugins": {"p": {}}})
    _, _, plugin = await api.get("/v1/plugin/csi/p")
    seen = plugin["Nodes"]["n1"]
    assert (seen["UpdateTime"], seen["PluginID"], seen["Healthy"]) == ("0001-01-01T00:00:00Z", "p", False)
    assert "NodeInfo" not in seen
    assert (await api.get("/v1/node/n1"))[2]["Status"] == "initializing"


async def test_another_secret_is_refused(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    for secret in ("other", "", None):
        status, _, text = await api.do("PUT", "/v1/node/n1", json={**REPORT, "SecretID": secret})
        assert (status, text) == (403, "node secret ID does not match. Not registering node.")


async def test_a_node_leaves_with_its_plugins(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    status, headers, answer = await api.do("DELETE", "/v1/node/n1")
    assert (status, answer, headers["X-Nomad-Index"]) == (200, "", "3")
    assert (await api.get("/v1/node/n1"))[::2] == (404, "node not found")
    assert (await api.get("/v1/plugin/csi/p"))[::2] == (404, "plugin not found")
    assert (await api.do("DELETE", "/v1/node/n1"))[::2] == (404, "node not found")
    assert (await api.do("PUT", "/v1/node/n1/status", json={"Status": "down"}))[::2] == (404, "node not found")


async def test_a_thing_without_an_id_is_a_mistake(api: Api) -> None:
    assert (await api.get("/v1/node/"))[::2] == (400, "missing node ID")
    assert (await api.do("PUT", "/v1/node/", json=REPORT))[::2] == (400, "missing node ID")
    assert (await api.get("/v1/plugin/csi/"))[::2] == (400, "missing plugin ID")
    assert (await api.get("/v1/volume/csi/"))[::2] == (400, "missing volume ID")


async def test_nodes_are_listed_by_prefix(api: Api) -> None:
    for id in ("b1", "a1", "a2"):
        await api.report_node(id)
    assert [node["ID"] for node in (await api.get("/v1/nodes"))[2]] == ["a1", "a2", "b1"]
    assert [node["ID"] for node in (await api.get("/v1/nodes?prefix=a"))[2]] == ["a1", "a2"]
    assert (await api.get("/v1/nodes?prefix=zz"))[2] == []


async def test_a_heartbeat_is_answered_as_a_report_is_and_writes_nothing(api: Api) -> None:
    _, _, reported = await api.do("PUT", "/v1/node/n1", json=REPORT)
    for method in ("PUT", "POST"):
        status, headers, answer = await api.do(method, "/v1/node/n1/heartbeat")
        assert (status, answer) == (200, reported)
        assert "X-Nomad-Index" not in headers
    assert api.registry.state.index == reported["Index"]


async def test_a_heartbeat_makes_a_node_ready_that_was_down(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    _, _, down = await api.do("PUT", "/v1/node/n1/status", json={"Status": "down"})
    assert down["HeartbeatTTL"] == 0
    status, _, answer = await api.do("PUT", "/v1/node/n1/heartbeat")
    assert (status, answer["NodeModifyIndex"]) == (200, down["Index"] + 1)
    assert (await api.get("/v1/node/n1"))[2]["Status"] == "ready"
    assert (await api.get("/v1/plugin/csi/p"))[2]["NodesHealthy"] == 1


async def test_a_heartbeat_of_an_unknown_node_tells_it_to_report_itself(api: Api) -> None:
    assert (await api.do("PUT", "/v1/node/n1/heartbeat"))[::2] == (
        404,
        "node not found: report it again, with PUT /v1/node/ID",
    )
    assert (await api.do("PUT", "/v1/node//heartbeat"))[::2] == (400, "missing node ID")


@pytest.mark.usefixtures("no_wait_for_a_leader")
async def test_a_heartbeat_without_a_leader_did_not_count(api: Api) -> None:
    await api.do("PUT", "/v1/node/n1", json=REPORT)
    api.registry.cut_off = True
    status, headers, text = await api.do("PUT", "/v1/node/n1/heartbeat")
    assert (status, text, headers["Retry-After"]) == (503, "No cluster leader", "1")


async def test_the_name_of_a_nodes_subresource_is_no_node_id(api: Api) -> None:
    ends = {route.path.rpartition("/")[2] for route in API if route.path.startswith("/v1/node/{id}/")}
    ends.add("evaluate")  # Nomad's
    assert ends == NO_NODES
    for id in (*ends, "%2E%2E"):
        status, _, text = await api.do("PUT", f"/v1/node/{id}", json={"Name": "x"})
        assert status == 400, (id, text)
    assert (await api.get("/v1/nodes"))[2] == []


async def test_a_nodes_meta_is_where_nomads_command_reads_it(api: Api) -> None:
    meta = {"rack": "r1"}
    await api.do("PUT", "/v1/node/n", json={"Name": "n", "Meta": meta})
    assert (await api.get("/v1/client/metadata?node_id=n"))[::2] == (200, {"Dynamic": {}, "Meta": meta, "Static": meta})
    assert [(await api.get(f"/v1/client/metadata{query}"))[0] for query in ("", "?node_id=other")] == [400, 404]
    status, _, text = await api.do("POST", "/v1/client/metadata", json={"NodeID": "n", "Meta": {"rack": "r2"}})
    assert (status, "--meta KEY=VALUE" in text) == (501, True)
