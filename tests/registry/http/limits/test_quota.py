"""A token can't make the members hold more and more: a full namespace refuses what makes it grow, and nothing else."""

import json
import re
from collections.abc import AsyncIterator
from io import BytesIO
from typing import Any

import pytest

from tests.registry.http.conftest import Api, stub, volume
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, served, with_token
from volstore.registry.core import quota
from volstore.registry.core.claims import counts
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.commands import quota_refusal
from volstore.registry.core.quota import LEAST_REWRITTEN
from volstore.registry.core.state import State
from volstore.registry.core.store.tables import AT_MOST_LATER

WRITES = 'namespace "*" { policy = "write"\ncapabilities = ["host-volume-register"] }\nplugin { policy = "read" }'
MUCH = {"a": "x" * 2000}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served(namespace_bytes=2000):
        yield one


async def put(api: Api, secret: str, path: str, body: Any) -> int:
    return (await api.do("PUT", f"/v1/{path}", json=body, **with_token(secret)))[0]


async def test_volumes_fill_their_own_namespace_until_some_are_removed(api: Api) -> None:
    writer = client(api, 1, WRITES)
    assert await put(api, writer, "volumes", volume("large", Context=MUCH, Secrets={"k": "old"})) == 200
    index = api.registry.state.index
    status, _, text = await api.do("PUT", "/v1/volumes", json=volume("more"), **with_token(writer))
    assert (status, "limits_namespace_bytes" in text, api.registry.state.index) == (413, True, index)
    assert await put(api, writer, "volumes", {"Volumes": [volume("large", Secrets=MUCH)]}) == 413
    assert (
        await put(api, writer, "volumes", {"Volumes": [volume("large", Secrets={"k": "new"}, MountOptions=None)]})
        == 200
    )
    assert await put(api, writer, "volumes?namespace=prod", volume("more")) == 200
    assert await put(api, MANAGEMENT, "volumes", volume("managed")) == 200
    assert (await api.do("DELETE", "/v1/volume/csi/large", **with_token(writer)))[0] == 200
    assert await put(api, writer, "volumes", volume("more")) == 200
    state = api.registry.state
    assert State.restored(state.capture().chunks()).volume_sizes.of("default") == state.volume_sizes.of("default")


async def test_claims_go_on_for_longer_and_can_always_be_repeated_and_released(api: Api) -> None:
    writer, claim = client(api, 1, WRITES), {"AllocationID": "alloc-default", "Mode": "write"}
    for id in ("a", "b"):
        assert await put(api, MANAGEMENT, "volumes", volume(id, Context=MUCH)) == 200
        assert await put(api, writer, "volume/csi/a/claim", claim) == 200
    assert await put(api, writer, "volume/csi/b/claim", claim) == 413
    assert await put(api, writer, "volume/csi/a/claim", {**claim, "Mode": "release"}) == 200


async def test_a_node_cannot_stuff_its_allocations_but_can_end_them(api: Api) -> None:
    assert await put(api, MANAGEMENT, "allocation/a", stub("a", NodeID="n1")) == 200
    for id, status in (("alloc-default", 200), ("a", 413)):
        assert await put(api, NODE_SECRET, f"allocation/{id}", stub(id, NodeID="n1", Other=MUCH)) == status
    assert await put(api, NODE_SECRET, "allocation/a", stub("a", NodeID="n1", ClientStatus="complete")) == 200


async def test_host_volumes_have_the_bound_too(api: Api) -> None:
    writer = client(api, 1, WRITES)
    for name, status in (("a", 200), ("b", 413)):
        body = {"Volume": {"Name": name, "NodeID": "n1", "HostPath": f"/{name}", "Parameters": MUCH}}
        assert await put(api, writer, "volume/host/register", body) == status


async def test_a_short_batch_cannot_have_many_large_volumes_rewritten(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", 5000)
    writer = client(api, 1, WRITES)
    assert await put(api, writer, "volumes", {"Volumes": [volume(id, Context=MUCH) for id in "abc"]}) == 200
    for caller in (writer, MANAGEMENT):
        assert await put(api, caller, "volumes", {"Volumes": [volume(id) for id in "abc"]}) == 413
    assert await put(api, writer, "volumes", {"Volumes": [volume(id) for id in "ab"]}) == 200


async def test_a_large_allocation_can_end_but_not_grow_by_ending_again(api: Api) -> None:
    """Its end releases its claims, and "complete" is longer than "running"."""
    assert await put(api, MANAGEMENT, "allocation/a", stub("a", NodeID="n1", Other=MUCH)) == 200
    state = api.registry.state
    running = state.allocation("a")
    for more, status in ((5000, 413), (500, 200), (500, 200), (600, 413)):
        ended = stub("a", NodeID="n1", Other=MUCH, ClientStatus="complete", Last="x" * more)
        assert await put(api, NODE_SECRET, "allocation/a", ended) == status
    assert running is not None
    assert quota_refusal(2000, state, PutAllocations((running,))) is not None


async def test_a_host_volume_in_a_full_namespace_can_change_unless_it_grows(api: Api) -> None:
    writer = client(api, 1, WRITES)
    made = {"Name": "a", "NodeID": "n1", "HostPath": "/a", "Parameters": MUCH}
    assert await put(api, writer, "volume/host/register", {"Volume": made}) == 200
    (row,) = api.registry.state.host_volumes.volumes
    for parameters, status in (({**MUCH, "b": "c"}, 413), (MUCH, 200), ({}, 200)):
        body = {"Volume": {**made, "ID": row.id, "Parameters": parameters}}
        assert await put(api, writer, "volume/host/register", body) == status


async def test_full_claims_of_task_groups_stop_no_report_that_makes_none(api: Api) -> None:
    placed = stub("a", NodeID="n1", HostVolumeIDs=["v"], TaskGroup="g")
    assert await put(api, MANAGEMENT, "allocation/a", {**placed, "ClientStatus": "pending"}) == 200
    state = api.registry.state
    state.host_volumes.claim_sizes.add(state.allocation("a"), 2000)
    assert await put(api, NODE_SECRET, "allocation/a", placed) == 200
    assert await put(api, NODE_SECRET, "allocation/a", {**placed, "TaskGroup": "h"}) == 413


async def test_an_allocation_without_room_is_refused_alone_also_when_the_batch_is_repeated(api: Api) -> None:
    assert await put(api, MANAGEMENT, "allocation/a", stub("a", NodeID="n1", Other=MUCH)) == 200
    grown, ended = stub("alloc-default", NodeID="n1", Other=MUCH), stub("a", NodeID="n1", ClientStatus="complete")
    assert await put(api, NODE_SECRET, "allocations", {"Allocations": [grown]}) == 413
    for why in ("limits_namespace_bytes", "refused at first"):
        status, _, answer = await api.do(
            "PUT",
            "/v1/allocations?idempotency_token=k",
            json={"Allocations": [grown, ended]},
            **with_token(NODE_SECRET),
        )
        assert (status, answer["Stored"]) == (200, ["a"])
        assert [(one["ID"], why in one["Error"]) for one in answer["Refused"]] == [("alloc-default", True)]
    assert not any("Other" in row.stub for row in api.registry.state.allocations())


@pytest.mark.parametrize(
    ("keys", "value", "escaped", "what"),
    [
        (700, "x", True, "values"),
        (1, "x" * 40_000, True, "bytes"),
        (1, "\N{GRINNING FACE}" + "x" * 20_000, True, "bytes"),
        (1, "\N{GRINNING FACE}" + "x" * 20_000, False, "bytes"),
    ],
    ids=["values", "bytes", "escaped wide text", "wide text"],
)
async def test_nobody_can_send_a_batch_that_holds_every_member(
    api: Api, keys: int, value: str, escaped: bool, what: str
) -> None:
    much, ids = {f"{key}": value for key in range(keys)}, [f"x{number}" for number in range(30)]
    assert await put(api, MANAGEMENT, "allocations", {"Allocations": [stub(id, NodeID="n1") for id in ids]}) == 200
    for secret, name, rows in (
        (client(api, 1, WRITES), "Volumes", [volume(id, Context=much, Topologies=[{"Segments": None}]) for id in ids]),
        (NODE_SECRET, "Allocations", [stub(id, NodeID="n1", Other=much) for id in ids]),
    ):
        path, body = f"/v1/{name.lower()}", json.dumps({name: rows}, ensure_ascii=escaped).encode()
        status, _, text = await api.do("PUT", path, data=BytesIO(body), **with_token(secret))
        assert status == 413
        (advice,) = re.findall(rf"{name}: a batch may store \d+ {what}.*: send (\d+) at once", text)
        index = api.registry.state.index
        status = (await api.do("PUT", path, data=BytesIO(body), **with_token(MANAGEMENT)))[0]
        if name == "Volumes":
            assert (status, api.registry.state.index) == (413, index)
        else:
            assert (status, api.registry.state.index >= index + 4) == (200, True)  # in pieces
        fewer = json.dumps({name: rows[: int(advice)]}).encode()
        assert (await api.do("PUT", path, data=BytesIO(fewer), **with_token(MANAGEMENT)))[0] == 200


async def test_long_histories_count_in_what_a_batch_rewrites(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", 2000)
    batch = {"Volumes": [volume(id) for id in "ab"]}
    for _ in range(2):
        assert await put(api, MANAGEMENT, "volumes", batch) == 200
    for context in (MUCH, {"a": "little"}) * 5:
        assert await put(api, MANAGEMENT, "volumes", {"Volumes": [volume("a", Context=context)]}) == 200
    assert await put(api, MANAGEMENT, "volumes", batch) == 413


async def test_a_short_report_cannot_have_many_volumes_rewritten(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "VOLUMES_OF_ONE", 2)
    writer, claim, running = client(api, 1, WRITES), {"AllocationID": "a", "Mode": "write"}, stub("a", NodeID="n1")
    assert await put(api, MANAGEMENT, "allocation/a", running) == 200
    assert await put(api, MANAGEMENT, "volumes", {"Volumes": [volume(id) for id in "xyz"]}) == 200
    assert [await put(api, writer, f"volume/csi/{id}/claim", claim) for id in "xyzy"] == [200, 200, 413, 200]
    assert await put(api, NODE_SECRET, "allocation/a", running) == 200
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", LEAST_REWRITTEN)
    for path, body in ("allocation/a", running), ("allocations", {"Allocations": [running]}):
        assert [await put(api, caller, path, body) for caller in (NODE_SECRET, MANAGEMENT)] == [413, 200]
    assert await put(api, NODE_SECRET, "allocation/a", {**running, "ClientStatus": "complete"}) == 200
    assert not api.registry.state.volumes_claimed_by("a")


async def test_an_allocation_with_too_many_volumes_keeps_no_other_from_ending(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", 2 * LEAST_REWRITTEN)
    assert await put(api, MANAGEMENT, "volumes", {"Volumes": [volume(id) for id in "xyz"]}) == 200
    for id, namespace in (*zip("xyz", ["default"] * 3, strict=True), ("of-prod", "prod")):
        claim = {"AllocationID": f"alloc-{namespace}", "Mode": "write"}
        assert await put(api, MANAGEMENT, f"volume/csi/{id}/claim?namespace={namespace}", claim) == 200
    greedy = stub("alloc-default", NodeID="n1")
    ended = stub("alloc-prod", NodeID="n1", Namespace="prod", ClientStatus="complete")
    _, _, answer = await api.do(
        "PUT", "/v1/allocations", json={"Allocations": [greedy, ended]}, **with_token(NODE_SECRET)
    )
    assert (answer["Stored"], [one["ID"] for one in answer["Refused"]]) == (["alloc-prod"], ["alloc-default"])
    assert not api.registry.state.volumes_claimed_by("alloc-prod")


@pytest.mark.parametrize("size", [1, 3000], ids=["with room", "alone"])
async def test_running_allocations_with_few_large_volumes_keep_no_other_from_ending(
    api: Api, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", 2 * LEAST_REWRITTEN)
    running, idle, ending = (stub(id, NodeID="n1") for id in ("running", "idle", "ending"))
    assert await put(api, MANAGEMENT, "allocations", {"Allocations": [running, idle, ending]}) == 200
    for id, length, claimer in (("x", 3000, "running"), ("y", size, "ending"), ("z", size, "ending")):
        assert await put(api, MANAGEMENT, "volumes", volume(id, Context={"a": "x" * length})) == 200
        assert await put(api, MANAGEMENT, f"volume/csi/{id}/claim", {"AllocationID": claimer, "Mode": "write"}) == 200
    report = {"Allocations": [running, idle, {**ending, "ClientStatus": "complete"}]}
    for stored in (["idle", "ending"], ["running", "idle", "ending"]):
        _, _, answer = await api.do("PUT", "/v1/allocations", json=report, **with_token(NODE_SECRET))
        assert answer["Stored"] == stored
        assert not api.registry.state.volumes_claimed_by("ending")


async def test_only_few_crowded_volumes_are_cheap_to_rewrite(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The table puts off the encoding of so many rows, and of no more."""
    monkeypatch.setattr(counts, "MANY", 0)
    monkeypatch.setattr(quota, "REWRITTEN_BYTES", 20 * LEAST_REWRITTEN)
    claim, running = {"AllocationID": "alloc-default", "Mode": "write"}, stub("alloc-default", NodeID="n1")
    for number in range(AT_MOST_LATER + 1):
        assert await put(api, NODE_SECRET, "allocation/alloc-default", running) == 200
        large = volume(f"v{number}", Context={f"{key}": "x" * 1000 for key in range(10)})
        assert await put(api, MANAGEMENT, "volumes", large) == 200
        assert await put(api, MANAGEMENT, f"volume/csi/v{number}/claim", claim) == 200
    assert await put(api, NODE_SECRET, "allocation/alloc-default", running) == 413


@pytest.mark.parametrize("field", ["CSINodePlugins", "CSIControllerPlugins"])
async def test_a_node_has_few_plugins_as_each_report_rewrites_them(api: Api, field: str) -> None:
    for count, status in ((101, 400), (100, 200)):
        body = {"Name": "n1", "SecretID": NODE_SECRET, field: {f"p{number}": {} for number in range(count)}}
        assert await put(api, NODE_SECRET, "node/n1", body) == status
