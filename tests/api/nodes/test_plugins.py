"""A single plugin: dates, and the jobs that run its instances."""

from __future__ import annotations

from tests.http.conftest import Api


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
