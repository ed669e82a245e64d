"""The examples at the top of `--help` are the first commands that people try."""

from __future__ import annotations

import asyncio
import shlex

import pytest

from tests.core.lifecycle.driver import Driver
from tests.ui.hosts import GIB, Host, send
from volstore.cli.common.names import FIRST_SCREENS
from volstore.core.cluster_commands import AdoptLevel
from volstore.core.store.levels import LEVEL


@pytest.mark.parametrize("group", ["", "volume"])
async def test_the_first_example_creates_a_volume_in_the_cluster_of_the_quick_start(
    group, registries, monkeypatch, cli
):
    registry, url = await registries()
    registry.apply(AdoptLevel(LEVEL))
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    host = await asyncio.to_thread(Host, url, 1, "a", "nfs", Driver())
    await asyncio.to_thread(send, url, "class/nfs", {"PluginID": "nfs", "DefaultSize": GIB})
    result = await cli(*shlex.split(FIRST_SCREENS[group].example[0])[1:], "--detach")
    assert result.code == 0, result.stderr
    await asyncio.to_thread(host.answer)
    assert registry.state.volume("default", "db1") is not None
