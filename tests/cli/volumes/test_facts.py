"""What holds for every fact of a volume, also for one that is added to the list later."""

import json

import pytest

from tests.registry.http.conftest import quiet_log
from volstore.protocol.volume_facts import FACTS

__all__ = ["quiet_log"]

SAMPLES = {
    "snapshot_parameters": "detached=true",
    "failover": "automatic",
    "backup_schedule": "every 1h, kept for 168h",
    "backup_pause": "10s",
    "backup_thinning": "4 weekly, 12 monthly",
    "backup_exclude": "/cache, *.tmp",
    "snapshot_schedule": "every 6h, kept for 168h",
}
"""Values for the facts that don't take every text."""
OWN = {
    fact.api_name: False if fact.is_switch else SAMPLES.get(fact.name, 'a "text" with ${this}')
    for fact in FACTS
    if not fact.of_disk
}
OF_DISK = {"Class": "plain", "Subdirectory": "data", "DirectoryOwner": "999"}
FILE = """
type        = "csi"
id          = "db"
name        = "db"
plugin_id   = "p"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
"""


async def facts(cluster, id="db"):
    return (await cluster.admin("GET", f"/v1/volume/csi/{id}/facts"))[1]["Facts"]


@pytest.fixture
async def db(run, cluster):
    await run("create db --class plain")
    assert (await cluster.admin("PUT", "/v1/volume/csi/db/facts", OWN))[0] == 200
    assert await facts(cluster) == OWN | OF_DISK


@pytest.mark.parametrize("form", ["", "--json"])
async def test_an_export_says_all_facts_and_a_register_takes_them(db, run, cluster, form):
    exported = await run(f"export db {form}")
    assert "0 to create, 0 to change" in await run("apply --dry-run -", stdin=exported)
    cluster.driver.disks["elsewhere"] = cluster.driver.disks["pid-1"]
    await run("register -", stdin=exported.replace("pid-1", "elsewhere").replace('"db"', '"moved"'))
    assert await facts(cluster, "moved") == OWN | OF_DISK
    assert (await cluster.admin("GET", "/v1/volume/csi/moved/disk"))[1]["Root"]["Subdirectory"] == "data"


async def test_a_restore_brings_all_facts_back(db, run, cluster):
    await run("deregister db")
    await run("restore db")
    assert await facts(cluster) == OWN | OF_DISK


async def test_a_new_volume_of_the_same_id_inherits_no_fact(db, run, cluster):
    await run("delete db")
    await run("create db --class plain")
    assert await facts(cluster) == OF_DISK


async def test_the_history_names_each_fact(db, cluster):
    changed = (await cluster.admin("GET", "/v1/volume/csi/db/history"))[1][-1]
    assert {field["Name"] for field in changed["Fields"]} == {fact.name for fact in FACTS if not fact.of_disk}


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"Subdirectory": "../etc"}, "invalid subdirectory"),
        ({"Subdirectory": "other"}, "its disk was made here"),
        ({"Protected": "yes"}, "true or false"),
        ({"SnapshotSchedule": "daily"}, "every 6h, kept for 7d"),
        ({"Failover": "maybe"}, "unknown failover"),
    ],
)
async def test_a_bad_fact_changes_nothing(db, cluster, given, words):
    status, text = await cluster.admin("PUT", "/v1/volume/csi/db/facts", {"Protected": True} | given)
    assert (status in (400, 409), words in text) == (True, True), text
    assert await facts(cluster) == OWN | OF_DISK


async def test_a_file_protects_its_volume_from_the_create_on(run, cluster):
    await run("create -", stdin=FILE + "protected = true\n")
    assert "Protected = yes" in await run("status db")
    for verb in ("delete", "deregister"):
        assert "volstore volume unprotect -- db" in await run(f"{verb} db", code=1)
    await run("apply -", stdin=FILE)
    assert await facts(cluster) == {"Protected": True}
    await run("unprotect db")
    assert await facts(cluster) == {}
    await run("delete db")


async def test_a_protected_class_protects_itself_and_its_volumes(run, cli, cluster):
    await run("create db --class plain")
    shown = json.loads((await cli("class", "status", "--json", "plain")).stdout)
    assert (await cli("class", "apply", "-", stdin=json.dumps(shown | {"Protected": True}).encode())).code == 0
    assert "is protected" in await run("delete db", code=1)
    await run("unprotect db")
    await run("delete db")
    assert "class plain is protected" in (await cli("class", "delete", "plain")).stderr


async def test_a_file_is_applied_once_however_it_spells_its_schedule(run, cluster):
    file = FILE + 'snapshot_schedule = "every 360m,kept for 7d"\n'
    assert "takes its directory_owner from its class" in await run(
        "create -", stdin=file + 'directory_owner = "999"\n', code=1
    )
    await run("create -", stdin=file)
    assert await facts(cluster) == {"SnapshotSchedule": "every 6h, kept for 168h"}
    assert "0 to create, 0 to change" in await run("apply --dry-run -", stdin=file)
