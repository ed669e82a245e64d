"""Serves the API in a thread, for fuzzers that block."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.registry.http.conftest import SETTINGS
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.http.server.openapi import document
from volstore.registry.http.server.router import Route
from volstore.registry.http.server.server import HttpServer
from volstore.registry.http.server.settings import HttpSettings


def operations(routes: tuple[Route, ...]) -> list[Any]:
    """Each operation as a document of its own, a parameter for a test; POST only where PUT doesn't do the same."""
    whole = document(routes, "0")
    return [
        pytest.param({**whole, "paths": {path: {method: described}}}, id=f"{method.upper()} {path}")
        for path, methods in whole["paths"].items()
        for method, described in methods.items()
        if not (method == "post" and "put" in methods)
    ]


class Served:
    """A server on a loop of its own, as the fuzzer blocks for answers."""

    def __init__(self, url: str, registry: InProcessRegistry, loop: asyncio.AbstractEventLoop) -> None:
        self.url = url
        self.registry = registry
        self._loop = loop

    def tables(self) -> tuple[Any, ...]:
        """All registered and reported objects, without the indexes that refused commands also move."""

        async def read() -> tuple[Any, ...]:
            state = self.registry.state
            volumes, allocations = state.volumes(VolumeQuery(None)), state.allocations()
            return tuple(volumes), tuple(state.nodes()), tuple(state.plugins()), tuple(allocations)

        return asyncio.run_coroutine_threadsafe(read(), self._loop).result(10)


@contextmanager
def serving(http: HttpSettings = SETTINGS) -> Iterator[Served]:
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start() -> tuple[InProcessRegistry, HttpServer, str]:
        registry = InProcessRegistry()
        server = api_server(registry, http, draw=lambda: 0.0)
        return registry, server, await server.start("127.0.0.1", 0)

    registry, server, address = asyncio.run_coroutine_threadsafe(start(), loop).result(10)
    try:
        yield Served(f"http://{address}", registry, loop)
    finally:
        asyncio.run_coroutine_threadsafe(server.stop(), loop).result(10)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(10)
        loop.close()
