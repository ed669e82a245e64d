"""A scheduler learns of attachments by a claim that waits, and by reading the volume."""

import asyncio
from hashlib import sha256
from typing import Any

import pytest

from tests.registry.api.attachments.helpers import fleet, put, work
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import MANAGEMENT, client, waiting, with_token
from volstore.registry.api.claims import endpoints as claims
from volstore.registry.core.attachments import tables
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.state import State

__all__ = ["fleet"]

VOLUME = "/v1/volume/csi/of-default"
CLAIM = {"AllocationID": "alloc-default", "Mode": "write", "Path": "/srv/v"}
RELEASE = {"AllocationID": "alloc-default", "Mode": "release"}


async def attach(api: Api) -> None:
    (operation,) = (await work(api))["Operations"]
    outcome = {"Attempt": 1, "Code": "OK", "Result": {"publish_context": {"device": "/dev/x"}}}
    assert (await put(api, f"/v1/operation/{operation['ID']}/outcome", outcome))[0] == 200


async def read(api: Api, path: str = VOLUME, secret: str = MANAGEMENT) -> Any:
    status, _, found = await api.get(path, **with_token(secret))
    assert status == 200, found
    return found


async def waiting_claim(api: Api, secret: str = MANAGEMENT) -> asyncio.Task[tuple[int, Any]]:
    task = asyncio.create_task(put(api, f"{VOLUME}/claim?wait=1m", CLAIM, secret))
    await asyncio.wait_for(waiting(api), 30)
    return task


async def test_a_claim_waits_until_its_volume_is_attached(fleet: Api) -> None:
    status, text = await put(fleet, f"{VOLUME}/claim?wait=1ms", CLAIM)
    assert status == 503
    assert "claimed, but not attached yet: operation op-" in text
    task = await waiting_claim(fleet)
    await attach(fleet)
    status, found = await task
    assert (status, found["PublishContext"]) == (200, {"device": "/dev/x"})
    assert "PublishContext" not in (await put(fleet, f"{VOLUME}/claim", CLAIM))[1]


async def test_a_release_ends_the_wait(fleet: Api) -> None:
    task = await waiting_claim(fleet)
    assert (await put(fleet, f"{VOLUME}/claim", RELEASE))[0] == 200
    assert (await task)[0] == 409


async def test_a_token_that_is_removed_meanwhile_gets_no_secrets(fleet: Api) -> None:
    secret = client(fleet, 5, 'namespace "default" { policy = "write" } plugin { policy = "read" }')
    task = await waiting_claim(fleet, secret)
    token = await read(fleet, "/v1/acl/token/self", secret)
    assert (await fleet.do("DELETE", f"/v1/acl/token/{token['AccessorID']}", **with_token(MANAGEMENT)))[0] == 200
    assert (await task)[0] == 403


async def test_a_wrong_wait_changes_nothing(fleet: Api) -> None:
    index = fleet.registry.state.index
    assert (await put(fleet, f"{VOLUME}/claim?wait=soon", CLAIM))[0] == 400
    assert (await put(fleet, f"{VOLUME}/claim?wait=1s", RELEASE))[0] == 400
    assert fleet.registry.state.index == index


async def test_a_read_shows_the_volumes_own_attachments(fleet: Api) -> None:
    assert [one["State"] for one in (await read(fleet))["Attachments"]] == ["attaching"]
    await attach(fleet)
    found = await read(fleet)
    assert found["Attachments"] == [{"NodeID": "n1", "OperationID": "", "Staged": False, "State": "attached"}]
    same_disk = found | {"ID": "twin", "Namespace": "prod"}
    assert (await put(fleet, "/v1/volumes", {"Volumes": [same_disk]}, MANAGEMENT))[0] == 200
    assert "Attachments" not in await read(fleet, "/v1/volume/csi/twin?namespace=prod")


@pytest.mark.parametrize("remembered", [0, 10])
async def test_a_change_of_attachments_ends_a_blocking_read(
    fleet: Api, monkeypatch: pytest.MonkeyPatch, remembered: int
) -> None:
    monkeypatch.setattr(tables, "MOST_MOVED", remembered)
    state = fleet.registry.state
    before = state.index
    path = f"{VOLUME}?index={before}&wait=5m"
    task = asyncio.create_task(read(fleet, path))
    await waiting(fleet)
    await attach(fleet)
    for answer in (task, asyncio.create_task(read(fleet, path))):
        assert (await asyncio.wait_for(answer, 20))["Attachments"][0]["State"] == "attached"
    for one in (state, State.restored(list(state.capture().chunks()))):
        assert one.attachments.changed_since("default", "of-default", before)
        assert not one.attachments.changed_since("default", "of-default", state.index)


async def test_after_a_restore_another_hosts_report_ends_the_wait(fleet: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claims, "LOOK_SECONDS", 0.01)
    await attach(fleet)
    path = f"{VOLUME}/claim?wait=1m&idempotency_token=k"
    assert (await put(fleet, path, CLAIM, MANAGEMENT))[0] == 200
    data = b"".join(fleet.registry.state.capture().chunks())
    for command in (
        BeginRestore("r", len(data), sha256(data).digest()),
        RestorePiece("r", 1, data),
        RestoreBackup("r", foreign=True, hosts_checked=True),
    ):
        fleet.registry.apply(command)
    task = asyncio.create_task(put(fleet, path, CLAIM, MANAGEMENT))
    await asyncio.wait_for(waiting(fleet), 30)
    report = {"BootID": "b", "WorkIndex": fleet.registry.state.index}
    assert (await put(fleet, "/v1/node/n2/attachments", report, MANAGEMENT))[0] == 200
    assert (await asyncio.wait_for(task, 20))[0] == 200


async def test_a_refusal_has_its_reason_in_a_header(fleet: Api) -> None:
    async def reason(path: str = VOLUME, **fields: Any) -> str:
        body = {"AllocationID": "second", "Mode": "write"} | fields
        return (await fleet.do("PUT", f"{path}/claim", json=body, **with_token(MANAGEMENT)))[1]["X-Volstore-Reason"]

    second = {"ID": "second", "NodeID": "n2", "JobID": "j", "ClientStatus": "running", "DesiredStatus": "run"}
    stored = await put(fleet, "/v1/allocations", {"Allocations": [second]}, MANAGEMENT)
    assert stored[0] == 200, stored
    await attach(fleet)
    assert await reason() == "taken"
    assert await reason("/v1/volume/csi/other") == "no-volume"
    assert (await put(fleet, f"{VOLUME}/claim", RELEASE))[0] == 200
    assert await reason() == "leaving"
    assert await reason(AllocationID="alloc-default") == "not-yet"
