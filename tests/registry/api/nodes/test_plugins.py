"""A single plugin: dates, and the jobs that run its instances."""

from tests.registry.http.conftest import Api


async def test_a_plugin_shows_its_dates_and_the_jobs_of_its_instances(api: Api) -> None:
    await api.report_node("node-1", AllocID="a1")
    await api.report_node("node-2", AllocID="a2")
    await api.report_node("node-3", AllocID="unknown")
    assert (await api.do("PUT", "/v1/namespace", json={"Name": "storage"}))[0] == 200
    await api.allocate("a1", JobID="ebs-nodes", Namespace="storage")
    await api.allocate("a2", NodeID="node-2", JobID="ebs-nodes", Namespace="storage")
    _, _, plugin = await api.get("/v1/plugin/csi/plugin-id1")
    assert plugin["NodeJobs"] == {"storage": {"ebs-nodes": {"Expected": 2, "ID": "ebs-nodes", "Namespace": "storage"}}}
    assert plugin["ControllerJobs"] == {}
    assert plugin["ModifyTime"] >= plugin["CreateTime"]
    assert plugin["ModifyTime"] > 10**18


async def test_a_plugin_without_hosts_says_to_register_and_deregister_instead(api: Api) -> None:
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": "v", "Name": "v", "PluginID": "bare", "RequestedCapabilities": [modes]}
    assert (await api.do("PUT", "/v1/plugin/csi/bare"))[0] == 200
    created = await api.do("PUT", "/v1/volume/csi/v/create", json={"Volumes": [volume]})
    assert (await api.do("PUT", "/v1/volume/csi/v", json={"Volumes": [volume | {"ExternalID": "e"}]}))[0] == 200
    deleted = await api.do("DELETE", "/v1/volume/csi/v/delete")
    for status, _, text in (created, deleted, await api.get("/v1/volumes/snapshot?plugin_id=bare")):
        assert status == 409
        assert "no healthy controllers for CSI plugin: bare; " in text
        assert text.endswith("volume register or volume deregister, and for an entry of the bin, volume bin forget")

    # Once a host runs the plugin, a missing controller is an outage.
    node = {"CSIControllerPlugins": {"bare": {"Healthy": False, "RequiresControllerPlugin": True}}}
    assert (await api.do("PUT", "/v1/node/node-1", json=node))[0] == 200
    status, _, text = await api.do("DELETE", "/v1/volume/csi/v/delete")
    assert (status, text.endswith("no healthy controllers for CSI plugin: bare")) == (409, True)
    assert (await api.do("DELETE", "/v1/volume/csi/v"))[0] == 200
