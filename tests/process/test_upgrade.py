"""Two builds of the tree in one cluster: allowed commands, joining, and returning to the older build."""

import asyncio
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from tests.process.agents import Agent, formed, get, ready, until, volume
from tests.process.builds import next_build, this_build
from tests.process.clusters import calm, joining, loaded, members, more, quiet, registered
from tests.process.upgrades import OFTEN, cluster, started, turned
from volstore.registry.backup.archive import unpack
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.snapshot import level_of

pytestmark = pytest.mark.xdist_group("builds")  # each process makes builds of its own


async def joined(session: aiohttp.ClientSession, nodes: list[Agent], tree: Path, name: str) -> Agent:
    """A new node of this build, started; the first one adds it, if it may."""
    node = joining(nodes[0].folder, name, nodes[0].http)
    node.flags += OFTEN
    node.tree = tree
    nodes.append(node)
    await asyncio.to_thread(node.start)
    return node


async def describe(session: aiohttp.ClientSession, node: Agent, text: str) -> tuple[int, str, str]:
    """Send a request that needs the next build. Returns status, text and Retry-After."""
    async with session.put(f"{node.url}/v1/namespace/default", json={"Description": text}) as response:
        return response.status, await response.text(), response.headers.get("Retry-After", "")


async def described(session: aiohttp.ClientSession, node: Agent) -> str:
    status, namespace = await get(session, f"{node.url}/v1/namespace/default")
    assert status == 200
    return str(namespace["Description"])


async def ends(node: Agent) -> str:
    """Wait until `node` has stopped by itself, because of a defect or a refusal. Returns its output."""
    assert node.process is not None
    assert await asyncio.to_thread(node.process.wait, 30) == 1
    return node.output()


@pytest.mark.timeout(900)
async def test_a_rolling_upgrade_fails_no_request_and_its_last_step_brings_what_is_new(tmp_path: Path) -> None:
    old, new = this_build(), next_build()
    async with cluster(tmp_path, old, 3) as (nodes, session):
        async with loaded(session, nodes) as load:
            for node in (nodes[0], nodes[0], *nodes):  # the first one goes back once: nothing new was used yet
                await quiet(load, node)
                assert await asyncio.to_thread(node.stop) == 0
                with calm(load):
                    await started(session, nodes, node, new if node.tree == old else old)
                load.dead.discard(node.name)
                await more(load, 40)
                if node.tree == new and (behind := [one for one in nodes if one.tree == old]):
                    status, text, retry_after = await describe(session, node, "not yet")
                    assert (status, bool(retry_after)) == (503, True), text
                    assert f"'{behind[0].name}'" in text
                    assert "upgrade it" in text
            for node in nodes:
                assert (await describe(session, node, f"by {node.name}"))[0] == 200
        assert load.failed == []
        for node in nodes:
            assert load.acknowledged <= await registered(session, node)
            assert await described(session, node) == "by s3"

        # There is no way back now, and the node that tries says so and loses nothing.
        back = nodes[1]
        assert await asyncio.to_thread(back.stop) == 0
        back.tree = old
        back.start()
        assert f"feature level {LEVEL + 1}, and this version of volstore is at {LEVEL}" in (said := await ends(back))
        assert "upgrade this server" in said
        back.tree = new
        back.start()
        await until(partial(ready, session, back), what="its return")
        assert load.acknowledged <= await registered(session, back)


@pytest.mark.timeout(900)
async def test_either_build_joins_a_cluster_of_the_other_until_that_used_what_is_new(tmp_path: Path) -> None:
    old, new = this_build(), next_build()
    async with cluster(tmp_path, old, 1) as (nodes, session):
        first = nodes[0]
        for number in range(100):
            body = {"Volumes": [volume(f"v{number}")]}
            async with session.put(f"{first.url}/v1/volume/csi/v{number}", json=body) as response:
                assert response.status == 200

        newer = await joined(session, nodes, new, "s2")
        await until(partial(ready, session, newer), what="the newer one's vote")
        assert len(await registered(session, newer)) == 100
        status, text, _ = await describe(session, newer, "not yet")
        assert (status, "'s1'" in text) == (503, True), text

        older = await joined(session, nodes, old, "s3")
        await formed(session, nodes)
        assert len(await registered(session, older)) == 100
        await turned(session, nodes, first, new)
        for node in (first, newer):
            status, text, _ = await describe(session, node, "not yet")
            assert (status, "'s3'" in text) == (503, True), text

        # An absent member counts with its last level. A removed one doesn't count.
        assert await asyncio.to_thread(older.stop) == 0
        status, text, _ = await describe(session, newer, "not yet")
        assert (status, "'s3'" in text) == (503, True), text
        async with session.delete(f"{first.url}/v1/operator/raft/peer?id=s3") as response:
            assert response.status == 200, await response.text()
        assert (await describe(session, newer, "now"))[0] == 200
        assert await described(session, first) == "now"

        late = await joined(session, nodes, old, "s4")
        await until(lambda: "upgrade 's4' first" in late.output(), what="the refusal of an older build")
        assert set(await members(session, first)) == {"s1", "s2"}


async def test_a_restarted_server_uses_its_level_while_a_member_is_away(tmp_path: Path) -> None:
    async with cluster(tmp_path, next_build(), 3) as (nodes, session):
        await until(lambda: any("feature_level_adopted" in node.output() for node in nodes), what="the level")
        nodes[2].kill()
        nodes[0].kill()
        nodes[0].start()
        await until(partial(ready, session, nodes[0]), what="its return")
        async with session.get(f"{nodes[0].url}/v1/operator/snapshot") as saved:
            assert level_of_backup(await saved.read()) == LEVEL + 1
        assert (await describe(session, nodes[0], "at once"))[0] == 200


def level_of_backup(packed: bytes) -> int:
    return level_of(unpack(packed)[1])
