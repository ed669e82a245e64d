"""A node's facts about its own host."""

from tests.registry.http.conftest import Api


async def test_the_host_tells_its_system_disk_and_memory(api: Api) -> None:
    _, _, host = await api.get("/v1/agent/host")
    assert host["AgentID"] == "server1"
    assert host["HostData"]["OS"].startswith("Linux ")
    (disk,) = host["HostData"]["Disk"].values()
    assert disk["DiskMB"] >= disk["UsedMB"] > 0
    _, _, stats = await api.get("/v1/client/stats")
    memory = stats["Memory"]
    assert memory["Total"] == memory["Used"] + memory["Available"]
    assert stats["Uptime"] > 0


async def test_another_hosts_figures_are_not_made_up(api: Api) -> None:
    status, _, text = await api.get("/v1/client/stats?node_id=n1")
    assert (status, text[:24]) == (404, "volstore doesn't ask its")


async def test_each_server_tells_of_its_own_host_only(api: Api) -> None:
    """`nomad operator debug` asks for each server by its name."""
    assert (await api.get("/v1/agent/host?server_id=server1.global"))[0] == 200
    status, _, text = await api.get("/v1/agent/host?server_id=server2")
    assert (status, text) == (400, 'this is server1: ask "server2" itself for its host')
