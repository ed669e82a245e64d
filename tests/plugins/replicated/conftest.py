import asyncio

import pytest

from tests.plugins.replicated.model import modelled


@pytest.fixture
def fresh(tmp_path, monkeypatch):
    return modelled(tmp_path, monkeypatch)


@pytest.fixture
async def host(fresh):
    return await asyncio.to_thread(fresh.set_up)
