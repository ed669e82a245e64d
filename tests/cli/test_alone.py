"""The owner of a registry alone gets no advice about hosts, copies or failover, and each cure that is printed works."""

import re
import shlex

import pytest

from tests.process.sites import three_servers
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS, quiet_log, serve
from volstore.cli.volumes import kept, overview
from volstore.client import Connection, SyncClient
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


async def test_forgetting_all_spares_the_disks_that_a_plugin_can_delete(api, cli):
    await api.report_node()
    await api.register("mounted")
    for id in ("a", "mounted"):
        await cli("volume", "deregister", id)
    await api.do("PUT", "/v1/node/node-1/purge")  # Its plugin may come back.
    for code in (0, 1):
        forgot = await cli("volume", "bin", "forget", "--all", "--yes")
        assert (forgot.code, "can delete their disks: mounted" in forgot.stderr) == (code, True)
        assert [row["ID"] for row in (await api.get("/v1/volumes/kept"))[2]] == ["mounted"]


async def test_forgetting_all_spares_a_volume_that_has_come_to_the_bin_again(api, cli, monkeypatch):
    def meanwhile(question, yes):
        with SyncClient(Connection(api.url)) as client:
            client.put("/v1/volume/csi/a/restore", None)
            client.request("DELETE", "/v1/volume/csi/a", {})

    for id in "ab":
        await cli("volume", "deregister", id)
    monkeypatch.setattr(kept, "confirm", meanwhile)
    forgot = await cli("volume", "bin", "forget", "--all")
    assert (forgot.code, "has left the bin since it was listed" in forgot.stderr) == (1, True)
    assert [row["ID"] for row in (await api.get("/v1/volumes/kept"))[2]] == ["a"]


async def test_health_in_a_pipe_leads_to_no_backups_of_volumes(api, cli, monkeypatch):
    monkeypatch.setattr(overview, "on_terminal", lambda: False)
    assert "Backup of        = the registry\n" in (await cli("operator", "health")).stdout


@pytest.mark.parametrize("words", ["backup create a", "snapshot create a monday", "expand a --size 5GiB", "delete a"])
async def test_a_refusal_says_that_disks_are_out_of_reach(api, cli, words):
    refused = await cli("volume", *words.split())
    assert (refused.code, OF_HOSTS.findall(refused.stderr)) == (1, [])
    assert re.search("can't read disks|never touched", refused.stderr)


@pytest.mark.timeout(300)
def test_the_cures_after_a_lost_majority_speak_of_servers(monkeypatch):
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    with three_servers() as site, site.client() as client:
        site.done("plugin", "register", "p")
        client.put("/v1/volumes", {"Volumes": [{"ID": "a", **VOLUME}]})
        for name in ("s2", "s3"):
            site.kill(name)
        promoted = site.done("operator", "promote", "--yes")
        assert "`volstore operator resume`" in promoted
        status = site.done("status")
        refusal = site.run("volume", "claim", "a", "--holder", "importer")[1]
        assert OF_HOSTS.findall(promoted + status + refusal) == [], status
        assert "volstore operator resume" in refusal
        for cure in dict.fromkeys(re.findall(r"`volstore (server remove [^`]+)`", status)):
            site.done(*shlex.split(cure))
        site.done("operator", "resume", "--yes")
        site.done("volume", "claim", "a", "--holder", "importer")
        assert site.problems("s1") == []
