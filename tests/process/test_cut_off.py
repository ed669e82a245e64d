"""Streams and waiting reads of real servers through an election, the loss of the majority, and that of data."""

import asyncio
import shutil

import aiohttp
import pytest

from tests.process.agents import add_plugin, agents, formed, get, until, volume
from tests.registry.api.events.listening import STREAM, Listener
from volstore.registry.server import offline


async def test_they_outlast_an_election_and_end_without_a_majority(tmp_path):
    with agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=120)) as session:

            async def register(id):
                async with session.put(f"{last.url}/v1/volume/csi/{id}", json={"Volumes": [volume(id)]}) as answer:
                    return answer.status == 200 and int(answer.headers["X-Nomad-Index"])

            def wait_after(index):
                return asyncio.create_task(get(session, f"{last.url}/v1/volumes?type=csi&index={index}"))

            for node in nodes:
                node.start()
            lead = await formed(session, nodes)
            last, other = (node for node in nodes if node is not lead)
            await add_plugin(session, last.url)
            index = await register("first")
            async with session.get(f"{last.url}{STREAM}?topic=CSIVolume&index={index + 1}") as response:
                stream, waiting = Listener(response), wait_after(index)
                lead.kill()
                index = await until(lambda: register("second"))
                assert await stream.summaries(1) == [("CSIVolume", "second", "registered")]
                assert (await waiting)[0] == 200

                waiting = wait_after(index)
                other.kill()
                while await stream.told():  # A repeated register may have left a line.
                    pass
                assert await waiting == (503, "No cluster leader")
            assert await get(session, f"{last.url}{STREAM}") == (503, "No cluster leader")

            async def serves():
                async with session.get(f"{last.url}{STREAM}") as response:
                    return response.status == 200

            other.start()
            await until(serves)


@pytest.mark.parametrize("way", ["restore", "recover"])
async def test_a_client_with_a_lost_index_is_told_also_after_more_writes_than_were_lost(tmp_path, way):
    with agents(tmp_path, 1) as (node,):
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=60)) as session:

            async def start():
                node.start()
                await formed(session, [node])

            async def register(prefix, count):
                for id in (f"{prefix}{number}" for number in range(count)):
                    async with session.put(f"{node.url}/v1/volume/csi/{id}", json={"Volumes": [volume(id)]}) as answer:
                        assert answer.status == 200
                return int(answer.headers["X-Nomad-Index"])

            data, copy = tmp_path / node.name, tmp_path / "copy"
            await start()
            await add_plugin(session, node.url)
            await register("kept", 1)
            async with session.get(f"{node.url}/v1/operator/snapshot") as answer:
                backup = await answer.read()
            shutil.copytree(data, copy)
            lost = await register("lost", 20)
            node.kill()
            shutil.rmtree(data)
            if way == "recover":
                await asyncio.to_thread(offline.recover, copy.rename(data))
            await start()
            if way == "restore":
                async with session.put(f"{node.url}/v1/operator/snapshot", data=backup) as answer:
                    assert answer.status == 200
            await register("new", 30)

            assert (await get(session, f"{node.url}/v1/volumes?type=csi&changes=true&index={lost}"))[0] == 410
            assert (await get(session, f"{node.url}/v1/volume/csi/lost0?index={lost}"))[0] == 404
            async with session.get(f"{node.url}{STREAM}?topic=CSIVolume&index={lost + 1}") as response:
                stream = Listener(response)
                first = await stream.told()
                assert "Missed" in first if way == "recover" else first["Events"][0]["Type"] == "SnapshotRestored"
                assert await stream.summaries(1) == [("CSIVolume", "new0", "registered")]
