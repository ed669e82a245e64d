"""Real agents that start with their disks at other addresses."""

import asyncio
import re
import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path

import aiohttp
from click.testing import CliRunner

from tests.bench.certificates import secured_agents
from tests.process.agents import Agent, add_plugin, agents, free_ports, ready, until
from tests.process.clusters import members
from volstore.cli.operator.commands import recover


def _move(nodes: list[Agent]) -> None:
    for node, port in zip(nodes, free_ports(len(nodes)), strict=True):
        node.kill()
        node.raft = f"127.0.0.1:{port}"


async def _start(session: aiohttp.ClientSession, nodes: list[Agent]) -> None:
    """Start the nodes, and wait until each is ready at its address."""

    async def arrived(node: Agent) -> bool:
        return await ready(session, node) and (await members(session, node))[node.name]["Address"] == node.raft

    for node in nodes:
        node.start()
    for node in nodes:
        await until(partial(arrived, node), what=f"{node.name} at {node.raft}")


def _trade(nodes: list[Agent]) -> None:
    """Each gets the address of the next, as containers may after their host's restart."""
    for node, address in zip(nodes, [one.raft for one in (*nodes[1:], nodes[0])], strict=True):
        node.kill()
        node.raft = address


async def test_with_tls_the_leader_follows_one_member_and_then_all(tmp_path: Path) -> None:
    with secured_agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            for move, moved in ((_move, nodes[2:]), (_move, nodes), (_trade, nodes)):
                move(moved)
                for node in moved:
                    node.servers = [f"{one.name}={one.raft}" for one in nodes]
                await _start(session, moved)
            await add_plugin(session, nodes[0].url)


async def test_a_survivor_is_recovered_at_another_address(tmp_path: Path) -> None:
    with agents(tmp_path, 1) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            await add_plugin(session, nodes[0].url)  # A new node is ready before its first entries are on its disk.
            _move(nodes)
            arguments = [str(tmp_path / "s1"), "--yes", "--raft-advertise"]
            refused = await asyncio.to_thread(CliRunner().invoke, recover, [*arguments, "0.0.0.0:1"])
            assert refused.exit_code == 2
            done = await asyncio.to_thread(CliRunner().invoke, recover, [*arguments, nodes[0].raft])
            assert done.exit_code == 0, done.output
            await _start(session, nodes)


async def test_a_member_is_not_followed_to_an_address_where_nobody_listens(tmp_path: Path) -> None:
    """It would never hear of that move, and so wouldn't ask to come back once its setting is right again."""
    with secured_agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            nodes[2].kill()
            nodes[2].flags = [*nodes[2].flags, "--raft-advertise", f"127.0.0.1:{free_ports(1)[0]}"]
            nodes[2].start()
            said = await until(lambda: re.search("member_(not_)?moved.*", "".join(node.output() for node in nodes)))
            assert "can't be reached there" in said[0]
            await until(partial(ready, session, nodes[2]))


async def test_a_clone_does_not_take_the_place_of_a_member_that_runs(tmp_path: Path) -> None:
    with secured_agents(tmp_path, 2) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            http, raft = (f"127.0.0.1:{port}" for port in free_ports(2))
            clone = replace(nodes[1], folder=tmp_path / "clone", http=http, raft=raft, servers=[], process=None)
            shutil.copytree(tmp_path / "s2", clone.folder / "s2")
            nodes.append(clone)
            clone.start()
            said = await until(lambda: re.search("(refused_by_peer|peer_connected).*", clone.output()))
            assert "'s2' is still connected from another address" in said[0]
            await add_plugin(session, nodes[1].url)
            assert (await members(session, nodes[0]))["s2"]["Address"] == nodes[1].raft
