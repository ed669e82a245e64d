"""Disks that were only registered: what a request learns from the driver, what it only warns of, and whose they are."""

import pytest

from tests.registry.api.lifecycle.agent import ABLE, Agent
from tests.registry.api.lifecycle.helpers import WRITES, body, create
from tests.registry.http.guarded import MANAGEMENT, client, with_token

VOLUME = "/v1/volume/csi/v"
SNAPSHOT = {"Snapshots": [{"SourceVolumeID": "v", "Name": "s"}]}


async def registered(agent, plugin="p", size=100, **fields):
    driver = agent.drivers[plugin]
    driver.shrinks, disk = True, driver._new(driver.disks, "old", size)
    status, answer = await agent.admin("PUT", VOLUME, body(PluginID=plugin, ExternalID=disk.id, **fields))
    assert status == 200, answer
    return disk


async def test_an_objection_refuses_the_register_but_new_secrets_need_no_consent(agent):
    status, text = await agent.admin("PUT", VOLUME, body(ExternalID="later"))
    assert (status, "could not be found" in text) == (400, True)
    assert (await agent.admin("GET", VOLUME))[0] == 404
    disk = await registered(agent)
    agent.drivers["p"].calls.clear()
    status, answer = await agent.admin("PUT", VOLUME, body(ExternalID=disk.id, Secrets={"key": "new"}))
    assert (status, answer["Warnings"], agent.drivers["p"].calls) == (200, "", [])


async def test_a_create_that_changes_an_existing_volume_needs_the_drivers_consent_too(agent):
    await create(agent)
    before = (await agent.admin("GET", VOLUME))[1]["RequestedCapabilities"]
    block = [{"AccessMode": "single-node-writer", "AttachmentMode": "block-device"}]
    agent.drivers["p"].ValidateVolumeCapabilities = lambda request: {"message": "it is a file system"}
    await create(agent, Secrets={"key": "new"})
    status, text = await agent.admin("PUT", f"{VOLUME}/create", body(RequestedCapabilities=block))
    assert (status, "it is a file system" in text) == (400, True)
    assert (await create(agent, query="if_missing=true", RequestedCapabilities=block))["Warnings"] == ""
    assert (await agent.admin("GET", VOLUME))[1]["RequestedCapabilities"] == before
    await agent.runs("p", healthy=False)
    assert "it isn't checked" in (await create(agent, RequestedCapabilities=block))["Warnings"]


async def test_an_expansion_that_the_driver_refuses_fails_the_register(agent):
    disk = await registered(agent, Capacity=100)
    agent.faults["ControllerExpandVolume"] = ("OUT_OF_RANGE", "too large", False)
    status, text = await agent.admin("PUT", VOLUME, body(RequestedCapacityMin=400, Context={"a": "b"}))
    assert (status, "too large" in text, "other changes are stored" in text, disk.size) == (400, True, True, 100)
    assert (await agent.admin("GET", VOLUME))[1]["Context"] == {"a": "b"}


async def test_a_driver_that_cannot_validate_causes_no_warning_and_a_silent_no_does(agent):
    agent.faults["ValidateVolumeCapabilities"] = ("UNIMPLEMENTED", "", False)
    assert (await agent.admin("PUT", VOLUME, body(ExternalID="x")))[1]["Warnings"] == ""
    agent.faults.clear()
    agent.drivers["p"].ValidateVolumeCapabilities = lambda request: {}
    assert "doesn't confirm" in (await agent.admin("PUT", "/v1/volume/csi/w", body("w", ExternalID="y")))[1]["Warnings"]


async def test_a_register_succeeds_although_the_driver_hangs(agent, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.lifecycle.learning.SECONDS", 0.005)
    agent.open.clear()
    status, answer = await agent.admin("PUT", VOLUME, body(ExternalID="x"))
    assert (status, "didn't answer in time" in answer["Warnings"]) == (200, True)


async def test_a_repeated_register_checks_a_volume_that_was_accepted_unchecked(agent):
    agent.faults["ValidateVolumeCapabilities"] = ("UNAVAILABLE", "the storage is away", False)
    for _ in range(2):
        status, answer = await agent.admin("PUT", VOLUME, body(ExternalID="x"))
        assert (status, "it isn't checked" in answer["Warnings"]) == (200, True)
    agent.faults.clear()
    status, text = await agent.admin("PUT", VOLUME, body(ExternalID="x"))
    assert (status, "could not be found" in text) == (400, True)
    assert (await agent.admin("GET", VOLUME))[0] == 200


async def test_the_driver_is_asked_for_the_capacity_before_a_disk_grows(agent):
    disk = await registered(agent, RequestedCapacityMin=10)
    assert (await agent.admin("PUT", VOLUME, body(RequestedCapacityMin=20)))[0] == 200
    assert (disk.size, (await agent.admin("GET", VOLUME))[1]["Capacity"]) == (100, 100)
    disk.size = 300  # by the storage's own tools
    _, answer = await agent.admin("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 200})
    assert (disk.size, answer["Volumes"][0]["Capacity"], answer["Operations"]) == (300, 300, [])
    assert (await agent.admin("PUT", VOLUME, body(RequestedCapacityMin=400)))[0] == 200
    assert disk.size == 400


async def test_a_capacity_that_the_driver_does_not_tell_must_be_stated(agent):
    await agent.runs("mute", ABLE | {"SupportsListVolumes": False})
    disk = await registered(agent, "mute", RequestedCapacityMin=10)
    _, answer = await agent.admin("PUT", VOLUME, body(PluginID="mute", RequestedCapacityMin=20))
    assert "its disk hasn't grown: nobody knows the capacity" in answer["Warnings"]
    status, text = await agent.admin("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 200})
    assert (status, "--current-size" in text, disk.size) == (409, True, 100)
    assert (await agent.admin("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 200, "CurrentCapacity": 100}))[
        0
    ] == 200
    assert disk.size == 200


async def test_a_snapshot_is_taken_on_the_host_that_has_the_disk(agent):
    near = await agent.runs("local", topology={"host": "n1"})
    near.careless = True
    async with Agent(agent.api, "n2", "33333333-3333-3333-3333-333333333333").running() as other:
        far = await other.runs("local", topology={"host": "n2"})
        disk = await registered(other, "local")
        _, answer = await agent.admin("PUT", "/v1/volumes/snapshot", SNAPSHOT)
    assert ([snapshot.origin for snapshot in far.snapshots.values()], near.snapshots) == ([disk], {})
    assert answer["Snapshots"][0]["SourceCapacity"] == 100


@pytest.mark.parametrize("made_here", [True, False])
async def test_another_namespace_gains_no_right_by_registering_a_disk(agent, made_here):
    await agent.may_mount_in("default", "other")
    if made_here:
        disk = (await create(agent, RequestedCapacityMin=100))["Volumes"][0]["ExternalID"]
    else:
        disk = (await registered(agent, Capacity=100)).id
    stranger = client(agent.api, 1, WRITES)

    async def status(method, path, sent=None):
        return (await agent.admin(method, f"{path}?namespace=other", sent, stranger))[0]

    assert await status("PUT", VOLUME, body(ExternalID=disk)) == 403
    assert (await agent.admin("PUT", f"{VOLUME}?namespace=other", body(ExternalID=disk)))[0] == 200
    assert (await agent.admin("DELETE", VOLUME))[0] == 200
    assert [
        await status("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 200}),
        await status("PUT", f"{VOLUME}/create", body(RequestedCapacityMin=200)),
        await status("PUT", VOLUME, body(RequestedCapacityMin=200, Capacity=100)),
        await status("PUT", "/v1/volumes/snapshot", SNAPSHOT),
        await status("PUT", f"{VOLUME}/schedule", {"Every": "1h", "Keep": "2h"}),
        await status("PUT", "/v1/volume/csi/c/create", body("c", CloneID=disk)),
        await status("DELETE", f"{VOLUME}/delete"),
    ] == [403] * 7
    assert agent.drivers["p"].disks[disk].size == 100


@pytest.mark.parametrize("reverse", ["false", "true"])
async def test_pages_of_snapshots_make_up_the_whole_list(agent, reverse):
    await create(agent)
    wanted = [{"SourceVolumeID": "v", "Name": name} for name in "abcde"]
    assert (await agent.admin("PUT", "/v1/volumes/snapshot", {"Snapshots": wanted}))[0] == 200
    names, token = [], ""
    for _ in range(3):
        path = f"/v1/snapshots?per_page=2&reverse={reverse}&next_token={token}"
        _, headers, page = await agent.api.do("GET", path, **with_token(MANAGEMENT))
        names, token = names + [snapshot["Name"] for snapshot in page], headers.get("X-Nomad-NextToken", "")
    assert (names, token) == (sorted("abcde", reverse=reverse == "true"), "")
