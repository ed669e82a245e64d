"""A cluster whose servers are moved from one build to another."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp

from tests.process.agents import Agent, add_plugin, agents, formed

OFTEN = ("--snapshot-threshold", "64", "--snapshot-trailing-entries", "16")
"""Snapshots pass between builds as well as entries."""


@asynccontextmanager
async def cluster(
    folder: Path, tree: Path, count: int, flags: tuple[str, ...] = OFTEN
) -> AsyncIterator[tuple[list[Agent], aiohttp.ClientSession]]:
    """Running nodes of one build, with a leader. Nodes appended to the list end with them."""
    timeout = aiohttp.ClientTimeout(total=20)
    with agents(folder, count, *flags) as nodes:
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=timeout) as session:
            for node in nodes:
                node.tree = tree
                node.start()
            await formed(session, nodes)
            await add_plugin(session, nodes[0].url)
            yield nodes, session


async def turned(session: aiohttp.ClientSession, nodes: list[Agent], node: Agent, tree: Path) -> None:
    """Stop `node`, start it again as another build, and wait until all `nodes` know its level."""
    assert await asyncio.to_thread(node.stop) == 0
    await started(session, nodes, node, tree)


async def started(session: aiohttp.ClientSession, nodes: list[Agent], node: Agent, tree: Path) -> None:
    node.tree = tree
    await asyncio.to_thread(node.start)  # The first start of a build waits for its imports. The writers must go on.
    await formed(session, nodes)


async def stop_all_and_start(session, servers, tree):
    for server in servers:
        assert await asyncio.to_thread(server.stop) == 0
    for server in servers:
        server.tree = tree
        server.start()
    await formed(session, servers)
