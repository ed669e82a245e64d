"""Ansible's nomad_token, request by request, with every field that the module reads of an answer."""

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from tests.registry.http.conftest import SETTINGS, Api, serve
from tests.registry.http.guarded import with_token

READ = (
    "AccessorID",
    "CreateIndex",
    "CreateTime",
    "ExpirationTTL",
    "ExpirationTime",
    "Global",
    "Hash",
    "ModifyIndex",
    "Name",
    "Policies",
    "Roles",
    "SecretID",
    "Type",
)


@pytest.fixture
async def fresh() -> AsyncIterator[Api]:
    async for one in serve(replace(SETTINGS, acl_enabled=True)):
        yield one


async def present(api: Api, token: str, name: str) -> dict[str, Any]:
    """`state=present`: made, or changed where a token has this name."""
    wanted: dict[str, Any] = {"Name": name, "Type": "client", "Policies": ["p1"], "Global": False}
    _, _, listed = await api.get("/v1/acl/tokens", **with_token(token))
    known = next((one for one in listed if one["Name"] == name), None)
    path = "/v1/acl/token"
    if known is not None:
        wanted["AccessorID"] = known["AccessorID"]
        path += f"/{known['AccessorID']}"
    status, _, answer = await api.do("POST", path, json=wanted, **with_token(token))
    assert status == 200, answer
    return {name: answer[name] for name in READ}


async def test_bootstrap_then_a_token_made_changed_and_removed(fresh: Api) -> None:
    assert (await fresh.get("/v1/acl/tokens"))[0] == 403  # "is there a bootstrap token?"
    status, _, first = await fresh.do("POST", "/v1/acl/bootstrap")
    assert (status, [name for name in READ if name not in first]) == (200, [])
    made = await present(fresh, first["SecretID"], "dev")
    again = await present(fresh, first["SecretID"], "dev")
    assert made["SecretID"]
    assert {**again, "SecretID": "", "ModifyIndex": 0} == {**made, "SecretID": "", "ModifyIndex": 0}
    path = f"/v1/acl/token/{made['AccessorID']}"
    assert (await fresh.do("DELETE", path, **with_token(first["SecretID"])))[0] == 200
    assert [one["Name"] for one in (await fresh.get("/v1/acl/tokens", **with_token(first["SecretID"])))[2]] == [
        "Bootstrap Token"
    ]
