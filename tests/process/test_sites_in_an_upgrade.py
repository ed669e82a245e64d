"""Learners, switches and takeovers beside servers of 0.8, which know none of them."""

import asyncio

import pytest

from tests.process.agents import get, until
from tests.process.builds import PEERS, release, this_build
from tests.process.clusters import joining, members
from tests.process.helpers import cli
from tests.process.upgrades import cluster, turned

WITHOUT_SITES = "b7279a16"

pytestmark = pytest.mark.skipif(WITHOUT_SITES not in PEERS, reason="0.8 can't run beside this release")


async def test_a_learner_and_a_switch_wait_for_the_end_of_the_upgrade(tmp_path):
    async with cluster(tmp_path, release(WITHOUT_SITES), 3) as (nodes, session):
        voters = list(nodes)
        await turned(session, voters, voters[2], this_build())
        status, text = await get(session, f"{voters[2].url}/v1/operator/raft/promotion")
        assert (status, "finish the upgrade first" in text) == (503, True)

        nodes.append(learner := joining(tmp_path, "s4", voters[0].http, voters[2].http))
        learner.flags.append("--learner")
        await asyncio.to_thread(learner.start)
        await until(lambda: learner.output().count("finish the upgrade first") > 1)
        assert "s4" not in await members(session, voters[0])

        for node in voters[:2]:
            await turned(session, voters, node, this_build())
        await until(lambda: "joined" in learner.output())
        assert not (await members(session, voters[0]))["s4"]["Voter"]


async def test_a_successor_names_a_former_server_of_0_8_and_is_not_resumed_beside_it(tmp_path):
    async with cluster(tmp_path, release(WITHOUT_SITES), 3) as (nodes, session):
        old, lost, survivor = nodes
        await turned(session, nodes, survivor, this_build())

        async def says(path, words):
            return words in str(await get(session, f"{survivor.url}/v1/{path}"))

        async def resume():
            url = f"{survivor.url}/v1/operator/failover?after_restore=true"
            async with session.put(url, json={"Paused": False}) as response:
                return response.status, await response.text()

        old.kill()
        lost.kill()
        await until(lambda: says("operator/raft/promotion", "takeover'"))
        await cli("operator", "promote", "--yes", "--address", survivor.url)
        await asyncio.to_thread(old.start)
        await until(lambda: says("operator/health", "If s1 runs release 0.8, stop it or upgrade it"))
        status, text = await resume()
        assert (status, "s1 answers, and runs an earlier release" in text) == (409, True)

        old.kill()
        old.tree = this_build()
        await asyncio.to_thread(old.start)
        await until(lambda: says("operator/health", "s1 runs, and is retired"))
        assert (await resume())[0] == 200
