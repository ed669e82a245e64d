"""A server with a node and an allocation, for the command line to claim volumes on."""

import logging
from collections.abc import AsyncIterator

import pytest
import structlog

from tests.registry.core.machine import allocation, controller, fingerprint, node, put_node, put_volumes, volume
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.commands import Command
from volstore.registry.http.server.settings import HttpSettings

ALLOCATION = "765d86f7-cdf4-f1ea-2437-f4adaababa28"
NODE = "00000001-1111-2222-3333-000000000001"
STUB = {"TaskGroup": "cache", "JobVersion": 2, "CreateTime": 0, "ModifyTime": 0}


@pytest.fixture
async def registry(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[InProcessRegistry]:
    """Volume disk, claimed by nobody yet; an allocation that runs on a node, and another node."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    registry = InProcessRegistry()
    commands: tuple[Command, ...] = (
        put_node(node(NODE, name="first", datacenter="dc1", controller_plugins={"p": controller()})),
        put_node(node("2", name="second", node_plugins={"p": fingerprint(healthy=False, health_description="ill")})),
        put_volumes("default", (volume("disk", access_mode="single-node-writer", secrets={"key": "s3cr3t"}),)),
        PutAllocationsAnywhere(
            (
                allocation(
                    ALLOCATION,
                    node_id=NODE,
                    stub={**STUB, "ClientStatus": "running", "DesiredStatus": "run", "NodeID": NODE},
                ),
                allocation("other", node_id=NODE, job_id="db"),
            )
        ),
    )
    for command in commands:
        assert registry.apply(command).status == 200
    server = api_server(registry, HttpSettings(deadline=0.3))
    monkeypatch.setenv("VOLSTORE_ADDR", await server.start("127.0.0.1", 0))
    yield registry
    await server.stop()
    structlog.reset_defaults()
