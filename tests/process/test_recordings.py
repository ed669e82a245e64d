"""The story of three real Nomad servers, replayed by three real agents."""

from functools import partial
from pathlib import Path

import aiohttp

from tests.process.agents import agents, formed, ready, until
from tests.replay import Replay, Step


async def _knows_its_leader(session: aiohttp.ClientSession, url: str) -> bool:
    async with session.get(f"{url}/v1/volumes?type=csi&stale") as response:
        return response.headers.get("X-Nomad-KnownLeader") == "true"


async def test_the_cluster_story_goes_as_recorded(tmp_path: Path) -> None:
    with agents(tmp_path, 3, "--heartbeat-grace=1h") as nodes:

        async def kill(_replay: Replay, _session: aiohttp.ClientSession, step: Step) -> None:
            for place in step["servers"]:
                nodes[place].kill()
            # The one that is left may have led; the story goes on when it has noticed.
            async with aiohttp.ClientSession() as session:

                async def alone() -> bool:
                    return not await ready(session, nodes[2])

                await until(alone, what="a node that knows no leader")

        async def lead(_replay: Replay, session: aiohttp.ClientSession, step: Step) -> None:
            chosen = nodes[step["server"]]
            url = f"{nodes[0].url}/v1/operator/raft/transfer-leadership?id={chosen.name}"
            async with session.put(url) as response:
                assert response.status == 200, await response.text()
            # A member that has only led so far knows the age of its state once the new leader has told it.
            for node in nodes:
                await until(partial(_knows_its_leader, session, node.url), what=f"{node.name}'s new leader")

        async with aiohttp.ClientSession() as session:
            for node in nodes:
                node.start()
            await formed(session, nodes)
        replay = Replay([node.url for node in nodes], others={"kill": kill, "leader": lead})
        assert await replay.file("cluster.jsonl") == []
        assert replay.comparison.compared > 40
