"""On three servers from `volstore setup`, the refusal of the API page's sample leads to one command that cures it."""

import json
import shlex
import shutil
import subprocess

import pytest

from tests.process.sites import a_site
from tests.waiting import wait_until

pytestmark = pytest.mark.skipif(not shutil.which("curl"), reason="there is no curl")
SERVERS = ("s1", "s2", "s3")
VOLUME = "/v1/volume/csi/volume-id1"
SAMPLE = {
    "ID": "volume-id1",
    "Name": "volume id1",
    "Namespace": "default",
    "ExternalID": "volume-id1",
    "Topologies": [{"foo": "bar"}],
    "AccessMode": "multi-node-single-writer",
    "AttachmentMode": "file-system",
    "PluginID": "plugin-id1",
}


def curl(site, server, method, path):
    token = (site.folder / server / "admin-token").read_text().strip()
    command = ["curl", "-sS", "--noproxy", "*", "--cacert", site.folder / server / "ca.pem", "-w", "%{http_code}"]
    command += ["-H", f"X-Nomad-Token: {token}", "--request", method, f"https://127.0.0.1:{site.ports[server]}{path}"]
    command += [] if method == "GET" else ["--data", json.dumps(SAMPLE)]
    said = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
    return int(said[-3:]), said[:-3]


def run_the_samples(site):
    status, answer = curl(site, "s1", "PUT", VOLUME)
    assert (status, json.loads(answer)["Warnings"]) == (200, "")
    assert json.loads(curl(site, "s2", "GET", VOLUME)[1])["Name"] == "volume id1"
    listing = "/v1/volumes?type=csi&plugin_id=plugin-id1"
    assert [row["ID"] for row in json.loads(curl(site, "s3", "GET", listing)[1])] == ["volume-id1"]
    assert json.loads(curl(site, "s3", "GET", f"{listing}&node_id=foo")[1]) == []
    wait_until(lambda: not site.problems("s1"))
    assert curl(site, "s2", "DELETE", VOLUME)[0] == 200
    assert curl(site, "s3", "GET", VOLUME)[0] == 404


def test_the_printed_cure_outlasts_a_restore_a_collection_and_the_death_of_each_server():
    with a_site() as site:
        site.done(*site.server("s1"))
        for name in SERVERS[1:]:
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        status, refusal = curl(site, "s2", "PUT", VOLUME)
        assert (status, refusal.split(";")[0]) == (400, "no CSI plugin named: plugin-id1 could be found")
        site.done(*shlex.split(refusal.partition("run: volstore ")[2]), on="s2")
        run_the_samples(site)

        site.done("operator", "snapshot", "save", site.folder / "backup")
        site.done("plugin", "deregister", "plugin-id1")
        assert curl(site, "s3", "PUT", VOLUME) == (400, refusal)
        site.done("operator", "snapshot", "restore", "--yes", site.folder / "backup")
        site.client().put("/v1/system/gc", None)
        for name in SERVERS:
            site.kill(name)
            site.done(*site.server(name), on=name)
        wait_until(lambda: not site.problems("s1"))
        run_the_samples(site)
