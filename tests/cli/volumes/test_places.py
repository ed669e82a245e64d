"""Whoever asks for data back is shown every place that has it, and each printed command works."""

import json
import shlex
import time
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.problems import seen
from tests.registry.http.conftest import quiet_log
from volstore.registry.core.volumes.rows import Topology
from volstore.registry.health import checks
from volstore.registry.health.storage import problems
from volstore.registry.health.volumes.unreachable import of_all

__all__ = ["quiet_log"]
WEEK = 7 * 24 * 3600 * 10**9


@pytest.fixture
async def saved(run, cluster):
    """The volume db has a snapshot and a backup."""
    await run("create db --class fast")
    cluster.restic.contents["pid-1"] = "rows"
    await run("snapshot create db monday")
    await run("backup setup /backups")
    return (await run("backup create db")).split()[2]


@pytest.fixture
def typed(cli):
    async def type_in(line):
        done = await cli(*shlex.split(line.rpartition(": volstore ")[2]))
        assert done.code == 0, done
        return done

    return type_in


def disk_of(cluster):
    return cluster.api.registry.state.volume("default", "db").external_id


def notices(cluster, later=0):
    found = checks.of_cluster(seen(cluster.api.registry.state, now=time.time_ns() + later))
    return [problem.text for problem in found if problem.kind == "began-empty"]


@pytest.mark.parametrize("place", ["snapshot", "backup"])
@pytest.mark.parametrize("is_gone", [False, True])
async def test_a_refused_restore_names_the_snapshots_and_the_backups(saved, run, typed, cluster, place, is_gone):
    if is_gone:
        await run("delete db --despite-snapshots")
        await run("bin empty db --despite-snapshots")
    (line,) = (line for line in (await run("restore db", code=1)).splitlines() if f"* in 1 {place}(s)" in line)
    await typed(line)
    assert disk_of(cluster) != "pid-1"


@pytest.mark.parametrize("source", ["monday", "--from-backup db"])
async def test_the_printed_command_undoes_a_revert_and_the_backups_stay_the_volumes(
    saved, cli, run, typed, cluster, source
):
    reverted = await cli("volume", "revert", "db", *source.split())
    new_disk = disk_of(cluster)
    assert "revert --from-bin=pid-1 -- db" in await run("restore db", code=1)
    undone = await typed(reverted.stderr.splitlines()[-1])
    assert disk_of(cluster) == "pid-1"
    assert [row["VolumeID"] for row in json.loads(await run("backup list --json"))] == ["db"]
    assert "it got a former disk back" in await run("history db")
    await typed(undone.stderr.splitlines()[-1])
    assert (disk_of(cluster), notices(cluster)) == (new_disk, [])


async def test_a_wrong_revert_from_the_bin_changes_nothing(saved, run, cluster):
    await run("revert db monday")
    present = disk_of(cluster)
    assert 'with the disk "typo" is in the bin' in await run("revert db --from-bin typo", code=1)
    await run("revert db monday --from-bin pid-1", code=2)
    await run("protect db")
    assert "is protected" in await run("revert db --from-bin pid-1", code=1)
    await run("unprotect db")
    assert disk_of(cluster) == present
    await run("delete db --despite-snapshots")
    assert "volume restore --disk=pid-1" in await run("revert db --from-bin pid-1", code=1)
    await run("create db --class plain")
    assert "another class" in await run("revert db --from-bin pid-1", code=1)


async def test_the_history_names_the_backup(saved, run, cluster):
    await run("create copy --from-backup db")
    await run("revert db --from-backup db")
    for id, words in (("copy", "created from"), ("db", "reverted to")):
        changes = (await cluster.admin("GET", f"/v1/volume/csi/{id}/history"))[1]
        (change,) = (change for change in changes if change["PlainSummary"] == f"{words} backup {saved}")
        assert change["Summary"].endswith(f": {saved}")
    assert (await cluster.admin("GET", f"/v1/volume/csi/db?as_of={change['Index'] - 1}"))[1]["ExternalID"] == "pid-1"


@pytest.mark.parametrize("way", [0, 1], ids=["bin", "backup"])
async def test_an_empty_volume_in_the_place_of_older_data_has_a_notice_until_that_data_is_back(
    saved, run, typed, cluster, way
):
    assert notices(cluster) == []
    await run("delete db --despite-snapshots")
    summary = (await cluster.admin("GET", "/v1/volume/csi/db/summary"))[1]
    assert (summary["HasOlderData"], len(summary["WaysBack"])) == (True, 3)
    body = {"Volumes": [{"ID": "db", "Class": "fast"}]}
    assert (await cluster.admin("PUT", "/v1/volume/csi/db/create?if_missing=true", body))[0] == 200
    (notice,) = notices(cluster)
    assert notices(cluster, WEEK) == []
    await typed(notice.split("; ")[way])
    assert (cluster.restic.contents[disk_of(cluster)], notices(cluster)) == ("rows", [])


async def test_a_class_of_throw_away_volumes_gets_no_notice(run, cluster):
    scratch = {"PluginID": "p", "DefaultSize": 2**20, "KeepDeleted": "1h", "DeleteOnRemove": True}
    assert (await cluster.admin("PUT", "/v1/class/scratch", scratch))[0] == 200
    for words in ("create db --class scratch", "delete db", "create db --class scratch"):
        await run(words)
    assert notices(cluster) == []


async def test_a_deleted_volumes_disk_brings_its_settings_back_so_that_its_backups_stay_as_long(saved, run, cluster):
    await run("backup schedule db --every 24h --keep 9000h")
    await run("delete db --despite-snapshots")
    await run("create db --class fast")
    await run("revert db --from-bin pid-1")
    assert "kept for 9000h" in await run("export db")


async def test_an_empty_backup_is_not_offered_in_the_place_of_one_with_files(saved, run, typed, cluster):
    cluster.restic.contents["pid-1"] = ""
    await run("backup create db")
    (line,) = (line for line in (await run("restore db", code=1)).splitlines() if "the newest usable one" in line)
    await typed(line)
    assert cluster.restic.contents[disk_of(cluster)] == "rows"


async def test_the_cures_of_a_lost_local_disk_name_its_backup_and_give_nothing_up(saved, cluster, monkeypatch):
    state = cluster.api.registry.state
    volume = replace(state.volume("default", "db"), topologies=(Topology({"node": "gone"}),))
    monkeypatch.setattr(problems, "_title", lambda *_: "a fresh host's storage")
    gone = problems._disk_gone(state, volume, SimpleNamespace(node_id="n", plugin_id="p"))
    state.put_volume(volume)
    (stranded,) = of_all(state)
    for text in (gone.text, stranded.why):
        assert text.endswith(f"`volstore volume revert --from-backup={saved} -- db`")


async def test_the_cure_of_a_revert_to_a_lost_disk_undoes_that_revert(saved, run, typed, cluster, monkeypatch):
    await run("revert db --from-backup db")
    restored, state = disk_of(cluster), cluster.api.registry.state
    await run("revert db --from-bin pid-1")
    monkeypatch.setattr(problems, "_title", lambda *_: "a fresh host's storage")
    gone = problems._disk_gone(state, state.volume("default", "db"), SimpleNamespace(node_id="n", plugin_id="p"))
    await typed(f": {gone.text.split('`')[-2]}")
    assert disk_of(cluster) == restored
