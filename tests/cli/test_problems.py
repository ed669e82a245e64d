"""Problems and nodes' names at the command line, and the commands that messages offer, against a real server."""

import shlex

import pytest
from msgspec.structs import replace

from tests.pasted import agreed
from tests.registry.core.attachments.helpers import managed
from tests.registry.core.machine import allocation, fingerprint, node, put_node, volume
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.volumes.commands import RegisterVolumes


def named(id, name):
    put = managed(id, attaches=False)
    return replace(put, node=replace(put.node, name=name))


@pytest.fixture
async def registry(registries, monkeypatch):
    """The node -n1, called web-1, has mounted the volume -help."""
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    for command in (
        named("-n1", "web-1"),
        named("n2", "web-2"),
        RegisterVolumes((volume("-help", external_id="disk"),)),
        PutAllocationsAnywhere((allocation("a1", node_id="-n1"), allocation("a2", node_id="n2"))),
        ClaimVolume("default", "-help", "a1", WRITE),
    ):
        assert registry.apply(command).status == 200
    reports(registry)
    return registry


def reports(registry, error=""):
    mounted = VolumeState("p", "disk", True, (TargetState("a1", "published"),), error)
    assert registry.apply(ReportAttachments("-n1", "boot", registry.state.index, (mounted,))).status == 200


async def test_volume_status_says_what_is_wrong(registry, cli):
    assert "Problems" not in (await cli("volume", "status", "--", "-help")).stdout
    reports(registry, "I/O\x1b error")
    assert (
        "\nProblems\n* volume -help is mounted on node web-1 (-n1, up), but doesn't work: I/O\\x1b error\n"
        in (await cli("volume", "status", "--", "-help")).stdout
    )


async def test_the_offered_release_frees_a_volume_whose_id_looks_like_an_option(registry, cli):
    registry.apply(PutAllocationsAnywhere((allocation("b1", node_id="-n1", job_id="db"),)))
    refused = (await cli("volume", "claim", "-mode=write", "--", "-help", "b1")).stderr
    assert "node web-1 (-n1, up)" in refused
    offered = refused.partition("free it with: volstore ")[2].partition(")")[0]
    assert (await cli(*shlex.split(offered))).code == 0
    assert not registry.state.volume("default", "-help").write_claims
    refused = (await cli("volume", "claim", "-mode=write", "--", "-help", "a2")).stderr
    assert "unmounting it" in refused
    assert "fence" not in refused


async def test_the_offered_fence_fences_a_node_whose_id_looks_like_an_option(registry, cli):
    registry.apply(SetNodeStatus("-n1", "down"))
    shown = (await cli("volume", "status", "-short", "--", "-help")).stdout
    assert "* node web-1 is down and keeps volume -help" in shown
    assert (
        await cli(*shlex.split(agreed(shown.partition("is off, and run `volstore ")[2].partition("`")[0])))
    ).code == 0
    assert registry.state.attachments.host("-n1").fenced


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("node status NODE", "web-1"),
        ("node volumes NODE", "-help"),
        ("node eligibility -disable NODE", "ineligible"),
        ("node drain -enable -yes -detach NODE", "-n1"),
        ("node fence -force -yes NODE", "Node web-1 (-n1) is fenced"),
        ("volume status -node NODE", "-help"),
    ],
)
async def test_a_command_takes_a_nodes_name_unless_it_is_ambiguous(registry, cli, command, expected):
    registry.apply(named("n3", "web-2"))
    index = registry.state.index
    refused = await cli(*command.replace("NODE", "web-2").split())
    assert (refused.code, registry.state.index) == (1, index)
    assert all(f"{id} (" in refused.stderr for id in ("n2", "n3"))
    done = await cli(*command.replace("NODE", "web-1").split())
    assert done.code == 0, done.stderr
    assert expected in done.stdout


async def test_an_id_counts_before_a_name(registry, cli):
    registry.apply(named("n3", "n2"))
    assert (await cli("node", "status", "-t", "{{.Name}}", "n2")).stdout == "web-2\n"


@pytest.mark.parametrize("name", ["web 5", 'a"b\\c', "/srv", "ü"])
async def test_detach_takes_a_nodes_name(registry, cli, name):
    registry.apply(put_node(node("n5", name=name, node_plugins={"p": fingerprint()})))
    registry.apply(RegisterVolumes((volume("w"),)))
    registry.apply(PutAllocationsAnywhere((allocation("a5", node_id="n5"),)))
    assert registry.apply(ClaimVolume("default", "w", "a5", WRITE)).status == 200
    registry.apply(SetNodeStatus("n5", "down"))
    done = await cli("volume", "detach", "w", name)
    assert (done.stderr, done.stdout) == ("", "Volume w is free of node n5\n")


@pytest.mark.parametrize(
    "command",
    [
        "node fence --off -- -n1",
        "node drain --off -- -n1",
        "node volumes -- -n1",
        "node cancel -- -op",
        "plugin status --verbose -- -p",
        "volume detach --namespace=default -- -help -n1",
        "volume deregister -- -help",
        "operator move-peer -- -s1 127.0.0.1:9",
        "unmount --force --socket=none.sock -- -disk",
    ],
)
async def test_each_offered_command_takes_ids_after_two_dashes(registry, cli, command):
    done = await cli(*command.split())
    assert done.code in (0, 1)
    assert "Usage" not in done.stdout + done.stderr
    assert "no such option" not in done.stderr.lower()
