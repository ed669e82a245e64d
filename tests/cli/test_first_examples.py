"""The examples at the top of `--help` are the first commands that people try."""

import asyncio
import shlex
import time

import pytest

from tests.registry.core.replicas.cluster import hosts, work
from tests.registry.ui.hosts import send
from volstore.terminal.command_names import FIRST_SCREENS


@pytest.mark.parametrize("group", ["", "volume"])
async def test_the_first_example_creates_a_volume_in_the_cluster_of_the_readme(group, registries, monkeypatch, cli):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    machine = hosts()
    registry.fsm.restore(list(machine.fsm.capture().chunks()))
    machine.fsm = registry.fsm
    await asyncio.to_thread(send, url, "class/replicated", {"PluginID": "p"})
    result = await cli(*shlex.split(FIRST_SCREENS[group].example[0])[1:], "--detach")
    assert result.code == 0, result.stderr
    machine.clock = time.time_ns()
    work(machine)
    assert registry.state.replicas.of(machine.volume("db1")) is not None
