"""Servers with the time-outs, TLS and access control that `volstore setup` installs, and their clients' credentials.

All clusters of one process share a certificate authority and a management token.
"""

import atexit
import shutil
import ssl
import tempfile
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import aiohttp

from tests.bench.certificates import Certificates
from tests.process.agents import START_LIMIT, Agent, agents
from volstore.agent.config import SETUP_RAFT_MULTIPLIER
from volstore.client import Connection, SyncClient

TOKEN = str(uuid.uuid4())
NODE_RULES = 'namespace "default" { capabilities = ["csi-mount-volume"] }\nplugin { policy = "write" }'
"""The rights that `volstore setup node` gives."""
_FLAGS = (
    *(f"--raft-multiplier={SETUP_RAFT_MULTIPLIER}", "--tls-http", "--acl-enabled"),
    # One token stands for all clients, so a bench would otherwise measure the limits of a token.
    *("--limits-requests-per-second=1000000", "--limits-waiters-per-token=50000"),
    "--http-head-timeout=10m",  # A bench opens all its connections before it sends the first request.
)


@cache
def certificates() -> Certificates:
    folder = tempfile.mkdtemp(prefix="bench-")
    atexit.register(shutil.rmtree, folder)
    return Certificates(Path(folder))


@cache
def client_tls() -> ssl.SSLContext:
    return ssl.create_default_context(cafile=certificates().authority)


def client_session(**options: Any) -> aiohttp.ClientSession:
    connector = aiohttp.TCPConnector(limit=0, ssl=client_tls())
    return aiohttp.ClientSession(connector=connector, headers={"X-Nomad-Token": TOKEN}, **options)


def bootstrap(url: str) -> None:
    """Wait for a leader, and make TOKEN the first token. This works for Nomad too."""
    client = SyncClient(Connection(url, cacert=str(certificates().authority)), patience=START_LIMIT)
    client.get("/v1/status/leader")
    client.put("/v1/acl/bootstrap", {"BootstrapSecret": TOKEN})


@contextmanager
def installed(
    folder: Path, count: int, *flags: str, prepare: Callable[[Agent], None] = lambda server: None
) -> Iterator[list[Agent]]:
    """`count` running servers that accept TOKEN. `prepare` may change each server before it starts."""
    with agents(folder, count, *_FLAGS, *flags) as servers:
        for server in servers:
            server.scheme = "https"
            server.flags += certificates().flags(server.name)
            prepare(server)
            server.start()
        bootstrap(servers[0].url)
        yield servers


@contextmanager
def with_plain_http(folder: Path, count: int, *flags: str) -> Iterator[list[Agent]]:
    """As `installed`, but the servers' clients need neither TLS nor a token."""
    with agents(folder, count, f"--raft-multiplier={SETUP_RAFT_MULTIPLIER}", *flags) as servers:
        for server in servers:
            server.flags += certificates().flags(server.name)
            server.start()
        yield servers
