"""Helpers that the tests of `volstore acl` share."""

import json
import logging
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import structlog

from tests.cli.conftest import Cli
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.sample import sample_nodes

RULES = 'namespace "default" { policy = "read" }\n'


@pytest.fixture
async def registry(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[InProcessRegistry]:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    registry = InProcessRegistry()
    for command in sample_nodes():
        registry.apply(command)
    settings = HttpSettings(deadline=0.3, acl_enabled=True, bootstrap_reset=tmp_path / "acl-bootstrap-reset")
    server = api_server(registry, settings)
    monkeypatch.setenv("VOLSTORE_ADDR", await server.start("127.0.0.1", 0))
    yield registry
    await server.stop()
    structlog.reset_defaults()


@pytest.fixture
async def management(registry: InProcessRegistry, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> str:
    """The accessor of the bootstrap token, which every command asks with."""
    made = json.loads((await cli("acl", "bootstrap", "-json")).stdout)
    monkeypatch.setenv("VOLSTORE_TOKEN", made["SecretID"])
    return str(made["AccessorID"])


def shown(text: str) -> dict[str, str]:
    """`Name = value` lines."""
    return {name.strip(): value for name, _, value in (line.partition(" = ") for line in text.splitlines())}
