"""The owner of a registry alone gets no advice about hosts, copies or failover, and each cure that is printed works."""

import re
import shlex

import pytest

from tests.process.sites import three_servers
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS, quiet_log, serve
from volstore.cli.volumes import kept, overview
from volstore.registry.api.operator.endpoints import operator_routes

__all__ = ["quiet_log"]

OF_HOSTS = re.compile(r"\b(?:hosts?|nodes?|copies|failover|replicated|schedulable)\b", re.IGNORECASE)
VOLUME = {"PluginID": "p", "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}


@pytest.fixture
async def api(cli, monkeypatch):
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    monkeypatch.setattr(kept, "on_terminal", lambda: False)
    async for served in serve(SETTINGS, more=operator_routes(OneNode())):
        monkeypatch.setenv("VOLSTORE_ADDR", served.url)
        assert (await cli("plugin", "register", "p")).code == 0
        await served.register("a", PluginID="p", ExternalID="disk-a")
        await served.register("b", PluginID="p", ExternalID="disk-b")
        yield served


async def judged(api):
    found = (await api.get("/v1/volumes/find"))[2]
    return (await api.get("/v1/status/alone"))[2], found["Volumes"][0]["OnlyListed"], found["Counts"]["Unschedulable"]


async def test_a_registry_is_alone_until_it_has_a_node_or_a_volume_that_waits_for_one(api):
    assert await judged(api) == (True, True, 0)
    assert (await api.get("/v1/volume/csi/a"))[2]["Schedulable"] is False
    await api.report_node()
    await api.register("mounted")
    assert await judged(api) == (False, True, 0)
    assert (await api.do("PUT", "/v1/node/node-1/purge"))[0] == 200
    assert await judged(api) == (False, True, 1)
    await api.report_node(plugin="p", Healthy=False)
    assert await judged(api) == (False, False, 3)


async def test_the_status_and_the_list_show_volumes_as_free_or_in_use(api, cli):
    assert (await cli("volume", "claim", "a", "--holder", "importer")).code == 0
    status, listed = (await cli("status")).stdout, (await cli("volume", "status")).stdout
    assert "1 in use, 1 free" in status
    assert re.search(r"^a .* in use +holder importer.*\nb .* free ", listed, re.MULTILINE)
    assert OF_HOSTS.findall(status + listed) == []


async def test_the_bin_is_one_list_and_its_advice_empties_it(api, cli):
    for id in "ab":
        await cli("volume", "deregister", id)
    assert [line.split()[0] for line in (await cli("volume", "bin", "list")).stdout.splitlines()] == ["ID", "a", "b"]
    refused = await cli("volume", "bin", "empty", "--kept", "--yes")
    assert (refused.code, OF_HOSTS.findall(refused.stderr)) == (1, [])
    cure = shlex.split(re.search(r"forget them: volstore (.*)", refused.stderr)[1])
    assert "give --yes" in (await cli(*cure)).stderr
    assert (await cli(*cure, "a")).code == 2
    assert (await cli(*cure, "--yes")).stdout.count("Forgot volume") == 2
    assert (await api.get("/v1/volumes/kept"))[2] == []


@pytest.mark.parametrize("words", ["backup create a", "snapshot create a monday", "expand a --size 5GiB", "delete a"])
async def test_a_refusal_says_that_disks_are_out_of_reach(api, cli, words):
    refused = await cli("volume", *words.split())
    assert (refused.code, OF_HOSTS.findall(refused.stderr)) == (1, [])
    assert re.search("can't read disks|never touches them", refused.stderr)


@pytest.mark.timeout(300)
def test_the_cures_after_a_lost_majority_speak_of_servers(monkeypatch):
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    with three_servers() as site, site.client() as client:
        site.done("plugin", "register", "p")
        client.put("/v1/volumes", {"Volumes": [{"ID": "a", **VOLUME}]})
        for name in ("s2", "s3"):
            site.kill(name)
        site.done("operator", "promote", "--yes")
        status = site.done("status")
        refusal = site.run("volume", "claim", "a", "--holder", "importer")[1]
        assert OF_HOSTS.findall(status + refusal) == [], status
        assert "volstore operator resume" in refusal
        for cure in dict.fromkeys(re.findall(r"`volstore (server remove [^`]+)`", status)):
            site.done(*shlex.split(cure))
        site.done("operator", "resume", "--yes")
        site.done("volume", "claim", "a", "--holder", "importer")
        assert site.problems("s1") == []
