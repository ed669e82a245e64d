"""`volstore import nomad`: from another volstore, which speaks Nomad's API, and from what real Nomads answered."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.cli.conftest import Cli, Registries, write
from tests.cli.recorded import RecordedServer, steps
from tests.cli.volumes.helpers import block
from tests.process.agents import until
from tests.registry.core.machine import allocation
from tests.registry.http.registry import InProcessRegistry
from volstore.cli.nomad.copy import Copy, Nomad
from volstore.client import Connection, HttpError, SyncClient
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE, Allocation
from volstore.registry.core.nodes.commands import DeleteNode, SetEligibility, SetNodeStatus
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.server.sample import node_id

VOLUME = """
volume "{id}" {{
  type = "csi"
  namespace = "{namespace}"
  plugin_id = "plugin-id1"
  external_id = "{id}"
  capability {{
    access_mode = "single-node-writer"
    attachment_mode = "file-system"
  }}
  mount_options {{
    fs_type = "ext4"
    mount_flags = ["password=flag"]
  }}
  secrets {{ key = "hidden" }}
}}
"""


def running(id: str, status: str = "running") -> Allocation:
    fields = {"NodeID": node_id(1), "JobID": "job1", "ClientStatus": status, "DesiredStatus": "run"}
    return allocation(id, node_id=node_id(1), client_status=status, stub={"ID": id, "Namespace": "default", **fields})


@pytest.fixture
async def both(
    registries: Registries, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> tuple[InProcessRegistry, InProcessRegistry]:
    """The one that is copied, with two volumes, one of them claimed; and an empty one, without any node."""
    source, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    monkeypatch.setenv("NOMAD_ADDR", url)
    write("volumes.hcl", VOLUME.format(id="used", namespace="default") + VOLUME.format(id="free", namespace="prod"))
    await cli("namespace", "apply", "prod")
    assert (await cli("volume", "apply", "volumes.hcl")).code == 0
    source.apply(PutAllocationsAnywhere((running("a1"),)))
    source.apply(ClaimVolume("default", "used", "a1", WRITE))
    target, url = await registries()
    for node in list(target.state.nodes()):
        target.apply(DeleteNode(node.id))
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    return source, target


async def test_all_is_copied_once(both: tuple[InProcessRegistry, InProcessRegistry], cli: Cli) -> None:
    source, target = both
    copied = await cli("import", "nomad", "-secrets=volumes.hcl")
    assert (copied.code, copied.stdout) == (0, "Copied 18 node(s), 2 volume(s) and 1 claim(s)\n"), copied
    assert copied.stderr.startswith("Nobody tells volstore that the nodes are alive")
    for key in (("default", "used"), ("prod", "free")):
        ours, theirs = target.state.volume(*key), source.state.volume(*key)
        assert ours is not None
        assert theirs is not None
        assert (ours.secrets, ours.mount_options, ours.requested_capabilities) == (
            theirs.secrets,
            theirs.mount_options,
            theirs.requested_capabilities,
        )
        assert ours.write_claims.keys() == theirs.write_claims.keys()
    plugin = target.state.plugin("plugin-id1")
    assert plugin is not None
    assert (plugin.nodes_healthy, plugin.nodes_expected, plugin.provider) == (15, 18, "ebs")

    again = await cli("import", "nomad")
    assert again.stdout == "Copied 18 node(s), 0 volume(s) and 0 claim(s)\n"
    used = target.state.volume("default", "used")
    assert used is not None
    assert used.secrets == {"key": "hidden"}


async def test_a_field_that_nomad_does_not_tell_is_said(
    both: tuple[InProcessRegistry, InProcessRegistry], cli: Cli
) -> None:
    copied = await cli("import", "nomad", "-namespace=prod")
    assert copied.stdout == "Copied 18 node(s), 1 volume(s) and 0 claim(s)\n"
    assert "Nomad tells no secrets: 1 new volume(s) have none. --secrets FILE brings them" in copied.stderr


async def test_a_follower_keeps_volstore_in_step(both: tuple[InProcessRegistry, InProcessRegistry], cli: Cli) -> None:
    source, target = both
    command = (sys.executable, "-m", "volstore", "import", "nomad", "-follow", "-secrets=volumes.hcl")
    follower = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.DEVNULL)
    try:
        await until(lambda: claimants(target) == {"a1"}, what="all is copied")

        source.apply(PutAllocationsAnywhere((running("a1", "unknown"),)))
        await until(lambda: getattr(target.state.allocation("a1"), "client_status", "") == "unknown", what="a status")

        nomad = f"-address={os.environ['NOMAD_ADDR']}"
        write("new.hcl", VOLUME.format(id="new", namespace="later"))
        await cli("namespace", "apply", nomad, "-description=Later", "later")
        await cli("volume", "apply", nomad, "new.hcl")
        await until(lambda: target.state.volume("later", "new") is not None, what="a volume of a new namespace")
        assert getattr(target.state.namespace("later"), "description", "") == "Later"

        source.apply(SetEligibility(node_id(4), False))
        await until(lambda: getattr(target.state.node(node_id(4)), "ineligible", False), what="a node is ineligible")

        source.apply(PutAllocationsAnywhere((running("a1", "complete"), running("a2"))))
        source.apply(ClaimVolume("default", "used", "a2", WRITE))
        await until(lambda: claimants(target) == {"a2"}, what="another allocation has the volume")
        ended = target.state.allocation("a1")
        assert ended is not None
        assert ended.client_status == "complete"

        source.apply(SetNodeStatus(node_id(2), "down"))
        source.apply(DeregisterVolume("prod", "free"))
        await until(lambda: target.state.volume("prod", "free") is None, what="a volume went")
        await until(lambda: healthy(target) == 14, what="a node is down")
        source.apply(DeleteNode(node_id(3)))
        await until(lambda: target.state.node(node_id(3)) is None, what="a node went")
        used = target.state.volume("default", "used")
        assert used is not None
        assert used.secrets == {"key": "hidden"}
    finally:
        follower.terminate()
        await follower.wait()


Both = tuple[InProcessRegistry, InProcessRegistry]


async def test_an_allocation_with_two_volumes_is_copied(both: Both, cli: Cli) -> None:
    write("second.hcl", VOLUME.format(id="second", namespace="default"))
    await cli("volume", "apply", f"-address={os.environ['NOMAD_ADDR']}", "second.hcl")
    both[0].apply(ClaimVolume("default", "second", "a1", WRITE))
    assert (await cli("import", "nomad")).stdout == "Copied 18 node(s), 3 volume(s) and 2 claim(s)\n"


async def test_shares_with_one_external_id_are_refused_with_a_cure(both: Both, cli: Cli) -> None:
    write("shares.hcl", "".join(block(id, 'external_id = "nfs"', f'context {{ share = "/{id}" }}') for id in "xy"))
    assert (await cli("volume", "register", f"-address={os.environ['NOMAD_ADDR']}", "shares.hcl")).code == 0
    copied = await cli("import", "nomad")
    assert (copied.code, 'give each its own, such as "nfs#y"' in copied.stderr) == (1, True)
    assert (bool(both[1].state.volume("default", "x")), both[1].state.volume("default", "y")) == (True, None)


async def test_a_namespace_that_nomad_lacks_is_not_made(both: Both, cli: Cli) -> None:
    refused = await cli("import", "nomad", "-namespace=prdo")
    assert (refused.code, both[1].state.namespace("prdo")) == (1, None)
    assert 'no namespace "prdo"' in refused.stderr


async def test_a_volume_that_left_nomad_between_two_imports_is_named(both: Both, cli: Cli) -> None:
    await cli("import", "nomad")
    both[0].apply(DeregisterVolume("prod", "free"))
    assert "aren't in Nomad, and stay with their claims: prod/free" in (await cli("import", "nomad")).stderr


async def test_a_volume_may_come_before_its_plugin_and_be_replaced_between_two_lists(both: Both) -> None:
    theirs, ours = (SyncClient(Connection(os.environ[name])) for name in ("NOMAD_ADDR", "VOLSTORE_ADDR"))
    copy = Copy(Nomad(theirs, "*"), ours, {}, {})

    def walk() -> None:
        path = "/v1/volume/csi/free"
        copy.namespaces([{"Name": "prod"}])
        copy.volumes("prod", theirs.get("/v1/volumes", type="csi", namespace="prod"))
        copy.nodes(theirs.get("/v1/nodes"))
        copy.copy(sorted(copy.unfinished))
        first = ours.get(path, namespace="prod")
        theirs.deregister("free", namespace="prod")
        kept = {name: first[name] for name in ("ID", "PluginID", "RequestedCapabilities")}
        theirs.register(kept | {"ExternalID": "other"}, namespace="prod")
        copy.volumes("prod", theirs.get("/v1/volumes", type="csi", namespace="prod"))
        assert (ours.get(path, namespace="prod")["ExternalID"], copy.unfinished) == ("other", set())

    await asyncio.to_thread(walk)


async def test_a_volume_that_nomad_lists_but_does_not_show_is_named_and_stops_no_other(both, capsys):
    class WithSlash(Nomad):
        def volume(self, namespace, id):
            if "/" in id:
                raise HttpError(405, "Invalid method")
            return super().volume(namespace, id)

    theirs, ours = (SyncClient(Connection(os.environ[name])) for name in ("NOMAD_ADDR", "VOLSTORE_ADDR"))
    copy = Copy(WithSlash(theirs, "*"), ours, {}, {})

    def walk():
        copy.nodes(theirs.get("/v1/nodes"))
        copy.volumes("default", [{"ID": "a/b"}, *theirs.get("/v1/volumes", type="csi")])
        assert (copy.refused, copy.done["volumes"], copy.unfinished) == (1, 1, {("default", "a/b")})
        copy.volumes("default", theirs.get("/v1/volumes", type="csi"))

    await asyncio.to_thread(walk)
    assert (claimants(both[1]), copy.unfinished) == ({"a1"}, set())
    assert "Error: default/a/b: Nomad doesn't show a volume with this ID: " in capsys.readouterr().err


def claimants(registry: InProcessRegistry) -> set[str]:
    volume = registry.state.volume("default", "used")
    return set() if volume is None else set(volume.write_claims)


def healthy(registry: InProcessRegistry) -> int:
    plugin = registry.state.plugin("plugin-id1")
    return 0 if plugin is None else plugin.nodes_healthy


def recorded(file: str, path: str) -> list[dict[str, Any]]:
    """A real Nomad's answers to this, in order."""
    return [
        exchange["response"]
        for step in steps(file)
        for exchange in ([step] if step["step"] == "http" else step.get("http", []))
        if (exchange["request"]["method"], exchange["request"]["path"]) == ("GET", path)
    ]


def serve_recorded(server: RecordedServer, file: str, volume: dict[str, Any], **namespaces: Any) -> None:
    """Serve one volume, and the nodes of its plugin. Single nodes weren't recorded, so they are derived from the
    plugin."""
    server.will_answer("GET", "/v1/namespaces?index=0&wait=20s", headers={"X-Nomad-Index": "1"}, **namespaces)
    nodes = recorded(file, "/v1/nodes")[0]
    plugin = recorded("cli-1.1.0.jsonl", "/v1/plugin/csi/plugin-id1")[0]["json"]
    server.will_answer("GET", "/v1/nodes?index=0&wait=20s", json=nodes["json"], headers={"X-Nomad-Index": "10"})
    for node in nodes["json"]:
        seen = plugin["Nodes"].get(node["ID"])
        plugins = {"plugin-id1": {**seen, "Provider": "ebs"}} if seen else None
        server.will_answer("GET", f"/v1/node/{node['ID']}", json={**node, "CSINodePlugins": plugins})
    path = "/v1/volumes?type=csi&namespace=default&index=0&wait=20s"
    server.will_answer("GET", path, json=[volume], headers={"X-Nomad-Index": "20"})
    server.will_answer("GET", f"/v1/volume/csi/{volume['ID']}?namespace=default", json=volume)


@pytest.fixture
async def empty(
    server: RecordedServer, registries: Registries, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[InProcessRegistry]:
    """A volstore beside `server`, which answers as a Nomad did."""
    registry, url = await registries()
    monkeypatch.setenv("NOMAD_ADDR", server.url)
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    yield registry
    assert not any(waiting for waiting in server.answers.values())


async def test_nomad_0_11_is_copied_with_its_claims(server: RecordedServer, empty: InProcessRegistry, cli: Cli) -> None:
    id = "volume-id1-multi-node-reader-only"
    answers = [one["json"] for one in recorded("claims.jsonl", f"/v1/volume/csi/{id}")]
    volume = max(answers, key=lambda one: len(one["ReadAllocs"]))
    serve_recorded(server, "claims.jsonl", volume, status=404, text="Invalid method")
    stubs = {one["ID"]: one for answer in recorded("claims.jsonl", "/v1/allocations") for one in answer["json"]}
    for allocation_id in volume["ReadAllocs"]:
        path = f"/v1/allocations?namespace=default&prefix={allocation_id}"
        server.will_answer("GET", path, json=[stubs[allocation_id]])

    copied = await cli("import", "nomad")

    assert (copied.code, copied.stdout) == (0, "Copied 3 node(s), 1 volume(s) and 3 claim(s)\n"), copied
    row = empty.state.volume("default", id)
    assert row is not None
    assert row.read_claims.keys() == volume["ReadClaims"].keys()
    assert {claim.node_id for claim in row.read_claims.values()} == {
        claim["NodeID"] for claim in volume["ReadClaims"].values()
    }
    assert row.requested_capabilities[0].access_mode == "multi-node-reader-only"


async def test_a_claim_of_an_allocation_that_nomad_hides_is_told(
    server: RecordedServer, empty: InProcessRegistry, cli: Cli
) -> None:
    id = "volume-id1-multi-node-multi-writer"
    volume = next(one["json"] for one in recorded("claims.jsonl", f"/v1/volume/csi/{id}") if one["json"]["ReadAllocs"])
    serve_recorded(server, "claims.jsonl", volume, status=501, text="Nomad Enterprise only endpoint")
    (hidden,) = volume["ReadAllocs"]
    server.will_answer("GET", f"/v1/allocations?namespace=default&prefix={hidden}", json=[])

    copied = await cli("import", "nomad")

    assert copied.code == 1
    assert f"Error: default/{id} for allocation {hidden}: Nomad doesn't show it" in copied.stderr


async def test_how_an_unused_volume_may_be_used_is_more_than_nomad_1_1_tells(
    server: RecordedServer, empty: InProcessRegistry, cli: Cli
) -> None:
    volume = recorded("cli-1.1.0.jsonl", "/v1/volume/csi/volume-id1-j")[0]["json"]
    serve_recorded(server, "cli-1.1.0.jsonl", volume, json=[{"Name": "default"}])
    refused = await cli("import", "nomad", "-access-mode=writer")
    assert (refused.code, refused.stdout) == (1, "Copied 2 node(s), 0 volume(s) and 0 claim(s)\n")
    assert 'unknown access mode "writer"' in refused.stderr
    assert "new volume(s)" not in refused.stderr

    files = {step["name"]: step["content"] for step in steps("cli-1.1.0.jsonl") if step["step"] == "file"}
    write("volume.json", files["volume.json"])
    for arguments, mode in (((), "single-node-writer"), (("-secrets=volume.json",), "multi-node-multi-writer")):
        serve_recorded(server, "cli-1.1.0.jsonl", volume, json=[{"Name": "default"}])
        copied = await cli("import", "nomad", *arguments)
        assert (copied.code, copied.stdout) == (0, "Copied 2 node(s), 1 volume(s) and 0 claim(s)\n"), copied
        told = "Nomad doesn't say how 1 new volume(s) may be used: registered for single-node-writer;"
        assert (told in copied.stderr) is (not arguments)
        row = empty.state.volume("default", "volume-id1-j")
        assert row is not None
        assert (row.name, row.requested_capabilities[0].access_mode) == ("json volume", mode)


@pytest.mark.parametrize("answer", [{"json": [{"Namespace": "db", "Name": "scratch"}]}, {}, {"status": 403}])
async def test_host_volumes_that_stay_behind_are_named(
    server: RecordedServer, empty: InProcessRegistry, cli: Cli, answer: dict[str, Any]
) -> None:
    volume = recorded("cli-1.1.0.jsonl", "/v1/volume/csi/volume-id1-j")[0]["json"]
    serve_recorded(server, "cli-1.1.0.jsonl", volume, json=[{"Name": "default"}])
    server.knows_host_volumes = True
    server.will_answer("GET", "/v1/volumes?namespace=%2A&type=host", **answer)
    copied = await cli("import", "nomad")
    assert copied.code == 0, copied
    assert ("1 dynamic host volume(s) aren't copied: db/scratch." in copied.stderr) is ("json" in answer)
