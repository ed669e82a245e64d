"""The releases that may run beside this tree, from git's history: their command lines, and a rolling upgrade."""

import asyncio
import json
import time
from contextlib import contextmanager

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.csi.world import until as wait_until
from tests.process import builds
from tests.process.agents import PLUGIN, digests_agree, get, until, volume
from tests.process.builds import PEERS, PREVIOUS_RELEASE, release, this_build, with_a_new_fact
from tests.process.clusters import calm, loaded, more, quiet, registered
from tests.process.upgrades import cluster, started, turned
from tests.releases import trees
from tests.releases.live_node import live_node, shape
from volstore.client import Client, Connection
from volstore.registry.core.store.levels import LEVEL

NODE = "00000001-1111-2222-3333-000000000001"
ALLOCATION = "a8198d79-cfdb-6593-a999-1e9adabcba2e"
RUNNING = {"NodeID": NODE, "JobID": "web", "ClientStatus": "running", "DesiredStatus": "run"}
VOLUME = {
    "type": "csi",
    "id": "disk",
    "name": "a disk",
    "external_id": "vol-1",
    "plugin_id": PLUGIN,
    "capability": [{"access_mode": "single-node-writer", "attachment_mode": "file-system"}],
}


@pytest.mark.parametrize("commit", PEERS)
def test_the_command_line_of_a_release_works_with_our_server(commit, tmp_path):
    tree, token = release(commit), ""
    with trees.server(trees.HERE, tmp_path, "--name", "s1", "--acl-enabled", "--min-heartbeat-ttl", "1h") as server:

        def cli(line):
            variables = {"VOLSTORE_ADDR": f"http://127.0.0.1:{server.port}", "VOLSTORE_TOKEN": token}
            return trees.volstore(tree, tmp_path, *line.split(), XDG_CONFIG_HOME=str(tmp_path), **variables)

        def writers():
            return list(server.ask("GET", "/v1/volume/csi/disk", token=token)[1]["WriteAllocs"] or ())

        token = json.loads(cli("acl bootstrap -json"))["SecretID"]
        plugins = {PLUGIN: {"PluginID": PLUGIN, "Healthy": True, "Provider": "ebs"}}
        report = {"Name": "n1", "Status": "ready", "CSINodePlugins": plugins}
        assert server.ask("PUT", f"/v1/node/{NODE}", report, token)[0] == 200
        assert server.ask("PUT", f"/v1/allocation/{ALLOCATION}", RUNNING, token)[0] == 200
        (tmp_path / "disk.json").write_text(json.dumps(VOLUME))
        (tmp_path / "reader.hcl").write_text('namespace "default" { policy = "read" }')

        cli("volume register disk.json")
        cli(f"volume claim -mode=write disk {ALLOCATION}")
        assert writers() == [ALLOCATION]
        cli("namespace apply prod")
        cli("acl policy apply reader reader.hcl")
        cli("acl token create -name=ci -policy=reader")
        for line, shown in {
            "volume status": "a disk",
            "volume status disk": ALLOCATION[:8],
            "volume status -t {{.AccessMode}} disk": "single-node-writer",
            f"plugin status {PLUGIN}": "ebs",
            "node status": "n1",
            "namespace list": "prod",
            "acl policy list": "reader",
            "acl token list": "ci",
            "server members": "s1",
            "operator raft list-peers": "leader",
        }.items():
            assert shown in cli(line), line

        def health():
            """None while a busy machine has made the server's last sync slow, which health rightly reports."""
            try:
                return cli("operator health")
            except AssertionError as failed:
                if "the disk of s1 is slow" not in str(failed):
                    raise
                return None

        assert "s1" in wait_until(health, "the server's disk is quick enough")

        for _ in range(2):
            cli(f"volume release disk {ALLOCATION}")
        assert writers() == []
        cli("operator snapshot save backup.snap")
        cli("volume deregister disk")
        assert server.ask("GET", "/v1/volume/csi/disk", token=token)[0] == 404
        cli("operator snapshot restore --yes backup.snap")
        assert server.ask("GET", "/v1/volume/csi/disk", token=token)[1]["Name"] == "a disk"


async def serves_claims(session, server, id):
    """A volume's life, which needs the commands that both builds know."""
    for method, path, body in (
        ("PUT", f"/v1/node/{NODE}", {"CSINodePlugins": {PLUGIN: {"PluginID": PLUGIN, "Healthy": True}}}),
        ("PUT", f"/v1/allocation/{ALLOCATION}", RUNNING),
        ("PUT", f"/v1/volume/csi/{id}", {"Volumes": [volume(id)]}),
        ("PUT", f"/v1/volume/csi/{id}/claim", {"AllocationID": ALLOCATION, "Mode": "write"}),
        ("PUT", f"/v1/volume/csi/{id}/claim", {"AllocationID": ALLOCATION, "Mode": "release"}),
        ("DELETE", f"/v1/volume/csi/{id}", None),
    ):
        async with session.request(method, server.url + path, json=body) as answer:
            assert answer.status == 200, (server.name, path, await answer.text())


SCRIPTED = (
    *("volume status", "volume status live", "volume status none", "volume history live", "volume deregister live"),
    *("plugin status", "plugin status dir", "node status", "namespace list"),
    *("server members", "operator raft list-peers", "status", "volume no-such-verb"),
)
"""Common commands whose columns, names of fields and exit codes must stay. New columns may follow the old ones."""


def scripted(node, tree):
    later = (f"mounts {node.socket}", "class list", "node status --output wide", "node status h1", "node volumes h1")
    ended = {line: node.run(tree, line) for line in (*SCRIPTED, *later)}
    return {line: (done.returncode, *shape(done.stdout)) for line, done in ended.items()}


def wait_until_measured(node, tree):
    """The node agent has the figures first. The server that the command line asks may get them seconds later."""
    for word, line in (("Inodes", f"mounts {node.socket}"), ("Measured", "volume status live")):
        deadline = time.monotonic() + 180
        while word not in node.done(tree, line):
            assert time.monotonic() < deadline, f"{line} doesn't show the volume's figures"
            time.sleep(3)  # Each question starts a command line, which would otherwise keep a core busy.


@contextmanager
def a_live_mount(servers, old, new):
    """A volume stays mounted and is written while the block upgrades the servers, and then its node is upgraded."""
    with live_node([server.url for server in servers]) as node:
        node.start(old)
        node.mount(old)
        wait_until_measured(node, old)
        before = scripted(node, old)
        with node.writing():
            yield
            node.start(new)
        wait_until_measured(node, new)
        for line, (code, columns, names) in scripted(node, new).items():
            old_code, old_columns, old_names = before[line]
            assert (code, columns[: len(old_columns)], old_names - names) == (old_code, old_columns, set()), line
        node.done(new, f"unmount {node.socket} live")
        node.done(old, f"mount {node.socket} live {node.path}")
        assert (node.path / "lines").exists()
        node.done(old, f"unmount {node.socket} live")


async def turn_in_order(session, servers, load, order, old, new):
    """Restart each server in `order` as the other build. After each restart, each build leads the other."""
    for server in order:
        await quiet(load, server)
        assert await asyncio.to_thread(server.stop) == 0
        with calm(load):
            await started(session, servers, server, new if server.tree == old else old)
        load.dead.discard(server.name)
        for leading in (server, servers[-1]):
            await lead(session, leading)
            await more(load, 20)
            for asked in servers:
                await serves_claims(session, asked, "claimed")


async def lead(session, server):
    if (await get(session, f"{server.url}/v1/status/leader"))[1] != server.raft:
        async with session.put(f"{server.url}/v1/operator/raft/transfer-leadership?id={server.name}") as answer:
            assert answer.status == 200, await answer.text()


@needs_root
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("commit", [one for one in PEERS if one not in builds.OF_THIS_LEVEL])
async def test_a_rolling_upgrade_fails_no_write_keeps_mounts_and_changes_no_output(commit, tmp_path):
    old, new = release(commit), this_build()
    async with cluster(tmp_path, old, 3) as (servers, session):
        with a_live_mount(servers, old, new):
            async with loaded(session, servers) as load:
                first = servers[0]  # It goes back once, while the cluster is still mixed.
                await turn_in_order(session, servers, load, (first, first, *servers), old, new)
                adopted = f"feature_level={LEVEL}"
                await until(lambda: any(adopted in one.output() for one in servers), what="the new level")
        assert load.failed == []
        await digests_agree(session, servers)
        for server in servers:
            assert load.acknowledged <= await registered(session, server)

        assert await asyncio.to_thread(first.stop) == 0
        first.tree = old
        first.start()
        assert await asyncio.to_thread(first.process.wait, 120) == 1
        assert f"feature level {LEVEL}" in first.output()[-2000:]


@needs_root
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("commit", builds.OF_THIS_LEVEL or ["this build"])
async def test_an_upgrade_within_one_level_can_be_undone_on_every_server_and_node(commit, tmp_path):
    """While no release has this tree's level, this tree is the older build, and a mended copy is the newer build."""
    old, new = (release(commit), this_build()) if builds.OF_THIS_LEVEL else (this_build(), builds.mended_build())
    async with cluster(tmp_path, old, 3) as (servers, session):
        with live_node([server.url for server in servers]) as node:
            node.start(new)
            node.mount(new)
            with node.writing():
                async with loaded(session, servers) as load:
                    await turn_in_order(session, servers, load, (*servers, *servers), old, new)  # up, and back
                node.start(old)
            node.done(old, f"unmount {node.socket} live")
        assert [server.tree for server in servers] == [old] * 3
        assert load.failed == []
        await digests_agree(session, servers)
        for server in servers:
            assert load.acknowledged <= await registered(session, server)


@pytest.mark.timeout(900)
async def test_a_server_with_a_new_fact_runs_beside_two_of_the_last_release(tmp_path):
    new = with_a_new_fact()
    async with cluster(tmp_path, release(PREVIOUS_RELEASE), 3) as (servers, session):

        async def write(path, body):
            async with session.put(f"{servers[0].url}/v1/volume/csi/{path}", json=body) as answer:
                return answer.status, await answer.text()

        await turned(session, servers, servers[0], new)
        assert (await write("v", {"Volumes": [volume("v")]}))[0] == 200
        for path, body in (("v/facts", {"Note": "early"}), ("w", {"Volumes": [volume("w") | {"Note": "early"}]})):
            status, text = await write(path, body)
            assert (status, "upgrade it" in text) == (503, True), text
        labelled = volume("v") | {"Meta": {"owner": "billing"}}
        for server in servers[:2]:  # All that the last release offers works through either build.
            async with Client(Connection(server.url)) as client:
                await client.register(labelled | {"Secrets": {"password": "one"}})
                await client.register(labelled | {"Context": {"through": server.name}})
        status, text = await write("v/claim", {"Holder": "web", "Mode": "write"})
        assert (status, '"password":"one"' in text) == (200, True), text
        assert (await write("v/facts", {"Protected": True}))[0] == 200
        async with session.get(backups := f"{servers[0].url}/v1/operator/snapshot") as saved:
            backup = await saved.read()
        async with session.put(backups, data=backup) as restored:
            assert restored.status == 200, await restored.text()
        await digests_agree(session, servers)

        for server in servers[1:]:
            await turned(session, servers, server, new)
        assert (await write("v/facts", {"Note": "in time"}))[0] == 200
        await digests_agree(session, servers)
