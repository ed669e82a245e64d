import asyncio

import pytest

from tests.hosts.plugins.replicated.model import modelled


@pytest.fixture
def fresh(tmp_path, monkeypatch):
    monkeypatch.setattr("os.fsync", lambda descriptor: None)  # The model loses no power, and a busy disk is slow.
    return modelled(tmp_path, monkeypatch)


@pytest.fixture
async def host(fresh):
    return await asyncio.to_thread(fresh.set_up)
