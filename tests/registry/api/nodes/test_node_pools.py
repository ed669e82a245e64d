"""Node pools: the two that are always there, those that are made, and those that come with their first node."""

from typing import Any

import pytest

from tests.registry.http.conftest import Api


async def names(api: Api, query: str = "") -> list[str]:
    return [pool["Name"] for pool in (await api.get(f"/v1/node/pools{query}"))[2]]


async def test_pools_are_made_changed_and_removed(api: Api) -> None:
    assert await names(api) == ["all", "default"]
    body = {
        "Name": "gpu",
        "Description": "fast",
        "Meta": {"a": "b"},
        "SchedulerConfiguration": None,
        "NodeIdentityTTL": "",  # so Go's client says that there is none
    }
    assert (await api.do("PUT", "/v1/node/pools", json=body))[::2] == (200, "")
    assert (await api.do("PUT", "/v1/node/pool/gpu", json={**body, "Description": "faster"}))[0] == 200
    _, _, pool = await api.get("/v1/node/pool/gpu")
    assert {name: pool[name] for name in body} == {**body, "Description": "faster"}
    assert pool["ModifyIndex"] == pool["CreateIndex"] + 1
    assert (await api.do("PUT", "/v1/node/pools", json={"Name": "gpu", "NodeIdentityTTL": "24h0m0s"}))[0] == 200
    assert (await api.get("/v1/node/pool/gpu"))[2]["NodeIdentityTTL"] == "24h0m0s"
    assert await names(api, "?prefix=g") == ["gpu"]
    assert (await api.do("DELETE", "/v1/node/pool/gpu"))[0] == 200
    assert (await api.get("/v1/node/pool/gpu"))[::2] == (404, "node pool not found")


async def test_a_pool_comes_with_its_first_node_and_keeps_it(api: Api) -> None:
    for id, pool in (("n1", "gpu"), ("n2", "")):
        assert (await api.do("PUT", f"/v1/node/{id}", json={"Name": id, "NodePool": pool}))[0] == 200
    assert await names(api) == ["all", "default", "gpu"]
    found = {pool: [n["ID"] for n in (await api.get(f"/v1/node/pool/{pool}/nodes"))[2]] for pool in await names(api)}
    assert found == {"all": ["n1", "n2"], "default": ["n2"], "gpu": ["n1"]}
    status, _, text = await api.do("DELETE", "/v1/node/pool/gpu")
    assert (status, text.startswith('node pool "gpu" has nodes')) == (409, True)
    assert (await api.do("DELETE", "/v1/node/n1"))[0] == 200
    assert (await api.do("DELETE", "/v1/node/pool/gpu"))[0] == 200


@pytest.mark.parametrize(
    ("method", "path", "body", "fault"),
    [
        ("PUT", "/v1/node/pools", {"Name": "default"}, 'modifying node pool "default" is not allowed'),
        ("PUT", "/v1/node/pools", {"Name": "a b"}, 'invalid name "a b"'),
        ("PUT", "/v1/node/pools", {}, 'invalid name ""'),
        ("PUT", "/v1/node/pools", {"Name": "a", "Description": "d" * 257}, "description longer than 256"),
        ("PUT", "/v1/node/pools", {"Nmae": "a"}, "Nmae: unknown field"),
        ("PUT", "/v1/node/pool/a", {"Name": "b"}, "does not match request path"),
        ("DELETE", "/v1/node/pool/all", None, 'deleting node pool "all" is not allowed'),
        ("PUT", "/v1/node/n1", {"Name": "n", "NodePool": "all"}, 'modifying node pool "all" is not allowed'),
    ],
)
async def test_an_invalid_pool_is_refused(api: Api, method: str, path: str, body: Any, fault: str) -> None:
    status, _, text = await api.do(method, path, json=body)
    assert (status, fault in text) == (400, True), text
    assert await names(api) == ["all", "default"]
    assert (await api.get("/v1/nodes"))[2] == []  # `nomad node pool apply` once made a node called "pools"
