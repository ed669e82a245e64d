"""An upgrade that skips a release is refused before anything is changed, and the ways on that it names work."""

import asyncio
import os
import re
import subprocess
import sys

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.csi.world import until as wait_until
from tests.process.agents import START_LIMIT, digests_agree, get, until, volume
from tests.process.builds import RELEASES, TOO_OLD, release, this_build
from tests.process.clusters import registered
from tests.process.sites import a_site
from tests.process.upgrades import cluster, started, stop_all_and_start, turned
from tests.releases import trees
from tests.releases.live_node import live_node
from volstore.protocol import versions
from volstore.registry.core.store.levels import FLOOR, LEVEL

BOTH_WAYS = f"Either upgrade all hosts to {versions.STEPPING_STONE} first, or stop all servers"


def test_the_floor_the_oldest_version_and_the_package_name_the_same_release():
    assert [versions.is_too_old(one.version) for one in RELEASES] == [one.level < FLOOR for one in RELEASES]
    assert [one.version for one in RELEASES if one.level == FLOOR][-1] == versions.STEPPING_STONE
    script = (trees.HERE / "deploy/packages/debian/preinst").read_text()
    assert set(re.findall(r"\b\d+\.\d[.\d]*", script)) == {versions.OLDEST, versions.STEPPING_STONE}
    assert BOTH_WAYS in script


async def register(session, server, id):
    async with session.put(f"{server.url}/v1/volume/csi/{id}", json={"Volumes": [volume(id)]}) as answer:
        assert answer.status == 200, await answer.text()


@pytest.mark.parametrize("commit", TOO_OLD)
async def test_the_first_server_refuses_to_skip_and_all_servers_can_be_upgraded_at_once(commit, tmp_path):
    old = release(commit)
    async with cluster(tmp_path, old, 3) as (servers, session):
        first = servers[0]
        await register(session, first, "before")
        plan = [sys.executable, "-m", "volstore", "operator", "restart-plan", "--run=false", f"--address={first.url}"]
        planned = await asyncio.to_thread(subprocess.run, plan, capture_output=True, text=True, timeout=START_LIMIT)
        assert (planned.returncode, planned.stdout, BOTH_WAYS in planned.stderr) == (1, "", True), planned.stderr

        assert await asyncio.to_thread(first.stop) == 0
        first.tree = this_build()
        first.start()
        assert await asyncio.to_thread(first.process.wait, START_LIMIT) == 1
        assert BOTH_WAYS in first.output()[-2000:]
        await started(session, servers, first, old)
        await register(session, first, "refused")

        await stop_all_and_start(session, servers, this_build())
        await register(session, first, "after")
        await until(lambda: any(f"feature_level={LEVEL}" in one.output() for one in servers), what="the new level")
        await digests_agree(session, servers)
        for server in servers:
            assert await registered(session, server) == {"before", "refused", "after"}


async def test_the_way_through_the_named_release_needs_no_outage(tmp_path):
    (stone,) = (one.commit for one in RELEASES if one.version == versions.STEPPING_STONE)
    async with cluster(tmp_path, release(TOO_OLD[-1]), 3) as (servers, session):
        for number, tree in enumerate((release(stone), this_build())):
            for server in servers:
                await turned(session, servers, server, tree)
                await register(session, server, f"{server.name}-{number}")
        await digests_agree(session, servers)
        assert len(await registered(session, servers[0])) == 6


async def test_a_server_that_was_left_behind_is_turned_away_until_it_is_upgraded(tmp_path):
    async with cluster(tmp_path, release(TOO_OLD[-1]), 3) as (servers, session):
        *others, late = servers
        assert await asyncio.to_thread(late.stop) == 0
        await stop_all_and_start(session, others, this_build())
        await register(session, others[0], "meanwhile")
        late.start()
        cure = "stop 's3', upgrade it, and start it on the same data directory"
        await until(lambda: cure in late.output(), what="the refusal")

        async def is_in_health():
            return cure in " ".join((await get(session, f"{others[0].url}/v1/operator/health"))[1]["Problems"])

        await until(is_in_health, what="the problem")
        await turned(session, servers, late, this_build())
        assert await registered(session, late) == {"meanwhile"}
        assert not await is_in_health()


async def test_a_server_that_replays_the_old_releases_log_outlasts_a_server_that_was_left_behind(tmp_path):
    async with cluster(tmp_path, release(TOO_OLD[-1]), 3, flags=()) as (servers, session):
        first, second, late = servers
        for number in range(60):  # The replay must take more steps than a handshake.
            body = {"Volumes": [volume(f"v{number}-{one}", Context={"a": "x" * 3000}) for one in range(90)]}
            async with session.put(f"{first.url}/v1/volume/csi/v{number}-0", json=body) as answer:
                assert answer.status == 200, await answer.text()
        assert await asyncio.to_thread(late.stop) == 0
        await stop_all_and_start(session, [first, second], this_build())
        await register(session, first, "upgraded")
        late.start()
        await until(lambda: "stop 's3', upgrade it" in late.output(), what="the refusal")
        await stop_all_and_start(session, [first, second], this_build())
        await register(session, first, "restarted")


@needs_root
def test_a_new_machine_that_joins_old_servers_is_refused_before_it_gets_settings():
    old = release(TOO_OLD[-1])
    with a_site() as site:
        variables = {**os.environ, "PYTHONPATH": str(old), "XDG_CONFIG_HOME": str(site.folder / "s1")}
        setup = [sys.executable, "-m", "volstore", *map(str, site.server("s1"))]
        printed = subprocess.run(setup, cwd=old, env=variables, capture_output=True, text=True, timeout=180).stdout
        tokens = dict(re.findall(r"setup (server|node) --join (\S+)", printed))
        for role, arguments in (("server", site.server("s2")), ("node", site.node("h1"))):
            code, said = site.run(*arguments, "--join", tokens[role])
            assert (code, BOTH_WAYS in said) == (1, True), said
        assert [*site.folder.glob("*/*.toml")] == [site.folder / "s1/volstore.toml"]


@needs_root
@pytest.mark.timeout(900)
async def test_an_old_node_agent_is_turned_away_and_its_mount_outlasts_the_cure(tmp_path):
    old, new = release(TOO_OLD[-1]), this_build()
    async with cluster(tmp_path, old, 1) as (servers, session):
        with live_node([servers[0].url]) as node:
            node.start(old)
            node.mount(old)
            with node.writing():
                node.launch(new)
                wait_until(lambda: BOTH_WAYS in node.log(), "the new node agent refuses the old server", 180)
                node.start(old)

                await stop_all_and_start(session, servers, new)
                wait_until(lambda: "`systemctl stop volstore-node`" in node.log(), "the node agent is refused", 180)
                assert "h1 runs the node agent of 0.7.1, which gets no work" in node.run(new, "operator health").stdout
                assert node.done(new, "node status -t {{.Status}} h1").strip() == "ready"
                node.start(new)
                wait_until(lambda: "gets no work" not in node.run(new, "operator health").stdout, "it is cured", 180)
            node.done(new, f"unmount {node.socket} live")
