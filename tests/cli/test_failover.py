"""Failover from the command line: a volume's setting in files, fence devices, and the pause."""

import json

import pytest
from msgspec.structs import replace

from tests.cli.conftest import write
from tests.cli.volumes.helpers import block
from tests.registry.core.attachments.helpers import managed
from tests.saved import SAVED
from volstore.cli.nodes import fences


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


async def test_devices_in_groups_with_their_limits_and_warnings(registry, cli, ok):
    for id in ("n1", "n2"):
        registry.apply(managed(id))
    own = await cli("node", "fence-device", "set", "n1", "fence_mine", "plug=1", "--power-on", "--off-timeout=2m")
    assert (own.code, "only when the host has no power" in own.stderr) == (0, True)
    for plug in ("plug=1", "plug=2"):
        await ok("node", "fence-device", "add", "--group=2", "n1", "fence_apc", "ip=pdu", plug)
    assert "fence_mine, then fence_apc and fence_apc" in await ok("node", "fence-device", "list")
    shown = await ok("node", "fence-device", "status", "n1")
    assert ("120s" in shown, "switched on again" in shown) == (True, True)
    for words, said in (
        (("fence_apc", "ip=pdu", "plug=2"), "has this fence device already"),
        (("fence_crosslink",), "switches nothing off"),
        (("fence_apc", "--status-timeout=1h"), "a time limit is 1 to 600 seconds"),
        (("fence_virsh", "plug=n2"), "is switched on, and then off"),
    ):
        assert said in (await cli("node", "fence-device", "set", "n2", *words)).stderr


async def test_a_fence_by_hand_says_what_it_needs_and_asks_on_a_terminal(registry, cli, monkeypatch):
    registry.apply(managed("n1"))
    assert "it has no fence device" in (await cli("node", "fence", "--power-off", "n1")).stderr
    questions = []
    with monkeypatch.context() as terminal:
        terminal.setattr("volstore.terminal.questions.has_terminal", lambda: True)
        terminal.setattr(fences.click, "confirm", lambda question, err: questions.append(question))
        assert (await cli("node", "fence", "--force", "n1")).code == 1
    assert ("be reset before" in questions[0], registry.state.attachments.host("n1").fenced) == (True, False)
    assert "give --yes" in (await cli("node", "fence", "--force", "n1")).stderr
    assert not registry.state.attachments.host("n1").fenced
    assert "be reset before" in (await cli("node", "fence", "--force", "--yes", "n1")).stderr
    assert registry.state.attachments.host("n1").fenced


async def test_a_nodes_name_wins_over_the_beginning_of_an_id(registry, ok):
    named = managed("n1")
    registry.apply(replace(named, node=replace(named.node, name="a")))
    registry.apply(managed("a1234"))
    await ok("node", "fence-device", "set", "a", "fence_apc", "plug=1")
    assert list(registry.state.failover.devices.rows) == ["n1"]


async def test_a_new_device_comes_with_the_command_that_tries_it(registry, cli):
    registry.apply(managed("n1"))
    said = (await cli("node", "fence-device", "set", "n1", "fence_apc", "ip=pdu", "plug=1")).stderr
    assert "volstore node fence --power-off -- n1" in said


async def test_the_fence_of_a_host_that_has_just_died_is_told_to_wait(registry, cli):
    registry.apply(managed("n1"))
    refused = await cli("node", "fence", "--yes", "n1")
    assert (refused.code, "If it has only just gone off, repeat this once" in refused.stderr) == (1, True)
