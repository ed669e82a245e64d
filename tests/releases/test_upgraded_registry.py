"""A registry without node agents is upgraded from 0.7.1, with secrets, and with a disk that has two writers."""

from tests.process.agents import PLUGIN, digests_agree, volume
from tests.process.builds import BEFORE_0_8, release, this_build
from tests.process.upgrades import cluster, stop_all_and_start

NODES = {"d": "00000001-1111-2222-3333-000000000001", "e": "00000002-1111-2222-3333-000000000002"}
RUNNING = {"ClientStatus": "running", "DesiredStatus": "run"}
SECRETS, OPTIONS = {"password": "one"}, {"FSType": "ext4", "MountFlags": ["noatime"]}


async def test_secrets_stay_and_two_writers_are_named(tmp_path):
    async with cluster(tmp_path, release(BEFORE_0_8), 3) as (servers, session):

        async def ask(server, method, path, body=None, status=200):
            async with session.request(method, f"{server.url}/v1/{path}", json=body) as answer:
                assert answer.status == status, await answer.text()
                return await answer.json() if answer.content_type == "application/json" else await answer.text()

        def given(id, **fields):
            return volume(id, ExternalID="disk", AccessMode="single-node-writer", **fields)

        async def claim(server, id, mode="write", status=200):
            return await ask(server, "PUT", f"volume/csi/{id}/claim", {"AllocationID": id, "Mode": mode}, status)

        for id, node in NODES.items():
            await ask(
                servers[0], "PUT", f"node/{node}", {"CSINodePlugins": {PLUGIN: {"Healthy": True, "Provider": "ebs"}}}
            )
            await ask(servers[0], "PUT", f"allocation/{id}", {"NodeID": node, "JobID": id, **RUNNING})
            await ask(servers[0], "PUT", f"volume/csi/{id}", given(id, Secrets=SECRETS, MountOptions=OPTIONS))
            await claim(servers[0], id)

        await stop_all_and_start(session, servers, this_build())
        for server in servers:
            await ask(server, "PUT", "volume/csi/d", given("d"), 409)
            await ask(server, "PUT", "volumes", {"Volumes": [given("d", Context={"through": server.name})]})
            for other in servers:
                claimed = await claim(other, "d")
                assert (claimed["Secrets"], claimed["MountOptions"]) == (SECRETS, OPTIONS)
                await claim(other, "e")
            await digests_agree(session, servers)

        async def written_twice():
            async with session.get(f"{servers[0].url}/v1/operator/health") as answer:
                return (await answer.text()).count('\\"disk\\" has two writers')

        assert await written_twice()
        await claim(servers[0], "e", "release")
        await claim(servers[0], "e", status=409)
        assert not await written_twice()
