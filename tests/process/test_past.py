"""Backups of earlier moments, from real nodes that have long dropped that part of their log."""

import random
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import pytest

from tests.process.agents import Agent, add_plugin, agents, formed, leader, volume
from tests.process.helpers import backup, cli
from volstore.registry.core.state import State

SNAPSHOTS = ("--snapshot-threshold", "40", "--snapshot-trailing-entries", "5")


async def moment(session: aiohttp.ClientSession, node: Agent) -> tuple[State, str]:
    """The state, and a time at which it was so."""
    return await backup(session, node), datetime.now(UTC).isoformat().replace("+00:00", "Z")


async def change(session: aiohttp.ClientSession, node: Agent, draw: random.Random) -> None:
    id = f"v{draw.randrange(20)}"
    if draw.random() < 0.6:
        body = {"Volumes": [volume(id, Context={"n": str(draw.random())})]}
        async with session.put(f"{node.url}/v1/volume/csi/{id}", json=body) as answer:
            assert answer.status == 200
    else:
        async with session.delete(f"{node.url}/v1/volume/csi/{id}") as answer:
            assert answer.status in (200, 404)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("encrypted", [False, True])
async def test_any_earlier_moment_is_built_again_to_the_byte(tmp_path: Path, encrypted: bool) -> None:
    flags = [*SNAPSHOTS]
    if encrypted:
        keys = tmp_path / "keys"
        await cli("keys", "create", str(keys))
        flags += ["--encryption-key-file", str(keys)]
    draw = random.Random(7)
    with agents(tmp_path, 1, *flags) as (node,):
        node.start()
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
            await add_plugin(session, node.url)
            kept = [await moment(session, node)]
            for number in range(300):
                await change(session, node, draw)
                if number % 30 == 0:
                    kept.append(await moment(session, node))
                if number % 60 == 50:  # each start begins a segment
                    node.kill()
                    node.start()
                    await leader(session, [node])
            assert len(list((tmp_path / "s1" / "kept").glob("*.segment"))) > 3
            for state, _ in kept:
                again = await backup(session, node, state.index)
                assert (again.index, again.digest()) == (state.index, state.digest())
            for state, time in kept[::4]:  # The node itself may have noted between the two that it leads.
                then = await backup(session, node, time)
                assert list(then.newest_volumes()) == list(state.newest_volumes())
            async with session.get(f"{node.url}/v1/operator/snapshot?transient=true&as_of=999999") as answer:
                assert (answer.status, (await answer.text())[:34]) == (400, "Invalid as_of: index 999999 is sti")
            async with session.get(
                f"{node.url}/v1/operator/snapshot?transient=true&as_of=2001-01-01T00:00:00Z"
            ) as answer:
                assert (answer.status, (await answer.text())[:30]) == (410, "the cluster began later, at 20")
            # One file that can't be read costs time, and no moment.
            newest = max((tmp_path / "s1" / "kept").glob("*.snap"), key=lambda file: file.stat().st_mtime)
            content = bytearray(newest.read_bytes())
            content[len(content) // 2] ^= 1
            newest.write_bytes(content)
            state, _ = kept[-1]
            assert (await backup(session, node, state.index)).digest() == state.digest()


async def test_a_volume_that_a_mistake_removed_comes_back(tmp_path: Path) -> None:
    with agents(tmp_path, 3, *SNAPSHOTS) as nodes:
        for node in nodes:
            node.start()
        async with aiohttp.ClientSession() as session:
            lead = await formed(session, nodes)
            await add_plugin(session, lead.url)
            body = {"Volumes": [volume(f"v{n:03}") for n in range(200)]}
            async with session.put(f"{lead.url}/v1/volumes", json=body) as answer:
                assert answer.status == 200
            before = (await backup(session, lead)).index
            for number in range(60):
                async with session.delete(f"{lead.url}/v1/volume/csi/v{number:03}") as answer:
                    assert answer.status == 200
        file, at = str(tmp_path / "before.snap"), ("-address", lead.url)
        assert (await cli("operator", "snapshot", "list", *at)).count("the beginning") == 3
        await cli("operator", "snapshot", "save", "--as-of", str(before), *at, file)
        assert (await cli("operator", "diff", *at, file)).count("removed") == 60
        await cli("operator", "snapshot", "restore", "--yes", *at, file)
        left = (await cli("operator", "diff", *at, file)).splitlines()[1:]
        assert [line.split()[:5] for line in left] == [["setting", "failover", "changed", "paused:", "False"]]
