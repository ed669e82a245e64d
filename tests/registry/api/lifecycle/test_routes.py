"""The routes of operations beyond Nomad's recorded walk: waiting, rights, secrets, and what Terraform needs."""

import asyncio
import json

import pytest

from tests.process.agents import until
from tests.registry.api.lifecycle.agent import Agent
from tests.registry.api.lifecycle.helpers import WRITER, WRITES, body, create
from tests.registry.http.guarded import NODE_SECRET, client


async def test_an_operation_outlives_its_request_and_shows_its_step(agent):
    agent.open.clear()
    detached = await create(agent, query="detach=true")
    (one,) = detached["Operations"]
    assert (detached["Volumes"], one["Step"]) == ([], "creating the disk, by node n1")
    status, text = await agent.admin("PUT", "/v1/volume/csi/v/create?wait=1ms", body())
    assert (status, f"operation {one['ID']} goes on" in text) == (503, True)
    assert (await agent.admin("GET", "/v1/operations"))[1]["VolumeOperations"] == [one]
    lease = await agent.own("PUT", f"/v1/operation/{one['ID']}/lease", {"Attempt": 1})
    assert lease["LeaseNs"] == 90 * 10**9
    ended = asyncio.create_task(agent.admin("GET", f"/v1/operation/{one['ID']}?index={lease['Index']}"))
    await until(lambda: len(agent.api.registry.watch))
    agent.open.set()
    assert (await ended)[1]["State"] == "done"
    assert (await agent.admin("GET", "/v1/volume/csi/v/disk"))[1]["CSIName"] == "v"


@pytest.mark.usefixtures("no_bin")
async def test_a_registered_disk_is_deleted_on_the_host_that_has_it(agent):
    near = await agent.runs("local", topology={"host": "n1"})
    async with Agent(agent.api, "n2", "33333333-3333-3333-3333-333333333333").running() as other:
        far = await other.runs("local", topology={"host": "n2"})
        disk = far._new(far.disks, "old", 10)
        assert (await agent.admin("PUT", "/v1/volume/csi/v", body(PluginID="local", ExternalID=disk.id)))[0] == 200
        await other.runs("local", topology={"host": "n2"}, healthy=False)
        status, text = await agent.admin("DELETE", "/v1/volume/csi/v/delete?wait=1ms")
        assert (status, "waiting for its turn at a healthy controller" in text) == (503, True)
        unchecked = body("w", PluginID="local", ExternalID="elsewhere")
        assert (await agent.admin("PUT", "/v1/volume/csi/w", unchecked))[0] == 200
        status, text = await agent.admin("DELETE", "/v1/volume/csi/w/delete")
        assert (status, "can't be asked" in text) == (409, True)
        await other.runs("local", topology={"host": "n2"})
        assert (await agent.admin("DELETE", "/v1/volume/csi/v/delete"))[0] == 200
    assert (far.disks, "DeleteVolume" in dict(near.calls)) == ({}, False)


async def test_a_delete_during_a_create_leaves_no_disk(agent):
    assert (await agent.admin("PUT", "/v1/class/fast", {"Name": "fast", "PluginID": "p"}))[0] == 200
    agent.open.clear()
    _, begun = await agent.admin("PUT", "/v1/volume/csi/v/create?detach=true", {"Volumes": [{"Class": "fast"}]})
    (one,) = begun["Operations"]
    deleting = asyncio.create_task(agent.admin("DELETE", "/v1/volume/csi/v/delete"))
    await until(lambda: agent.api.registry.state.lifecycle.operations.get(one["ID"]).cancelled)
    assert (await agent.admin("PUT", f"/v1/operation/{one['ID']}/lease", {"Attempt": 1}, NODE_SECRET))[0] == 409
    agent.open.set()
    assert await deleting == (200, "")
    assert [method for method, _ in agent.drivers["p"].calls] == ["CreateVolume", "DeleteVolume"]


async def test_terraform_reads_back_what_it_sent_and_its_update_expands(agent):
    request = {"Required": [{"Segments": {"rack": "r1"}}], "Preferred": []}
    sent = {**WRITER, "ExternalID": "", "MountOptions": {}, "RequestedTopologies": request}
    await create(agent, **sent, RequestedCapacityMin=10)
    assert (await create(agent, **sent, RequestedCapacityMin=20))["Warnings"] == ""
    _, read = await agent.admin("GET", "/v1/volume/csi/v")
    assert (read["RequestedTopologies"], read["RequestedCapabilities"], read["Capacity"]) == (request, [WRITER], 20)


async def test_an_expansion_alone_keeps_the_secrets(agent):
    await create(agent, RequestedCapacityMin=10)
    status, answer = await agent.admin("PUT", "/v1/volume/csi/v/expand", {"RequestedCapacityMin": 30})
    assert (status, answer["Volumes"][0]["Capacity"]) == (200, 30)
    assert agent.api.registry.state.volume("default", "v").secrets == {"key": "hush"}


async def test_a_register_without_a_controller_succeeds_and_expands_later(agent):
    await create(agent, RequestedCapacityMin=10)
    await agent.runs("p", healthy=False)
    status, answer = await agent.admin("PUT", "/v1/volume/csi/v", body(RequestedCapacityMin=20))
    assert status == 200
    assert "as soon as a controller is up" in answer["Warnings"]
    _, answer = await agent.admin("PUT", "/v1/volume/csi/new", body("new", ExternalID="x"))
    assert "it isn't checked: no healthy controllers" in answer["Warnings"]
    await agent.runs("p")
    await until(lambda: agent.api.registry.state.volume("default", "v").capacity == 20)


async def test_another_namespace_neither_sees_copies_nor_deletes(agent):
    await agent.may_mount_in("default", "other")
    disk = (await create(agent))["Volumes"][0]["ExternalID"]
    _, taken = await agent.admin("PUT", "/v1/volumes/snapshot", {"Snapshots": [{"SourceVolumeID": "v", "Name": "s"}]})
    snapshot, operation = taken["Snapshots"][0]["ID"], taken["Operations"][0]["ID"]
    stranger = client(agent.api, 1, WRITES)
    for method, path, sent in (
        ("PUT", "/v1/volume/csi/c/create?", body("c", CloneID=disk)),
        ("PUT", "/v1/volume/csi/c/create?", body("c", SnapshotID=snapshot)),
        ("DELETE", f"/v1/volumes/snapshot?plugin_id=p&snapshot_id={snapshot}&", None),
        ("GET", f"/v1/operation/{operation}?", None),
        ("DELETE", f"/v1/operation/{operation}?", None),
    ):
        assert (await agent.admin(method, f"{path}namespace=other", sent, stranger))[0] == 403, path
    for path, name in (("volumes/snapshot", "Snapshots"), ("volumes/external", "Volumes")):
        assert (await agent.admin("GET", f"/v1/{path}?plugin_id=p&namespace=other", None, stranger))[1][name] == []
    for path in ("snapshots", "volumes/operations"):
        assert await agent.admin("GET", f"/v1/{path}?namespace=*", None, stranger) == (200, [])
    guest = client(agent.api, 2, WRITES + 'namespace "default" { capabilities = ["csi-mount-volume"] }')
    assert (await agent.admin("PUT", "/v1/volume/csi/c/create?namespace=other", body("c", CloneID=disk), guest))[
        0
    ] == 200


async def test_the_history_names_who_asked_and_nothing_shows_secrets(agent):
    await agent.may_mount_in("default", "other")
    secret = client(agent.api, 1, WRITES)
    shown = [await agent.admin("PUT", "/v1/volume/csi/v/create?namespace=other", body(), secret)]
    wanted = {"Snapshots": [{"SourceVolumeID": "v", "Name": "s", "Secrets": {"more": "hush"}}]}
    shown.append(await agent.admin("PUT", "/v1/volumes/snapshot?namespace=other", wanted, secret))
    for path in ("snapshots", "volumes/operations", "volume/csi/v/disk", "volume/csi/v/history"):
        shown.append(await agent.admin("GET", f"/v1/{path}?namespace=other"))
    assert {status for status, _ in shown} == {200}
    assert "hush" not in json.dumps(shown)
    assert "accessor-of-00000001" in json.dumps(shown[-1])


async def test_a_node_creates_only_from_a_class(agent):
    assert (await agent.admin("PUT", "/v1/volume/csi/v/create?if_missing=true", body(), NODE_SECRET))[0] == 403
    asked = {"Volumes": [{"ID": "v", "Class": "none"}]}
    assert (await agent.admin("PUT", "/v1/volume/csi/v/create?if_missing=true", asked, NODE_SECRET))[0] == 404
    path = "/v1/volume/csi/v/create?if_missing=true&namespace=other"
    assert (await agent.admin("PUT", path, asked, NODE_SECRET))[0] == 403


@pytest.mark.parametrize(
    ("query", "sent", "text"),
    [
        ("", {"Volumes": body()["Volumes"] * 2}, "is given twice"),
        ("", {"Volumes": body()["Volumes"] * 101}, "at most 100"),
        ("", body(Class=7), "Class"),
        ("", body("w"), "the path names"),
        ("wait=soon", body(), "wait"),
        ("node_id=nobody", body(), "is no node's ID"),
    ],
)
async def test_bad_input_begins_nothing(agent, query, sent, text):
    status, answer = await agent.admin("PUT", f"/v1/volume/csi/v/create?{query}", sent)
    assert (status, text in answer) == (400, True), answer
    assert not agent.api.registry.state.lifecycle.operations


async def test_a_disk_in_the_drivers_list_names_its_volume_and_has_its_context(agent):
    await create(agent)
    assert (await agent.admin("PUT", "/v1/volume/csi/v", body(Context={"server": "nas"})))[0] == 200
    (disk,) = (await agent.admin("GET", "/v1/volumes/external?plugin_id=p"))[1]["Volumes"]
    assert (disk["Status"], disk["VolumeContext"]["server"]) == ("registered as default/v", "nas")


def batch(disks):
    return {"Volumes": [body(f"v{n}", ExternalID=disk)["Volumes"][0] for n, disk in enumerate(disks)]}


async def test_the_plugin_checks_and_grows_each_volume_of_a_large_register(agent):
    driver = agent.drivers["p"]
    disks = [driver._new(driver.disks, f"d{number}", 10).id for number in range(101)]
    status, text = await agent.admin("PUT", "/v1/volumes", batch([*disks[:100], "missing"]))
    assert (status, "missing" in str(text), agent.api.registry.state.volume_count()) == (400, True, 0), text
    status, answer = await agent.admin("PUT", "/v1/volumes", sent := batch(disks))
    assert (status, answer["Warnings"]) == (200, "")
    sent["Volumes"][-1]["RequestedCapacityMin"] = 20
    assert (await agent.admin("PUT", "/v1/volumes", sent))[0] == 200
    assert driver.disks[disks[-1]].size == 20


async def test_a_large_register_waits_only_once_for_a_plugin_that_hangs(agent, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.lifecycle.learning.SECONDS", 0.01)
    agent.open.clear()
    status, answer = await agent.admin("PUT", "/v1/volumes", batch(f"d{number}" for number in range(250)))
    assert (status, "didn't answer in time" in answer["Warnings"]) == (200, True)
    assert len(agent.api.registry.state.lifecycle.questions) == 100
