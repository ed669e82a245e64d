"""Who may report a storage, and what a token learns of it."""

import io
import json

import pytest

from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, served, with_token

ROUTE = "/v1/node/n1/storage-report"
DISKS = {"disk-default": [1, 1], "disk-prod": [20, 1], "disk-test": [None, 0], "a stranger's": [4000, 1]}
REPORT = {
    "PluginID": "plugin-id1",
    "Name": "/srv",
    "Limits": [{"Kind": "space", "Used": 90, "Available": 10}],
    "Contents": {"Disks": DISKS, "Snapshots": {}},
}


@pytest.fixture
async def api():
    async for made in served():
        yield made


async def report(api, body, secret=NODE_SECRET):
    status, _, answer = await api.do("PUT", ROUTE, data=io.BytesIO(json.dumps(body).encode()), **with_token(secret))
    return status, answer


async def volumes_of_each(api, secret):
    status, _, found = await api.get("/v1/volumes/storage?namespace=*", **with_token(secret))
    return [storage["Volumes"] for storage in found] if status == 200 else status


async def test_a_token_counts_only_its_namespaces_and_sees_only_their_storage(api):
    index = api.registry.state.index
    assert await report(api, REPORT) == (200, {"Index": index, "WantsContents": True})
    assert api.registry.state.index == index
    prod, nodes = client(api, 1, 'namespace "prod" { policy = "read" }'), client(api, 2, 'node { policy = "read" }')
    assert await volumes_of_each(api, MANAGEMENT) == [{"Bytes": 21, "Count": 3, "Unmeasured": 1}]
    assert await volumes_of_each(api, prod) == [{"Bytes": 20, "Count": 1, "Unmeasured": 0}]
    assert await volumes_of_each(api, nodes) == [{"Bytes": 0, "Count": 0, "Unmeasured": 0}]
    assert await volumes_of_each(api, client(api, 3, 'agent { policy = "read" }')) == 403
    _, _, overview = await api.get("/v1/volume/csi/of-prod/overview?namespace=prod", **with_token(prod))
    assert overview["Overview"]["TakenBytes"] == 20
    assert (await report(api, REPORT, prod))[0] == 403
    await report(api, REPORT | {"Contents": {"Disks": {"disk-test": [1, 1]}, "Snapshots": {}}})
    assert await volumes_of_each(api, prod) == []


async def test_the_longest_report_of_a_node_agent_is_taken(api):
    items = {f"{number:0128}": [2**62, 2**62] for number in range(10_000)}
    assert (await report(api, REPORT | {"Contents": {"Disks": items, "Snapshots": items}}))[0] == 200


@pytest.mark.parametrize(
    ("change", "named"),
    [({"Limits": [{"Kind": "space", "Used": -1, "Available": 0}]}, "Used"), ({"Faults": ["x"] * 21}, "Faults")],
)
async def test_a_bad_report_is_refused_with_its_field(api, change, named):
    status, answer = await report(api, REPORT | change)
    assert (status, named in answer) == (400, True)
