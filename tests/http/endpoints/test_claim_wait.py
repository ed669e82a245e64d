"""What a scheduler learns of attachments: by a claim that waits, and in a volume's read."""

from __future__ import annotations

import asyncio
from typing import Any

from tests.http.conftest import Api
from tests.http.endpoints import test_node_agents
from tests.http.endpoints.test_node_agents import put, work
from tests.http.guarded import MANAGEMENT, client, waiting, with_token

fleet = test_node_agents.fleet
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
