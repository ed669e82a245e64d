from dataclasses import replace

import pytest

from tests.registry.api.lifecycle.agent import Agent
from tests.registry.http.conftest import SETTINGS, serve
from volstore.registry.core.namespaces.commands import PutNamespace


@pytest.fixture
async def agent():
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=10)):
        async with Agent(api).running() as running:
            await running.runs("p")
            api.registry.apply(PutNamespace("other"))
            yield running
