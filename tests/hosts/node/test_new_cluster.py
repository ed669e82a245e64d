"""A new cluster begins with a backup or an outdated disk, while a host that it lacks has a volume."""

import re
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.hosts.csi.fleet import Fleet, fleet_of
from tests.hosts.csi.world import PLUGIN, needs_root, until
from tests.hosts.node.reconcile.helpers import done, told
from volstore.cli.attachments import node_agent
from volstore.client import Connection, HttpError, SyncClient
from volstore.registry.server import offline

SNAPSHOT = "/v1/operator/snapshot"


@needs_root
def test_a_host_that_joined_after_the_backup_keeps_its_volume(fleet: Fleet) -> None:
    (server,), early, late = fleet.servers, fleet.host("h1"), fleet.host("h2")
    client = SyncClient(Connection(server.url), patience=0)
    early.start()
    until(lambda: fleet.node(early.id), early.text)
    fleet.volume()
    backup, _ = client.transfer("GET", SNAPSHOT)
    late.start()
    done(late, Do="mount", Volume="db1")
    late.kill_agent()
    server.kill()
    shutil.rmtree(server.folder / server.name)
    fleet.serve()
    for _ in range(50):  # now it has the old cluster's ID, and has passed the backup's index
        client.request("PUT", "/v1/namespace/any", {}, {"Name": "any"})
    with pytest.raises(HttpError, match="--hosts-checked"):
        client.transfer("PUT", SNAPSHOT, backup)

    late.start_agent()
    until(lambda: (fleet.ask("GET", f"/v1/node/{late.id}/volumes") or {}).get("Unexpected"), late.text)
    late.kill_agent()
    client.transfer("PUT", f"{SNAPSHOT}?hosts_checked=true", backup)
    held = re.compile(rf"node {late.name} \({late.id}, \w+\) has it")
    until(lambda: held.search(str(list(told(early, Do="mount", Volume="db1", Wait=0)))), early.text)
    assert (early.holds(), late.holds()) == (False, True)


@needs_root
@pytest.mark.parametrize("way", ["recover", "restore from before the first agent", "the same, in place"])
def test_a_silent_host_keeps_a_volume_whose_claim_was_lost(tmp_path: Path, way: str) -> None:
    with fleet_of(tmp_path) as fleet:  # its storage lets any number of hosts mount a volume
        (server,), other, silent = fleet.servers, fleet.host("h1"), fleet.host("h2")
        client, data = SyncClient(Connection(server.url), patience=0), server.folder / server.name
        if way == "recover":
            other.start()
        else:
            client.request("PUT", "/v1/node/n", {}, {"Status": "ready", "CSINodePlugins": {PLUGIN: {"Healthy": True}}})
        fleet.volume()
        backup, _ = client.transfer("GET", SNAPSHOT)
        shutil.copytree(data, tmp_path / "outdated")
        silent.start()
        done(silent, Do="mount", Volume="db1")
        silent.kill_agent()
        if way != "the same, in place":
            server.kill()
            shutil.rmtree(data)
            if way == "recover":
                offline.recover((tmp_path / "outdated").rename(data))
            fleet.serve()
        if way != "recover":
            client.transfer("PUT", SNAPSHOT, backup)
            other.start()

        def refused(words: str) -> bool:
            answers = str(list(told(other, Do="mount", Volume="db1", Wait=0)))
            assert "'Text': 'claimed'" not in answers
            return words in answers

        if way != "the same, in place":
            until(lambda: refused("volstore node hosts-checked"), other.text)
            silent.start_agent()
            until(lambda: fleet.node(silent.id), silent.text)
            assert CliRunner().invoke(node_agent.hosts_checked, ["-address", server.url]).exit_code == 0
        # A host without an agent is marked as down after a while. It keeps the volume either way.
        holders = [f"node {silent.name} ({silent.id}, {status}) has it" for status in ("up", "down")]
        until(lambda: any(refused(holder) for holder in holders), other.text)
        client.request("PUT", f"/v1/node/{silent.id}/fence", {}, {"Force": True})
        done(other, Do="mount", Volume="db1")
