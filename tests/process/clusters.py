"""Clusters of real servers, and the load that they serve while a test operates on them."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import aiohttp

from tests.bench.failover import Load
from tests.process.agents import Agent, add_plugin, agents, formed, free_ports, get, until
from volstore.registry.backup.archive import unpack
from volstore.registry.core.state import State


@asynccontextmanager
async def cluster(
    folder: Path, *flags: str, empty: bool = False
) -> AsyncIterator[tuple[list[Agent], aiohttp.ClientSession]]:
    """Three nodes that run, one of which leads. Unless `empty`, they have a plugin to register volumes with."""
    connector = aiohttp.TCPConnector(limit=0)
    timeout = aiohttp.ClientTimeout(total=20)
    with agents(folder, 3, *flags) as nodes:
        async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
            for node in nodes:
                node.start()
            await formed(session, nodes)
            await measured(session, nodes[0])
            if not empty:
                await add_plugin(session, nodes[0].url)
            yield nodes, session


async def measured(session: aiohttp.ClientSession, node: Agent, headers: dict[str, str] | None = None) -> None:
    """Return once a leader has begun measured time. Its log doesn't say so if it was deposed just then."""

    async def has_begun() -> bool:
        async with session.get(f"{node.url}/v1/operator/snapshot", headers=headers) as response:
            return response.status == 200 and State.restored([unpack(await response.read())[1]]).timers.measured

    await until(has_begun, what="measured time")


@asynccontextmanager
async def loaded(session: aiohttp.ClientSession, nodes: list[Agent]) -> AsyncIterator[Load]:
    """Two writers on each node, which leave nodes in `dead` alone; all have ended afterwards."""
    load = Load(session)
    tasks = [asyncio.create_task(load.write(node, number)) for node in nodes for number in range(2)]
    try:
        await more(load, 20)
        yield load
        await more(load, 20)
    finally:
        load.running = False
        await asyncio.gather(*tasks)


@contextmanager
def calm(load: Load) -> Iterator[None]:
    """Fewer writes, for the time in which a node starts: they would take all of the processor that it leaves."""
    before, load.pause = len(load.successes), 0.03
    try:
        yield
    finally:
        load.pause = 0.0
    assert len(load.successes) > before or load.under_way.total(), "no write met it"


async def more(load: Load, count: int) -> None:
    enough = len(load.successes) + count
    await until(lambda: len(load.successes) >= enough, what="writes")


async def quiet(load: Load, node: Agent) -> None:
    """No client writes to `node` any more, and all its requests are answered."""
    load.dead.add(node.name)
    await until(lambda: load.under_way[node.name] == 0, what=f"the last writes on {node.name}")


async def registered(session: aiohttp.ClientSession, node: Agent) -> set[str]:
    status, volumes = await get(session, f"{node.url}/v1/volumes?type=csi")
    assert status == 200, volumes
    return {one["ID"] for one in volumes}


async def members(session: aiohttp.ClientSession, node: Agent) -> dict[str, dict[str, Any]]:
    status, found = await get(session, f"{node.url}/v1/operator/raft/configuration")
    assert status == 200
    return {server["Name"]: server for server in found["Servers"]}


def joining(folder: Path, name: str, *addresses: str, raft: str = "") -> Agent:
    ports = free_ports(2)
    flags = [flag for address in addresses for flag in ("--join", address)]
    return Agent(name, folder, f"127.0.0.1:{ports[0]}", raft or f"127.0.0.1:{ports[1]}", [], flags)
