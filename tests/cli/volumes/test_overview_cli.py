"""`volume status` for an owner on a terminal, and unchanged for a script."""

import re

import pytest
from msgspec.structs import replace

from tests.cli.claims_registry import ALLOCATION, registry  # noqa: F401  # a fixture
from volstore.cli.attachments import mount
from volstore.cli.volumes import overview
from volstore.protocol.volume_users import USED_BY, User
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.nodes.commands import SetNodeStatus


@pytest.fixture
async def held(registry, cli):  # noqa: F811
    allocation = registry.state.allocation(ALLOCATION)
    stub = {**allocation.stub, USED_BY: [User("container", "pg\x1b").reported()]}
    registry.apply(PutAllocationsAnywhere((replace(allocation, stub=stub),)))
    assert (await cli("volume", "claim", "--mode=write", "disk", ALLOCATION)).code == 0
    return registry


async def test_a_script_gets_the_further_columns_only_if_it_asks(held, cli):
    assert "Holder" not in (await cli("volume", "status")).stdout
    heading, row = (await cli("volume", "status", "--output", "wide")).stdout.splitlines()[-2:]
    assert heading.split()[-8:] == ["Readers", "Writers", "Size", "Used", "Class", "Holder", "Last", "Snapshot"]
    assert "container pg\\x1b on first" in row


async def test_a_terminal_shows_holders_in_place_of_allocations(held, cli, monkeypatch):
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    shown = (await cli("volume", "status", "disk")).stdout
    assert "\nHeld By\ncontainer pg\\x1b on first (writes)\n" in shown
    assert ALLOCATION[:8] not in shown.partition("\nHistory")[0]
    assert ALLOCATION in (await cli("volume", "status", "--verbose", "disk")).stdout
    held.apply(SetNodeStatus(held.state.allocation(ALLOCATION).node_id, "down"))
    assert "container pg\\x1b on first (stuck)" in (await cli("volume", "status")).stdout


async def test_a_terminal_shows_the_holders_of_a_nodes_volumes(held, cli, monkeypatch):
    assert "Claimed Volumes" in (await cli("node", "status", "first")).stdout
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    assert "container pg\\x1b on first" in (await cli("node", "status", "first")).stdout


async def test_a_terminal_shows_this_hosts_mounts_with_their_containers_and_in_plain_words(cli, monkeypatch):
    users = [User("container", "pg").reported(), User("fstab", path="/srv/db").reported()]
    holds = [{"Kind": kind, "Error": "", "Users": users} for kind in ("container", "fstab")]
    claim = {"Volume": "db1", "Namespace": "default", "Path": "/p", "Mode": "rw", "State": "published", "Error": ""}
    monkeypatch.setattr(mount, "answer", lambda *_: [claim | {"Permanent": False, "Holds": holds}])

    async def states_and_users():
        return [" ".join(line.split()[4:-1]) for line in (await cli("mounts")).stdout.splitlines()[1:]]

    assert await states_and_users() == ["published container", "published fstab"]
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    assert await states_and_users() == ["mounted container pg", "mounted fstab"]


async def test_a_terminal_shows_a_plugins_nodes_by_name_and_says_which_is_down(held, cli, monkeypatch):
    assert "second" not in (await cli("plugin", "status", "p")).stdout
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    assert re.search(r"^second +false .* ill$", (await cli("plugin", "status", "p")).stdout, re.MULTILINE)
    held.apply(SetNodeStatus("2", "down"))
    assert re.search(r"^second +false .* its node is down$", (await cli("plugin", "status", "p")).stdout, re.MULTILINE)


async def test_this_hosts_mounts_name_a_backup_that_alone_has_a_volume(cli, monkeypatch):
    claim = {"Volume": "db1", "Namespace": "default", "Path": "/p", "Mode": "rw", "State": "published", "Error": ""}
    unused = claim | {"Permanent": False, "Holds": []}
    monkeypatch.setattr(mount, "answer", lambda *_: [unused | {"Backup": True}, unused])
    assert [line.split()[5] for line in (await cli("mounts")).stdout.splitlines()[1:]] == ["backup", "nobody"]
