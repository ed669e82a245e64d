"""Failover from the command line: a volume's setting in files, fence devices, and the pause."""

from __future__ import annotations

import json

import pytest

from tests.cli.conftest import write
from tests.cli.volumes.test_apply import block
from tests.core.attachments.test_attachments import managed
from tests.saved import SAVED


@pytest.fixture
async def registry(registries, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    return registry


@pytest.fixture
def ok(cli):
    async def output(*words):
        result = await cli(*words)
        assert result.code == 0, result.stderr
        return result.stdout

    return output


async def test_a_files_failover_is_kept_compared_and_exported(registry, cli, ok):
    write("with.hcl", block("a", 'failover = "automatic"') + block("b"))
    write("without.hcl", block("a"))
    write("manual.hcl", block("a", 'failover = "manual"'))
    write("wrong.hcl", block("c", 'failover = "auto"'))
    await ok("volume", "register", "with.hcl")
    await ok("volume", "register", "without.hcl")
    assert "Failover is automatic" in await ok("volume", "status", "a")
    assert "Failover" not in await ok("volume", "status", "b")
    assert 'failover = "automatic"' in " ".join((await ok("volume", "export", "a")).split())
    assert await ok("volume", "apply", "with.hcl") == "2 unchanged\n"
    assert 'failover "automatic" → "manual"' in await ok("volume", "apply", "manual.hcl")
    assert "updated: failover is manual" in await ok("volume", "history", "a")
    assert "one of: manual, automatic" in (await cli("volume", "register", "wrong.hcl")).stderr
    assert registry.state.volume("default", "c") is None
    assert "is automatic" in await ok("volume", "failover", "b", "automatic")
    assert json.loads(await ok("volume", "failover", "b", "class", "--json"))["Own"] == ""


async def test_a_device_is_set_from_arguments_and_a_file_and_shows_no_value(registry, cli, ok):
    registry.apply(managed("n1"))
    options = {"ip": "10.0.9.1", "username": "admin", "password": "a b=#c"}
    for save in SAVED.values():
        file = save('# the BMC\nusername = admin\n\npassword="a b=#c"\n')
        write("login.txt", file)
        await ok("node", "fence-device", "set", "n1", "fence_ipmilan", "ip=10.0.9.1", "--options-file", "login.txt")
        assert registry.state.failover.devices.get("n1").options == options
    for words in (("status", "n1"), ("status", "n1", "--json"), ("list",)):
        shown = await ok("node", "fence-device", *words)
        assert ("no other node is ready" in shown, any(value in shown for value in options.values())) == (True, False)
    for wrong, why in (("hunter2", "argument 3: write it as NAME=VALUE"), ("action=hunter2", "chooses the action")):
        said = (await cli("node", "fence-device", "set", "n1", "fence_ipmilan", wrong)).stderr
        assert (why in said, "hunter2" in said) == (True, False)
    for line, why in (
        ("password='hunter2'", "line 1: the value has single quotes"),
        ("password=“hunter2”", "line 1: the value has curly quotes"),
        ('password="hunter2" # of the BMC', "may begin a comment"),
        ("# password=hunter2", "login.txt has none"),
    ):
        write("login.txt", line.encode())
        said = (await cli("node", "fence-device", "set", "n1", "fence_ipmilan", "--options-file", "login.txt")).stderr
        assert (why in said, "hunter2" in said) == (True, False)
    assert registry.state.failover.devices.get("n1").options == options
    await ok("node", "fence-device", "delete", "n1")
    assert await ok("node", "fence-device", "list") == "No fence devices\n"


async def test_failover_is_paused_with_a_reason(registry, ok):
    await ok("operator", "failover", "pause", "--reason", "new switches")
    assert "paused: new switches" in await ok("operator", "failover", "status")
    await ok("operator", "failover", "resume")
    assert "active" in await ok("operator", "failover", "status")
