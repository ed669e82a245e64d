"""Both clients ask the same way, so most tests hold for both."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.cli.conftest import apart as apart
from tests.cli.conftest import server as server
from volstore.client import Client, Connection, SyncClient

Ask = Callable[..., Awaitable[Any]]


async def _by_aiohttp(connection: Connection, method: str, path: str, seconds: float = 60.0, **parameters: str) -> Any:
    async with Client(connection, seconds, patience=0.0) as client:
        return await client.request(method, path, parameters)


async def _blocking(connection: Connection, method: str, path: str, seconds: float = 60.0, **parameters: str) -> Any:
    return await asyncio.to_thread(SyncClient(connection, seconds, patience=0).request, method, path, parameters)


@pytest.fixture(params=[_by_aiohttp, _blocking])
def ask(request: pytest.FixtureRequest) -> Ask:
    """Sends one request, and returns its JSON."""
    way: Ask = request.param
    return way
