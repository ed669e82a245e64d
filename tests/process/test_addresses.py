"""Real agents that start with their disks at other addresses."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import aiohttp
from click.testing import CliRunner

from tests.bench.certificates import secured_agents
from tests.process.agents import Agent, add_plugin, agents, free_ports, until
from tests.process.test_operations import members, ready
from volstore.cli.operator import recover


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


async def test_with_tls_the_leader_follows_one_member_and_then_all(tmp_path: Path) -> None:
    with secured_agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            for moved in (nodes[2:], nodes):
                _move(moved)
                for node in moved:
                    node.servers = [f"{one.name}={one.raft}" for one in nodes]
                await _start(session, moved)
            await add_plugin(session, nodes[0].url)


async def test_a_survivor_is_recovered_at_another_address(tmp_path: Path) -> None:
    with agents(tmp_path, 1) as nodes:
        async with aiohttp.ClientSession() as session:
            await _start(session, nodes)
            _move(nodes)
            arguments = [str(tmp_path / "s1"), "--yes", "--raft-advertise"]
            refused = await asyncio.to_thread(CliRunner().invoke, recover, [*arguments, "0.0.0.0:1"])
            assert refused.exit_code == 2
            done = await asyncio.to_thread(CliRunner().invoke, recover, [*arguments, nodes[0].raft])
            assert done.exit_code == 0, done.output
            await _start(session, nodes)
