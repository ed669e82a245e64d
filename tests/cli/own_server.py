"""volstore's own HTTP server and state machine, for the command line to talk to."""

import logging
from collections.abc import AsyncIterator

import pytest
import structlog

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.sample import sample_nodes


@pytest.fixture
async def registry(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[InProcessRegistry]:
    """Serves the sample data of --dev at VOLSTORE_ADDR. Its logs would come out as the command's output."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    registry = InProcessRegistry()
    for command in sample_nodes():
        registry.apply(command)
    server = api_server(registry, HttpSettings(deadline=0.3), operator_routes(OneNode()))
    monkeypatch.setenv("VOLSTORE_ADDR", await server.start("127.0.0.1", 0))
    yield registry
    await server.stop()
    structlog.reset_defaults()
