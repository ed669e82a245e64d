"""A backup goes into a new cluster, while a host that it lacks has a volume."""

from __future__ import annotations

import shutil

import pytest

from tests.csi.fleet import Fleet
from tests.csi.world import needs_root, until
from tests.node.test_leaving import done, told
from volstore.client import Connection, HttpError, SyncClient

SNAPSHOT = "/v1/operator/snapshot"


@needs_root
def test_a_host_that_joined_after_the_backup_keeps_its_volume(fleet: Fleet) -> None:
    (server,), early, late = fleet.servers, fleet.host("h1"), fleet.host("h2")
    client = SyncClient(Connection(server.url))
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
    until(lambda: f"node {late.id} has it" in str(list(told(early, Do="mount", Volume="db1", Wait=0))), early.text)
    assert (early.holds(), late.holds()) == (False, True)
