"""A volume's failover by its class and by a create, and who may see and set fence devices."""

from dataclasses import replace

from tests.registry.api.lifecycle.agent import NODE_SECRET, Agent
from tests.registry.http.conftest import SETTINGS, serve


async def test_a_created_volume_follows_its_class_unless_it_has_its_own_setting():
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=10)):
        async with Agent(api).running() as agent:

            async def failover(id):
                return (await agent.admin("GET", f"/v1/volume/csi/{id}/failover"))[1]["Failover"]

            await agent.runs("p", topology={"host": "n1"})
            assert (await agent.admin("PUT", "/v1/class/db", {"PluginID": "p", "Failover": "automatic"}))[0] == 200
            for id, more in (("plain", {}), ("own", {"Failover": "manual"})):
                body = {"Volumes": [{"ID": id, "Class": "db", **more}]}
                status, answer = await agent.admin("PUT", f"/v1/volume/csi/{id}/create", body)
                assert status == 200, answer
            assert (await failover("plain"), await failover("own")) == ("automatic", "manual")
            assert (await agent.admin("PUT", "/v1/class/db", {"PluginID": "p"}))[0] == 200
            assert await failover("plain") == "manual"

            # A node's secret neither overrides its class, nor sets a device.
            first_use = {"Volumes": [{"ID": "new", "Class": "db", "Failover": "automatic"}]}
            for path, body in (
                ("/v1/volume/csi/new/create?if_missing=true", first_use),
                ("/v1/volume/csi/plain/failover", {"Failover": "automatic"}),
                ("/v1/node/n1/fence-device", {"Program": "fence_apc"}),
                ("/v1/operator/failover", {"Paused": True}),
            ):
                assert (await agent.admin("PUT", path, body, NODE_SECRET))[0] == 403, path
