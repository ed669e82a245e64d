"""The bin, kept volumes and reverts, by the command line and the Python client."""

import asyncio
import json

import pytest

from tests.cli.volumes.helpers import WRITABLE
from tests.registry.api.events.listening import listen
from tests.registry.http.conftest import quiet_log
from tests.registry.http.guarded import MANAGEMENT, with_token
from volstore.client import HttpError, KeptVolume, SyncClient

__all__ = ["quiet_log"]


async def history(cluster, words="Summary", id="db"):
    return [change[words] for change in (await cluster.admin("GET", f"/v1/volume/csi/{id}/history"))[1]]


async def test_a_delete_is_undone_from_the_bin_until_that_is_emptied(run, cli, cluster):
    await run("create db --class fast")
    deleted = await cli("volume", "delete", "db")
    assert deleted.stdout == 'Successfully deleted volume "db"!\n'
    assert "volstore volume restore -- db" in deleted.stderr
    assert "volstore volume restore -- db" in (await cluster.admin("GET", "/v1/volume/csi/db"))[1]
    assert "stays until" in await run("bin list")
    assert "hush" not in await run("bin list --json")
    await run("restore db")
    assert (await history(cluster))[-2:] == ["deleted into the bin", "restored"]
    assert (await cluster.admin("DELETE", "/v1/volume/csi/db/delete"))[0] == 200  # as Nomad's clients do
    assert "it has no volume other" in await run("bin empty db other", code=1)
    assert "give --yes" in await run("bin empty", code=1)
    assert await run("bin empty --yes") == 'Destroyed disk pid-1 of volume "db"\n'
    assert (cluster.driver.disks, json.loads(await run("bin list --json"))) == ({}, [])
    assert "only a snapshot of it" in await run("restore db", code=1)


async def test_a_kept_volume_is_listed_restored_deleted_or_forgotten(run, cluster):
    for id in ("a", "b", "c"):
        await run(f"create {id} --class plain")
        await run(f"deregister {id}")
    assert "volstore volume restore -- a" in await run("create a --class plain", code=1)
    assert [line.split()[0] for line in (await run("bin list")).splitlines()] == ["ID", "a", "b", "c"]
    assert 'under the ID "z"' in await run("restore a --as z")
    await run("bin empty --kept b")
    await run("bin forget c")
    assert (sorted(cluster.driver.disks), await run("bin list")) == (["pid-1", "pid-3"], "")


async def test_the_advice_for_a_kept_disk_destroys_no_other_disk_of_its_id(run, cluster):
    await run("create db --class fast")
    await run("delete db")
    await run("create db --class plain")
    await run("deregister db")
    advice = "bin empty --kept --disk=pid-2 -- db"
    assert f"volstore volume {advice} destroys that disk for good" in await run("delete db", code=1)
    await run(advice)
    assert list(cluster.driver.disks) == ["pid-1"]


async def test_a_revert_is_in_the_history(run, cluster):
    await run("create db --class plain")
    cluster.driver.disks["pid-1"].data = "monday's"
    await run("snapshot create db monday")
    assert 'has no snapshot "sunday"' in await run("revert db sunday", code=1)
    await run("revert db monday")
    assert (await history(cluster))[-1] == 'updated: external_id "pid-1" → "pid-3" (it was reverted to a snapshot)'
    assert (cluster.driver.disks["pid-3"].data, "reverted" in await run("bin list")) == ("monday's", True)


async def test_the_history_names_each_source_and_the_deleted_snapshot_of_a_former_disk(run, cluster):
    await run("create db --class fast")
    await run("snapshot create db monday")
    (snapshot,) = (await cluster.admin("GET", "/v1/snapshots"))[1]
    for id, source in (("copy", {"SnapshotID": snapshot["ID"]}), ("twin", {"CloneID": "pid-1"})):
        body = {"Volumes": [{"ID": id, "Class": "fast"} | source]}
        status, answer = await cluster.admin("PUT", f"/v1/volume/csi/{id}/create", body)
        assert status == 200, answer
    await run("revert db monday")
    await run("snapshot delete monday")
    await run("delete twin")
    await run("restore twin --as other")
    assert (await history(cluster, "PlainSummary"))[-2:] == ["reverted to snapshot monday", "snapshot monday deleted"]
    first = [(await history(cluster, "PlainSummary", id))[0] for id in ("copy", "twin", "other")]
    assert first[:2] == ["created from snapshot monday", "created from volume db"]
    assert first[2].startswith("restored from the disk pid-")
    assert first[2].endswith(" of volume twin in the bin")


@pytest.mark.parametrize(("kind", "is_detached"), [("freenas-nfs", True), ("zfs-generic-iscsi", True), ("", False)])
async def test_a_revert_on_zfs_makes_no_clone_of_the_disk_that_goes_to_the_bin(cluster, kind, is_detached):
    def revert():
        client = SyncClient()
        client.put_class({"Name": "nas", "PluginID": "p", "Parameters": {"provisioner_driver": kind}})
        client.create({"ID": "db", "Class": "nas"})  # the model driver answers with the parameters as the context
        client.create_snapshot("db", "monday")
        client.revert("db", "monday")

    await asyncio.to_thread(revert)
    assert cluster.api.registry.state.volume("default", "db").parameters == {"provisioner_driver": kind}
    _, request = cluster.driver.calls[-1]
    assert ("detachedVolumesFromSnapshots" in request["parameters"]) == is_detached


async def test_the_cancel_of_a_detach_leaves_a_create_alone(run, cli, cluster):
    cluster.open.clear()
    operation_id = (await run("create db --class plain --detach")).strip()
    refused = await cli("node", "cancel", operation_id)
    assert (refused.code, "volstore volume operation cancel" in refused.stderr) == (1, True)
    cluster.open.set()
    await run(f"operation wait {operation_id}")


async def test_the_python_client_raises_the_plugins_objection(cluster):
    volume = {"ID": "db", "PluginID": "p", "ExternalID": "nowhere", **WRITABLE}
    with pytest.raises(HttpError, match="could not be found"):
        await asyncio.to_thread(SyncClient().register, volume)


async def test_snapshots_of_an_unknown_plugin_need_a_word(run, cluster):
    for seen in (cluster.nodes["p"], cluster.controllers["p"]):
        seen["Provider"] = "org.democratic-csi.nfs"
    await cluster.report()
    await run("create db --class plain")
    await run("snapshot create db monday")
    assert "--despite-snapshots" in await run("delete db", code=1)
    await run("delete db --despite-snapshots")


@pytest.mark.parametrize(("more", "answer", "code"), [("", "n\n", 1), ("", "", 1), ("", "y\n", 0), ("--yes", "", 0)])
async def test_a_delete_asks_on_a_terminal(run, cluster, monkeypatch, more, answer, code):
    await run("create db --class plain")
    for name in ("has_terminal", "is_typed_by_hand"):
        monkeypatch.setattr(f"volstore.terminal.questions.{name}", lambda: True)
    said = await run(f"delete db {more}", stdin=answer, code=code)
    assert (len(cluster.driver.disks), "destroyed for good" in said) == (code, code == 1)


async def test_the_python_client_knows_the_way_back(cluster):
    def use():
        client = SyncClient()
        client.create({"ID": "db", "Class": "fast"})
        client.create_snapshot("db", "monday")
        assert client.revert("db", "monday").external_id == "pid-3"
        client.protect_volume("db")
        with pytest.raises(HttpError) as refused:
            client.destroy("db")
        client.protect_volume("db", protected=False)
        client.destroy("db")
        with pytest.raises(HttpError) as unclear:
            client.restore("db")
        assert unclear.value.reason == "ambiguous"
        assert client.restore("db", external_id="pid-3").external_id == "pid-3"
        (former,) = client.find(KeptVolume)
        client.destroy_kept(former)
        return refused.value.reason, former.why, client.find(KeptVolume)

    assert await asyncio.to_thread(use) == ("protected", "reverted", [])


async def test_the_python_client_undoes_a_revert(cluster):
    def use():
        client = SyncClient()
        client.create({"ID": "db", "Class": "fast"})
        client.create_snapshot("db", "monday")
        client.revert("db", "monday")
        (former,) = client.find(KeptVolume)
        return client.revert_to_kept(former).external_id, [row.external_id for row in client.find(KeptVolume)]

    assert await asyncio.to_thread(use) == ("pid-1", ["pid-3"])


async def test_what_a_deleted_namespace_has_left_is_for_management_alone(run, cluster):
    await cluster.admin("PUT", "/v1/class/plain", {"PluginID": "p", "DefaultSize": 1, "Secrets": {}})
    await cluster.admin("PUT", "/v1/namespace/lab", {"Name": "lab"})
    await run("create db --class plain --namespace lab")
    await run("deregister db --namespace lab")
    rules = 'namespace "lab" { policy = "write" }\nplugin { policy = "read" }'
    await cluster.admin("PUT", "/v1/acl/policy/lab", {"Name": "lab", "Rules": rules})
    secret = (await cluster.admin("PUT", "/v1/acl/token", {"Type": "client", "Policies": ["lab"]}))[1]["SecretID"]
    assert len((await cluster.admin("GET", "/v1/volumes/kept?namespace=lab", secret=secret))[1]) == 1
    assert (await cluster.admin("DELETE", "/v1/namespace/lab"))[0] == 200
    await cluster.admin("PUT", "/v1/namespace/lab", {"Name": "lab"})
    assert (await cluster.admin("GET", "/v1/volumes/kept?namespace=lab", secret=secret))[1] == []
    for method, act in (("PUT", "restore"), ("PUT", "forget"), ("DELETE", "kept")):
        assert (await cluster.admin(method, f"/v1/volume/csi/db/{act}?namespace=lab", secret=secret))[0] == 403
    await run("restore db --namespace lab")


async def test_class_apply_shows_what_a_file_leaves_out(cli, cluster):
    file = b'class "fast" {\n plugin_id = "p"\n default_size = "1MiB"\n secrets { key = "new" }\n}'
    change = '~ fast: Owner "999" → nothing, Secrets changed\n'
    planned = await cli("class", "apply", "--dry-run", "-", stdin=file)
    assert (planned.code, planned.stdout) == (2, f"{change}1 to create or change; nothing was changed\n")
    assert (await cli("class", "apply", "-", stdin=file)).stderr == planned.stderr + change
    assert (await cli("class", "apply", "--dry-run", "-", stdin=file)).code == 0


async def test_events_have_the_historys_words_for_what_a_volumes_rows_dont_show(run, cluster):
    for words in ("create db --class fast", "protect db", "unprotect db", "delete db", "restore db"):
        await run(words)
    async with listen(cluster.api, "topic=CSIVolume", **with_token(MANAGEMENT)) as stream:
        told = [summary for _, _, summary in await stream.summaries(5)]
    assert told == await history(cluster, "PlainSummary")
    assert told[1:] == ["protected", "unprotected", "deleted into the bin", "restored from the disk pid-1 in the bin"]


@pytest.mark.parametrize(("changes", "marked"), [(3, []), (4, []), (5, [1])])
async def test_a_history_says_where_it_has_dropped_changes(run, cli, cluster, changes, marked):
    """The dropped register is rebuilt from the volume's row, so that alone leaves no gap."""
    assert (await cli("operator", "history", "set", "--changes", "4")).code == 0
    await run("create db --class fast")
    for number in range(changes):
        await run("unprotect db" if number % 2 else "protect db")
    assert [place for place, is_marked in enumerate(await history(cluster, "GapBefore")) if is_marked] == marked
    assert ("may be missing" in (await cli("volume", "history", "db")).stderr) == bool(marked)
