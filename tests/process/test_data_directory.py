"""Data directories that operators lose, put back or take away, on real agents."""

import asyncio
import shutil
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from tests.process.agents import Agent, add_plugin, agents, free_ports, get, leader, ready, until, volume
from tests.process.clusters import members


async def _write(session: aiohttp.ClientSession, node: Agent, count: int) -> None:
    for number in range(count):
        async with session.put(f"{node.url}/v1/volume/csi/v{number}", json={"Volumes": [volume(f"v{number}")]}) as put:
            assert put.status == 200, await put.text()


pytestmark = pytest.mark.timeout(600)

PATIENT = ("--election-timeout-min", "3s", "--election-timeout-max", "5s")
"""A busy machine mustn't change the leader: another one doesn't know what was acknowledged to the first."""


async def test_a_disk_that_went_back_is_refused_by_name_and_an_empty_one_repairs_it(tmp_path: Path) -> None:
    with agents(tmp_path, 3, *PATIENT) as nodes:
        async with aiohttp.ClientSession() as session:
            for node in nodes:
                node.start()
            for node in nodes:
                await until(partial(ready, session, node), seconds=120, what=f"{node.name}'s start")
            await add_plugin(session, nodes[0].url)
            lead = await leader(session, nodes)
            back = next(node for node in nodes if node is not lead)
            data, old = back.folder / back.name, back.folder / "old"
            back.stop(seconds=120)
            shutil.copytree(data, old)
            back.start()
            await until(partial(ready, session, back), seconds=120, what="the member to be there again")
            await _write(session, back, 30)
            back.stop(seconds=120)
            shutil.rmtree(data)
            shutil.copytree(old, data)
            back.start()

            async def refused() -> str:
                try:
                    status, text = await get(session, f"{back.url}/v1/agent/health/ready")
                except aiohttp.ClientError:
                    return ""
                return text if status == 503 and "went back in time" in text else ""

            reason = await until(refused, seconds=120, what="the refusal")
            assert f"{back.name!r} acknowledged index" in reason
            reason += '. For the commands, see "A lost disk" in docs/setups/recovery.md'
            _status, health = await get(session, f"{lead.url}/v1/operator/health")
            assert f"{back.name} is refused: {reason}" in health["Problems"], health
            for node in (lead, back):
                # Without a connection between them, they ask each other by HTTP.
                _status, health = await get(session, f"{node.url}/v1/operator/health")
                assert f"{back.name} acknowledges nothing: {reason}" in health["Problems"], health
                assert not [one for one in health["Problems"] if "does not answer" in one or "no server leads" in one]
            _status, metrics = await get(session, f"{back.url}/v1/metrics?format=prometheus")
            assert "\nvolstore_raft_fault 1" in metrics
            await until(lambda: "disk_went_back" in back.output())

            back.kill()
            shutil.rmtree(data)
            back.servers, back.flags = [], [*PATIENT, "--join", lead.http]
            back.start()

            async def votes() -> bool:
                found = (await members(session, lead)).get(back.name)
                return found is not None and found["Voter"] and await ready(session, back)

            await until(votes, seconds=120, what="the new disk's vote")


@pytest.mark.parametrize(("folder", "what"), [("", "the data directory"), ("journal", "a file")])
async def test_a_node_whose_data_is_removed_ends_and_says_so(tmp_path: Path, folder: str, what: str) -> None:
    with agents(tmp_path, 1) as nodes:
        node = nodes[0]
        async with aiohttp.ClientSession() as session:
            node.start()
            await until(partial(ready, session, node), seconds=120, what="the start")
        shutil.rmtree(node.folder / node.name / folder)
        assert node.process is not None
        assert await asyncio.to_thread(node.process.wait, 120) == 1
        assert f"{what} of this running server was removed" in node.output()


async def test_a_port_that_is_taken_is_named(tmp_path: Path) -> None:
    with agents(tmp_path, 2) as (one, other):
        other.http = one.http
        one.start()
        async with aiohttp.ClientSession() as session:

            async def answers() -> bool:
                try:
                    return bool(await get(session, f"{one.url}/v1/agent/health/live"))
                except aiohttp.ClientError:
                    return False

            await until(answers, seconds=120)
        other.start()
        assert other.process is not None
        assert await asyncio.to_thread(other.process.wait, 120) != 0
        assert f"can't listen on {one.http} (http_addr): Address already in use" in other.output()


async def test_a_node_that_joins_with_its_disk_from_another_address_is_moved_there(tmp_path: Path) -> None:
    with agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:
            for node in nodes:
                node.start()
            for node in nodes:
                await until(partial(ready, session, node), seconds=120, what=f"{node.name}'s start")
            moves = nodes[2]
            moves.stop(seconds=120)
            moves.raft = f"127.0.0.1:{free_ports(1)[0]}"
            moves.servers = []
            moves.flags = ["--join", nodes[0].http, "--join", nodes[1].http]
            moves.start()
            await until(partial(ready, session, moves), seconds=120, what="the moved member")
            assert (await members(session, nodes[0]))["s3"]["Address"] == moves.raft


async def test_snapshots_that_somebody_removed_are_written_again(tmp_path: Path) -> None:
    with agents(tmp_path, 1, "--snapshot-threshold", "20", "--snapshot-trailing-entries", "0") as (node,):
        async with aiohttp.ClientSession() as session:
            node.start()
            await add_plugin(session, node.url)
            await _write(session, node, 20)
            await until(lambda: "snapshot_written" in node.output())
            shutil.rmtree(tmp_path / "s1" / "snapshots")
            await until(lambda: node.output().count("snapshot_written") > 1)
            node.stop()
            node.start()
            await until(partial(ready, session, node))
            assert len((await get(session, f"{node.url}/v1/volumes?type=csi"))[1]) == 20


async def test_health_says_why_a_member_is_not_let_in(tmp_path: Path) -> None:
    with agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:

            async def says(node: Agent, words: str) -> bool:
                try:
                    return words in " ".join((await get(session, f"{node.url}/v1/operator/health"))[1]["Problems"])
                except aiohttp.ClientError:
                    return False

            for node in nodes:
                node.start()
            for node in nodes:
                await until(partial(ready, session, node))
            first, _, odd = nodes
            for servers, flags, asked, words in (
                ([], [], first, "is refused: I belong to cluster"),
                (odd.servers, [], first, "'s3' comes with another disk"),
                ([], ["--join", first.http], odd, "s3 waits to be added to the cluster: 's3' is a member"),
            ):
                odd.kill()
                shutil.rmtree(tmp_path / odd.name)
                odd.servers, odd.flags = servers, flags
                odd.start()
                await until(partial(says, asked, words), what=words)
