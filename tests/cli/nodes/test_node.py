"""`volstore node status`, `drain` and `eligibility`, against volstore's own server."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.cli.conftest import Cli
from tests.cli.own_server import registry
from tests.process.agents import until
from tests.registry.core.machine import allocation, claim_volume, node, put_node, put_volumes, volume
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import ReportNode, SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.rows import reported

__all__ = ["registry"]


@pytest.fixture
def claimed(registry: InProcessRegistry) -> InProcessRegistry:
    """The node `host-node` has a volume, so that a drain doesn't end at once."""
    row = replace(reported(node("host-node")), attributes={"os.name": "debian"}, meta={"rack": "r1"})
    registry.apply(ReportNode(row))
    registry.apply(put_node(node()))
    registry.apply(put_volumes("default", (volume("db"),)))
    stub = {"NodeID": "host-node", "ClientStatus": "running"}
    registry.apply(PutAllocations((allocation("a1", node_id="host-node", stub=stub),)))
    assert registry.apply(claim_volume("default", "db", "a1", WRITE)).status == 200
    return registry


@pytest.fixture
async def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[None]:
    """An agent on this host that says it is `host-node`."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert json.loads(await reader.readline()) == {"Do": "status"}
        writer.write(b'{"Done": {"NodeID": "host-node"}}\n')
        writer.close()

    monkeypatch.chdir(tmp_path)  # its whole path may be too long for a socket
    monkeypatch.setenv("VOLSTORE_NODE_SOCKET", "node.sock")
    async with await asyncio.start_unix_server(answer, "node.sock"):
        yield


async def test_a_node_is_shown_with_what_it_has_and_what_runs_there(claimed: InProcessRegistry, cli: Cli) -> None:
    shown = (await cli("node", "status", "-verbose", "host")).stdout
    assert "\nClaimed Volumes\n" in shown
    assert shown.partition("\nAllocations\n")[2].splitlines()[1].startswith("a1  host-node  ")
    assert shown.endswith("\nAttributes\nos.name = debian\n\nMeta\nrack = r1\n")
    listed = (await cli("node", "status", "-allocs", "-filter", 'ID == "host-node"')).stdout.splitlines()
    assert (listed[0].endswith("  Running Allocs"), listed[1].split()[-1]) == (True, "1")
    assert (await cli("node", "status", "-allocs", "host")).code == 2


@pytest.mark.usefixtures("own")
async def test_the_node_of_this_host_needs_no_id(claimed: InProcessRegistry, cli: Cli) -> None:
    assert "ID              = host-node\n" in (await cli("node", "status", "-self")).stdout
    assert (await cli("node", "eligibility", "-disable", "-self")).code == 0
    assert (await cli("node", "drain", "-self", "-detach")).code == 0
    for command in (["status", "-self", "n"], ["drain", "-self", "n"], ["drain"], ["eligibility", "-enable"]):
        assert (await cli("node", *command)).code == 2


async def test_without_an_agent_here_the_node_must_be_named(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VOLSTORE_NODE_SOCKET", "nowhere.sock")
    refused = await cli("node", "status", "-self")
    assert (refused.code, "no node agent answers at nowhere.sock" in refused.stderr) == (1, True)


async def test_a_node_is_left_out_by_schedulers_and_taken_again(claimed: InProcessRegistry, cli: Cli) -> None:
    assert (await cli("node", "eligibility", "host")).code == 2
    assert "host-node" in (await cli("node", "status", "-quiet")).stdout.splitlines()
    for flag, word in (("-disable", "ineligible"), ("-enable", "eligible")):
        told = await cli("node", "eligibility", flag, "host")
        assert told.stdout == f'Node "host-node" scheduling eligibility set: {word}\n'
        assert f"Eligibility     = {word}\n" in (await cli("node", "status", "host-node")).stdout


async def test_a_drain_is_asked_for_as_scripts_for_nomad_do(claimed: InProcessRegistry, cli: Cli) -> None:
    drained = await cli("node", "drain", "-enable", "-yes", "-detach", "-deadline=1h", "-m", "new disks", "host")
    assert (drained.code, drained.stderr) == (0, "")
    shown = json.loads((await cli("node", "status", "-json", "host-node")).stdout)
    assert (shown["DrainStrategy"]["Deadline"], shown["LastDrain"]["Meta"]) == (3600 * 10**9, {"message": "new disks"})
    assert (await cli("node", "drain", "-disable", "-keep-ineligible", "host")).code == 0
    assert "Eligibility     = ineligible\n" in (await cli("node", "status", "host-node")).stdout
    assert (await cli("node", "drain", "-disable", "host")).code == 0
    assert "Eligibility     = eligible\n" in (await cli("node", "status", "host-node")).stdout
    for wrong in (("-disable", "-force"), ("-force", "-deadline=1h"), ("-deadline=soon",)):
        assert (await cli("node", "drain", *wrong, "host")).code == 2


async def test_a_drain_waits_until_nothing_is_claimed_there(claimed: InProcessRegistry, cli: Cli) -> None:
    waiting = asyncio.ensure_future(cli("node", "drain", "-meta", "ticket=7", "-m", "new disks", "host"))
    await until(lambda: len(claimed.watch))
    claimed.apply(PutAllocations((allocation("a1", node_id="host-node", client_status="complete"),)))
    done = await waiting
    assert (done.code, done.stderr) == (0, "")
    assert done.stdout.endswith("The drain of node host-node is complete\n")
    shown = json.loads((await cli("node", "status", "-json", "host-node")).stdout)
    assert shown["LastDrain"]["Meta"] == {"ticket": "7", "message": "new disks"}
    again = await cli("node", "drain", "-monitor", "host")
    assert (again.code, again.stdout) == (0, "The drain of node host-node is complete\n")


async def test_a_drain_that_is_called_off_fails_its_monitor(claimed: InProcessRegistry, cli: Cli) -> None:
    assert (await cli("node", "drain", "-monitor", "host")).stdout == "Node host-node was never drained\n"
    assert (await cli("node", "drain", "-detach", "host")).code == 0
    waiting = asyncio.ensure_future(cli("node", "drain", "-monitor", "host"))
    await until(lambda: len(claimed.watch))
    claimed.apply(UpdateDrain("host-node"))
    done = await waiting
    assert (done.code, done.stderr) == (1, "The drain of node host-node was called off\n")
    for wrong in (("-monitor", "-disable"), ("-monitor", "-m", "x"), ("-meta", "x")):
        assert (await cli("node", "drain", *wrong, "host")).code == 2


async def test_the_status_of_the_cluster_names_a_dead_host_beside_the_lines_for_scripts(
    claimed: InProcessRegistry, cli: Cli
) -> None:
    await cli("operator", "backup", "save", "registry.snap")
    before = await cli("status")
    claimed.apply(SetNodeStatus("host-node", "down"))
    after = await cli("status")
    assert (after.code, after.stdout, before.stderr) == (0, before.stdout, "")
    assert "Nodes that are down: host-node." in after.stderr


async def test_a_drain_of_a_dead_node_names_the_fence(claimed: InProcessRegistry, cli: Cli) -> None:
    claimed.apply(SetNodeStatus("host-node", "down"))
    waiting = asyncio.ensure_future(cli("node", "drain", "host-node"))
    await until(lambda: len(claimed.watch))
    claimed.apply(UpdateDrain("host-node"))
    assert "if that host is off for good: volstore node fence -- host-node\n" in (await waiting).stderr
