"""Host volumes over HTTP, as Nomad's command line, its client and Terraform's provider ask for them."""

import asyncio
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.registry.api.events.listening import listen
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import DENIED, MANAGEMENT, NODE_SECRET, client, served, with_token
from volstore.registry.api.host_volumes.endpoints import found_in

CREATE, REGISTER = "/v1/volume/host/create", "/v1/volume/host/register"
ATTRIBUTES = {"plugins.host_volume.mkdir.version": "0.0.1", "os.name": "debian"}
VOLUME = {
    "Name": "data",
    "RequestedCapacityMinBytes": 1000,
    "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
    "Constraints": [{"LTarget": "${attr.os.name}", "RTarget": "^deb", "Operand": "regexp"}],
    "Parameters": {"mode": "0700"},
}


async def report(api: Api, id: str | None = None, *, node: str = "n1", **fields: Any) -> None:
    """The node reports that it has this volume under the name "data", or none."""
    volumes = None if id is None else {"data": {"Name": "data", "Path": "/srv/data", "ReadOnly": False, "ID": id}}
    body = {"Name": node, "Status": "ready", "Attributes": ATTRIBUTES, "HostVolumes": volumes, **fields}
    assert (await api.do("PUT", f"/v1/node/{node}", json=body))[0] == 200


async def test_a_volume_is_made_where_it_fits_and_ready_when_its_node_says_so(api: Api) -> None:
    await report(api)
    status, headers, answer = await api.do("PUT", CREATE, json={"Volume": VOLUME, "PolicyOverride": False})
    made = answer["Volume"]
    assert (status, made["State"], made["NodeID"], made["NodePool"]) == (200, "pending", "n1", "default")
    assert {name: made[name] for name in VOLUME} == VOLUME
    assert (answer["Warnings"], answer["Index"]) == ("", int(headers["X-Nomad-Index"]))
    path = f"/v1/volume/host/{made['ID']}"
    waiting = asyncio.create_task(api.get(f"{path}?index={answer['Index']}&wait=60s"))
    await report(api, made["ID"])
    _, _, found = await waiting
    assert (found["State"], found["HostPath"]) == ("ready", "/srv/data")
    _, _, (item,) = await api.get("/v1/volumes?type=host")
    assert (item["ID"], item["State"], "Parameters" in item) == (made["ID"], "ready", False)
    assert (await api.do("DELETE", f"{path}?namespace=other"))[::2] == (404, f"no such volume: {made['ID']}")
    status, _, answer = await api.do("DELETE", path)
    assert (status, answer) == (200, {"Index": api.registry.state.index})
    assert (await api.get(path))[::2] == (404, "volume not found")


async def test_lists_are_filtered_and_paged(api: Api) -> None:
    for node in ("n1", "n2"):
        await report(api, node=node, NodePool="gpu" if node == "n2" else "")
        status, _, answer = await api.do("PUT", CREATE, json={**VOLUME, "NodeID": node, "Name": f"on-{node}"})
        assert status == 200, answer
    for query, found in (
        ({"node_id": "n2"}, ["on-n2"]),
        ({"node_id": "n"}, []),
        ({"node_pool": "gpu"}, ["on-n2"]),
        ({"plugin_id": "zfs"}, []),
        ({"plugin_id": "mk", "node_id": "n1"}, ["on-n1"]),
        ({"prefix": "on-n1"}, ["on-n1"]),
        ({"filter": 'Name == "on-n2"'}, ["on-n2"]),
        ({"filter": "Parameters.mode == 0700 and NodePool == gpu"}, None),
        ({"namespace": "other"}, []),
    ):
        status, _, listed = await api.get(f"/v1/volumes?{urlencode({'type': 'host', **query})}")
        if found is None:
            assert status == 400  # a number has no leading zero
        else:
            assert (status, [one["Name"] for one in listed]) == (200, found), query
    _, headers, first = await api.get("/v1/volumes?type=host&per_page=1")
    _, _, second = await api.get(f"/v1/volumes?type=host&per_page=1&next_token={headers['X-Nomad-NextToken']}")
    assert {first[0]["Name"], second[0]["Name"]} == {"on-n1", "on-n2"}


@pytest.mark.parametrize(
    ("path", "body", "status", "fault"),
    [
        (CREATE, {"Volume": None}, 400, "missing volume definition"),
        (CREATE, {"Volume": {"Nmae": "x"}}, 400, "Volume.Nmae: unknown field"),
        (CREATE, {"Volume": {}}, 400, "missing name"),
        (CREATE, {**VOLUME, "HostPath": "/x"}, 400, "use /v1/volume/host/register"),
        (CREATE, {**VOLUME, "Constraints": [{"LTarget": "x", "Operand": "distinct_hosts"}]}, 400, "unknown constraint"),
        (CREATE, {**VOLUME, "Constraints": [{"LTarget": "x", "RTarget": "(", "Operand": "regexp"}]}, 400, "regular"),
        (
            CREATE,
            {**VOLUME, "Constraints": [{"LTarget": "x", "RTarget": "x", "Operand": "regexp"}] * 9},
            400,
            "9 constraints have the operand regexp",
        ),
        (CREATE, {**VOLUME, "NodeID": "none"}, 400, "no such node none"),
        (CREATE, {**VOLUME, "PluginID": "zfs"}, 409, "no node meets constraints"),
        (CREATE, {**VOLUME, "PluginID": "zfs", "RequestedCapabilities": [{"AccessMode": "x"}]}, 400, "access mode"),
        (CREATE, {**VOLUME, "PluginID": "zfs", "Namespace": "nope"}, 400, "no such namespace"),
        (CREATE, {**VOLUME, "ID": "11111111-0000-4000-8000-000000000000"}, 404, "volume does not exist"),
        (REGISTER, VOLUME, 400, "node ID is required"),
        (REGISTER, {**VOLUME, "NodeID": "n1"}, 400, "host path is required"),
    ],
)
async def test_a_bad_volume_is_refused_and_nothing_changes(
    api: Api, path: str, body: Any, status: int, fault: str
) -> None:
    await report(api)
    found, _, text = await api.do("PUT", path, json=body)
    assert (found, fault in text) == (status, True), text
    assert (await api.get("/v1/volumes?type=host"))[2] == []


def test_a_pattern_matches_nothing_that_would_take_it_too_long() -> None:
    assert found_in("(.{1,9}){1,30}0", "1234567890")
    assert not found_in("(.{1,9}){1,30}0", "1234567890" * 25_000)


async def test_a_host_volume_that_an_agent_could_not_make_is_told_and_forgotten(api: Api) -> None:
    """A client that polls until a volume is ready would otherwise poll for ever."""
    await report(api, ManagesVolumes=True, SecretID="s")
    asked = asyncio.create_task(api.do("PUT", CREATE, json=VOLUME))
    _, headers, work = await api.get("/v1/node/n1/work")
    while not work["HostVolumes"]:
        _, headers, work = await api.get(f"/v1/node/n1/work?index={headers['X-Nomad-Index']}&wait=60s")
    (todo,) = work["HostVolumes"]
    assert (todo["Todo"], todo["Parameters"], todo["CapacityMinBytes"]) == (True, {"mode": "0700"}, 1000)
    assert (await api.do("PUT", "/v1/node/n1/host-volume", json={"ID": todo["ID"], "Error": "disk is full"}))[0] == 200
    status, _, text = await asked
    assert (status, text) == (409, "could not create volume data on node n1 (up): disk is full")
    assert (await api.get("/v1/volumes?type=host"))[2] == []


async def test_rights_are_those_of_the_volumes_namespace() -> None:
    async for api in served():
        await_node = {"Name": "n1", "SecretID": NODE_SECRET, "Attributes": ATTRIBUTES, "Status": "ready"}
        assert (await api.do("PUT", "/v1/node/n1", json=await_node, **with_token(MANAGEMENT)))[0] == 200
        prod = client(api, 7, 'namespace "prod" { capabilities = ["host-volume-create", "host-volume-delete"] }')
        reads = client(api, 8, 'namespace "default" { policy = "read" }')
        body = {"Volume": {**VOLUME, "Namespace": "prod"}}
        assert (await api.do("PUT", CREATE, json=body, **with_token(reads)))[::2] == DENIED
        assert (await api.do("PUT", CREATE, json={"Volume": VOLUME}, **with_token(prod)))[::2] == DENIED
        status, _, answer = await api.do("PUT", CREATE, json=body, **with_token(prod))
        assert (status, answer["Volume"]["Namespace"]) == (200, "prod")
        registered = {"Volume": {**VOLUME, "Namespace": "prod", "NodeID": "n1", "HostPath": "/etc"}}
        assert (await api.do("PUT", REGISTER, json=registered, **with_token(prod)))[::2] == DENIED
        path = f"/v1/volume/host/{answer['Volume']['ID']}"
        for secret, seen in ((prod, 1), (reads, 0)):
            status, _, listed = await api.get("/v1/volumes?type=host&namespace=*", **with_token(secret))
            assert (status, len(listed)) == (200, seen)
        assert (await api.get(path, **with_token(reads)))[::2] == DENIED
        assert (await api.do("DELETE", path, **with_token(reads)))[::2] == DENIED
        assert (await api.do("DELETE", path, **with_token(prod)))[0] == 200


async def test_a_repeat_under_one_key_makes_one_volume(api: Api) -> None:
    await report(api)
    path = f"{CREATE}?idempotency_token=k1"
    first, second = [(await api.do("PUT", path, json=VOLUME))[2] for _ in range(2)]
    assert first["Volume"]["ID"] == second["Volume"]["ID"]


async def test_claims_of_groups_are_listed_and_deleted(api: Api) -> None:
    await report(api)
    id = (await api.do("PUT", CREATE, json=VOLUME))[2]["Volume"]["ID"]
    volumes = {"v": {"Type": "host", "Source": "data", "Sticky": True}}
    job = {"TaskGroups": [{"Name": "g", "Volumes": volumes}]}
    await api.allocate("a1", NodeID="n1", TaskGroup="g", HostVolumeIDs=[id], Job=job)
    _, _, (claim,) = await api.get("/v1/volumes/claims?job_id=web&task_group=g&volume_name=data")
    assert (claim["VolumeID"], claim["AllocID"], claim["TaskGroupName"]) == (id, "a1", "g")
    assert (await api.get("/v1/volumes/claims?job_id=other"))[2] == []
    assert (await api.get(f"/v1/volume/host/{id}"))[2]["Allocations"][0]["ID"] == "a1"
    path = f"/v1/volumes/claim/{claim['ID']}"
    assert (await api.do("DELETE", f"{path}?namespace=other"))[0] == 404
    assert (await api.do("DELETE", f"{path}?namespace=default"))[0] == 200
    assert (await api.get("/v1/volumes/claims"))[2] == []


async def test_volumes_and_pools_are_found_and_their_changes_are_told(api: Api) -> None:
    await report(api)
    async with listen(api, "topic=HostVolume&topic=NodePool") as stream:
        id = (await api.do("PUT", CREATE, json=VOLUME))[2]["Volume"]["ID"]
        await report(api, id)
        assert (await api.do("PUT", "/v1/node/pools", json={"Name": "gpu"}))[0] == 200
        assert (await api.do("DELETE", f"/v1/volume/host/{id}"))[0] == 200
        assert await stream.summaries(4) == [
            ("HostVolume", id, "asked for on node n1"),
            ("HostVolume", id, "pending → ready"),
            ("NodePool", "gpu", "made"),
            ("HostVolume", id, "removed"),
        ]
    id = (await api.do("PUT", CREATE, json=VOLUME))[2]["Volume"]["ID"]
    for context, prefix, found in (("host_volumes", id[:8], [id]), ("node_pools", "g", ["gpu"])):
        _, _, answer = await api.do("PUT", "/v1/search", json={"Prefix": prefix, "Context": context})
        assert answer["Matches"] == {context: found}
