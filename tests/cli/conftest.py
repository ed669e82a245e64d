"""The command line as tests call it: in this process, against a server that listens for real."""

import asyncio
import io
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest
import structlog
from aiohttp import web

from tests.cli.recorded import RecordedServer
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.registry import InProcessRegistry
from volstore.cli import main
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.http.server.server import HttpServer
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.sample import sample_nodes


@dataclass(frozen=True, slots=True)
class Result:
    code: int
    stdout: str
    stderr: str


Cli = Callable[..., Awaitable[Result]]


def write(name: str, content: str | bytes) -> None:
    """Writes a file into the test's directory."""
    Path(name).write_bytes(content.encode() if isinstance(content, str) else content)


def read(name: str) -> str:
    return Path(name).read_text(encoding="utf-8")


@pytest.fixture(autouse=True)
def apart(clean_surroundings: None) -> None:
    """Every test of the command line."""


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RecordedServer]:
    """A server of recorded answers; VOLSTORE_ADDR leads to it."""
    recorded = RecordedServer()
    runner = web.ServerRunner(web.Server(recorded.handle))
    await runner.setup()
    listening = socket.create_server(("127.0.0.1", 0))
    await web.SockSite(runner, listening).start()
    recorded.url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    monkeypatch.setenv("VOLSTORE_ADDR", recorded.url)
    yield recorded
    await runner.cleanup()
    assert not recorded.unexpected


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Cli:
    """Runs a command line in parallel with the server's loop, and returns the result."""

    async def run(*arguments: str, stdin: bytes = b"") -> Result:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        code = await asyncio.to_thread(main, arguments)
        printed = capsys.readouterr()
        return Result(code, printed.out, printed.err)

    return run


Registries = Callable[[], Awaitable[tuple[InProcessRegistry, str]]]


@pytest.fixture
async def registries() -> AsyncIterator[Registries]:
    """Starts volstore's own servers, each with the sample plugin and backups; gives the registry and its URL.

    Their logs would come out as the command's output.
    """
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    servers: list[HttpServer] = []

    async def start() -> tuple[InProcessRegistry, str]:
        registry = InProcessRegistry()
        for command in sample_nodes():
            registry.apply(command)
        servers.append(api_server(registry, HttpSettings(deadline=5.0), more=operator_routes(OneNode())))
        return registry, f"http://{await servers[-1].start('127.0.0.1', 0)}"

    yield start
    for server in servers:
        await server.stop()
    structlog.reset_defaults()
