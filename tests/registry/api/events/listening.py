"""A listener of the event stream, for tests: lines as they come, heartbeats aside."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from tests.registry.http.conftest import Api

STREAM = "/v1/event/stream"


async def caught_up() -> None:
    """For an `EventStream` of a server that never lags."""


class Listener:
    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self.response = response

    async def line(self) -> Any:
        """The next line, whatever it is; None at the end of the stream."""
        read = await self.response.content.readline()
        return json.loads(read) if read else None

    async def told(self) -> Any:
        """The next line that says something; None at the end."""
        while (line := await self.line()) == {}:
            pass
        return line

    async def summaries(self, count: int) -> list[tuple[str, str, str]]:
        """The next `count` events: topic, key and words."""
        found: list[tuple[str, str, str]] = []
        while len(found) < count:
            line = await self.told()
            found += [(one["Topic"], one["Key"], one["Summary"]) for one in line["Events"]]
        return found


@asynccontextmanager
async def listen(api: Api, query: str = "", **options: Any) -> AsyncIterator[Listener]:
    async with api.request("GET", f"{STREAM}?{query}" if query else STREAM, **options) as response:
        assert response.status == 200, await response.text()
        yield Listener(response)
