"""A cluster of level 10 with a model of a driver, for the tests of facts and of the way back."""

from dataclasses import replace

import pytest

from tests.registry.api.lifecycle.agent import Agent
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS
from tests.registry.http.conftest import serve as serve_api
from tests.registry.http.guarded import MANAGEMENT
from volstore.cli.volumes import overview
from volstore.registry.api.operator.endpoints import operator_routes


@pytest.fixture
async def cluster(monkeypatch):
    """Its class `fast` has a bin, and `plain` has none."""
    async for api in serve_api(replace(SETTINGS, acl_enabled=True, deadline=30.0), more=operator_routes(OneNode())):
        monkeypatch.setenv("VOLSTORE_ADDR", api.url)
        monkeypatch.setenv("VOLSTORE_TOKEN", MANAGEMENT)
        async with Agent(api).running() as running:
            running.driver = await running.runs("p")
            plain = {"PluginID": "p", "DefaultSize": 2**20, "Secrets": {"key": "hush"}, "Owner": "999"}
            assert (await running.admin("PUT", "/v1/class/plain", plain | {"KeepDeleted": "0"}))[0] == 200
            assert (await running.admin("PUT", "/v1/class/fast", plain | {"KeepDeleted": "24h"}))[0] == 200
            yield running


@pytest.fixture
def run(cli, cluster):
    """Runs `volstore volume WORDS`, and returns its output, or its error if `code` isn't 0."""

    async def run_verb(words, *more, code=0, stdin=""):
        result = await cli("volume", *words.split(), *more, stdin=stdin.encode())
        assert result.code == code, result
        return result.stderr if code else result.stdout

    return run_verb


@pytest.fixture
async def serve(registries, monkeypatch):
    """Gives a function after which the server and a machine share that machine's state."""
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    monkeypatch.setattr(overview, "on_terminal", lambda: True)

    def share(machine):
        registry.fsm.restore(list(machine.fsm.capture().chunks()))
        machine.fsm = registry.fsm
        return machine

    return share
