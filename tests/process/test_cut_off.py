"""Streams and waiting reads of real servers: they outlast an election, but not the loss of the majority."""

import asyncio

import aiohttp

from tests.http.stream.listening import STREAM, Listener
from tests.process.agents import add_plugin, agents, formed, get, until, volume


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
