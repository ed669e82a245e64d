"""Namespaces have the fields of today's Nomad, and return them as given."""

from typing import Any

import pytest

from tests.registry.http.conftest import Api

FULL: dict[str, Any] = {
    "Name": "prod",
    "Description": "d",
    "Meta": {"owner": "storage"},
    "Capabilities": {
        "EnabledTaskDrivers": ["docker"],
        "DisabledTaskDrivers": [],
        "EnabledNetworkModes": None,
        "DisabledNetworkModes": ["host"],
    },
    "NodePoolConfiguration": {"Default": "gpu", "Allowed": ["gpu", "all"], "Denied": None},
    "VaultConfiguration": None,
    "ConsulConfiguration": {"Default": "default", "Allowed": None, "Denied": ["old"]},
    "Quota": "",
}


async def test_a_namespace_comes_back_as_it_was_given(api: Api) -> None:
    assert (await api.do("PUT", "/v1/namespace", json=FULL))[0] == 200
    _, _, read = await api.get("/v1/namespace/prod")
    assert read == {**FULL, **{name: read[name] for name in ("CreateIndex", "ModifyIndex", "Hash")}}
    assert (await api.do("PUT", "/v1/namespace/prod", json={**read, "Description": "e"}))[0] == 200
    _, _, again = await api.get("/v1/namespace/prod")
    assert again["Hash"] != read["Hash"]
    assert again["Meta"] == {"owner": "storage"}
    assert [one["Name"] for one in (await api.get('/v1/namespaces?filter=Meta.owner=="storage"'))[2]] == ["prod"]


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"Quota": "small"}, "Quota: volstore has no quotas"),
        ({"Meta": {"a": 1}}, "Meta.a: expected a string"),
        ({"NodePoolConfiguration": {"Default": ["x"]}}, "NodePoolConfiguration.Default: expected a string"),
        ({"RequiredExtraClaims": {"a": "b"}}, "RequiredExtraClaims: unknown field"),
    ],
)
async def test_input_that_would_not_count_is_refused(api: Api, body: dict[str, Any], error: str) -> None:
    status, _, text = await api.do("PUT", "/v1/namespace/x", json=body)
    assert (status, error in text) == (400, True), text
    assert (await api.get("/v1/namespace/x"))[0] == 404
