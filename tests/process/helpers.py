"""Helpers that the tests of real servers share."""

import asyncio
import subprocess
import sys
from typing import Any

import aiohttp

from tests.process.agents import Agent, volume
from volstore.registry.backup.archive import unpack
from volstore.registry.core.state import State

AT_ONCE = 200
HOSTILE = (
    "900 levels, and a key twice behind",
    "empty volumes",
    "small volumes",
    "volumes with unknown members",
    "one object of many keys",
    "a long text of escapes",
    "quotes",
    "a key twice in the last",
)


async def cli(*arguments: str) -> str:
    """The output of `volstore`, which must succeed."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "volstore", *arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    out, _ = await process.communicate()
    assert process.returncode == 0, out
    return out.decode()


async def backup(session: aiohttp.ClientSession, node: Agent, as_of: int | str = "") -> State:
    query = f"?transient=true&as_of={as_of}" if as_of else "?transient=true"
    async with session.get(f"{node.url}/v1/operator/snapshot{query}") as answer:
        content = await answer.read()
        assert answer.status == 200, content
        return State.restored([unpack(content)[1]])


class Client:
    """Asks with one token."""

    def __init__(self, session: aiohttp.ClientSession, secret: str) -> None:
        self._session = session
        self.headers = {"X-Nomad-Token": secret}

    async def do(self, method: str, url: str, body: Any = None) -> tuple[int, str]:
        async with self._session.request(method, url, json=body, headers=self.headers) as response:
            return response.status, await response.text()

    async def put(self, url: str, body: Any = None) -> Any:
        async with self._session.put(url, json=body, headers=self.headers) as response:
            text = await response.text()
            assert response.status == 200, text
            return await response.json() if text else None

    async def register(self, url: str, name: str) -> tuple[int, str]:
        return await self.do("PUT", f"{url}/v1/volume/csi/{name}", {"Volumes": [volume(name)]})


async def bootstrapped(session: aiohttp.ClientSession, url: str) -> Client:
    async with session.post(f"{url}/v1/acl/bootstrap") as response:
        assert response.status == 200, await response.text()
        return Client(session, (await response.json())["SecretID"])
