"""Terraform's resources of access control, request by request: the provider reads back the values that it sent, so a
second plan finds no changes."""

from typing import Any

import pytest

from cluster.sealing import Keyring
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import MANAGEMENT, served, with_token
from volstore.registry.backup.token_secrets import TokenSecrets

NEW = {"CreateIndex": 0, "ModifyIndex": 0}
TIMES = {"CreateTime": "0001-01-01T00:00:00Z", "ModifyTime": "0001-01-01T00:00:00Z"}
RULES = '# Those who look.\nnamespace "*" {\n  policy = "read"\n}\n\nnode_pool "gpu" {\n  policy = "read"\n}\n'
METHOD: dict[str, Any] = {
    "Name": "sso",
    "Type": "OIDC",
    "TokenLocality": "global",
    "TokenNameFormat": "${auth_method_type}-${auth_method_name}",
    "MaxTokenTTL": "10m0s",
    "Default": True,
    "Config": {
        "JWTValidationPubKeys": None,
        "JWKSURL": "",
        "JWKSCACert": "",
        "OIDCDiscoveryURL": "https://id.example.org",
        "OIDCClientID": "volstore",
        "OIDCClientSecret": "hush",
        "OIDCClientAssertion": None,
        "OIDCEnablePKCE": True,
        "OIDCDisableUserInfo": False,
        "OIDCScopes": ["groups"],
        "BoundAudiences": ["volstore"],
        "BoundIssuer": None,
        "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
        "DiscoveryCaPem": None,
        "SigningAlgs": ["RS256"],
        "ExpirationLeeway": "",
        "NotBeforeLeeway": "1m0s",
        "ClockSkewLeeway": "",
        "ClaimMappings": {"email": "email"},
        "ListClaimMappings": {},
    },
}
RULE = {"AuthMethod": "sso", "Description": "", "Selector": "ops in list.groups", "BindType": "role", "BindName": "ops"}
NAMESPACE = {
    "Name": "shop",
    "Description": "what counts",
    "Quota": "",
    "Capabilities": {"EnabledTaskDrivers": ["docker"], "DisabledTaskDrivers": None},
    "NodePoolConfiguration": {"Default": "default", "Allowed": ["gpu"], "Denied": None},
    "Meta": {"owner": "storage"},
}
POLICY = {"Name": "look", "Description": "", "Rules": RULES, "JobACL": {"Namespace": "prod", "JobID": "web"}}
RESOURCES: dict[str, tuple[str, str, dict[str, Any]]] = {
    "nomad_acl_policy": ("acl/policy/look", "acl/policy/look", {**POLICY, **NEW}),
    "nomad_acl_role": ("acl/role", "acl/role", {"Name": "ops", "Description": "", "Policies": [{"Name": "p"}], **NEW}),
    "nomad_acl_auth_method": ("acl/auth-method", "acl/auth-method/sso", {**METHOD, **TIMES, **NEW}),
    "nomad_acl_binding_rule": ("acl/binding-rule", "acl/binding-rule", {**RULE, **TIMES, **NEW}),
    "nomad_namespace": ("namespace/shop", "namespace/shop", {**NAMESPACE, **NEW}),
}
"""Where each is made and where it is read, without the ID that the first answer gives; and what is sent."""


async def ask(api: Api, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
    options = {} if body is None else {"json": body}
    status, _, answer = await api.do(method, f"/v1/{path}", **options, **with_token(MANAGEMENT))
    assert status == 200, answer
    return answer


def changed(wanted: dict[str, Any], found: dict[str, Any], within: str = "") -> list[str]:
    """The changes in a plan. Terraform's state doesn't distinguish an empty value from none."""
    names = []
    for name, value in wanted.items():
        other = found.get(name)
        if isinstance(value, dict) and isinstance(other, dict):
            names += changed(value, other, f"{within}{name}.")
        elif (value or other) and value != other and name not in (*NEW, *TIMES):
            names.append(within + name)
    return names


@pytest.mark.parametrize("kind", RESOURCES)
async def test_a_second_plan_is_empty(kind: str) -> None:
    make, read, body = RESOURCES[kind]
    async for api in served():
        await ask(api, "PUT", "acl/policy/p", {"Name": "p", "Rules": RULES})
        if kind == "nomad_acl_binding_rule":
            await ask(api, "PUT", "acl/auth-method", METHOD)
        made = await ask(api, "PUT", make, body)
        place = f"{read}/{made['ID']}" if make == read and made else read
        hidden = ["Config.OIDCClientSecret"] if kind == "nomad_acl_auth_method" else []  # the provider keeps its own
        first = await ask(api, "GET", place)
        assert changed(body, first) == hidden
        await ask(api, "PUT", place, {**body, **({"ID": made["ID"]} if made and "ID" in made else {})})
        assert changed(first, await ask(api, "GET", place)) == []
        await ask(api, "DELETE", place)
        assert (await api.get(f"/v1/{place}", **with_token(MANAGEMENT)))[0] == 404


async def test_a_tokens_secret_and_end_stay_through_an_update() -> None:
    async for api in served(token_secrets=TokenSecrets(Keyring([b"k" * 32]))):
        body = {"Name": "ci", "Type": "client", "Policies": ["p"], "Global": False, "ExpirationTTL": "1h0m0s"}
        made = await ask(api, "PUT", "acl/token", body)
        place = f"acl/token/{made['AccessorID']}"
        first = await ask(api, "GET", place)
        assert (changed(body, first), first["SecretID"]) == ([], made["SecretID"])
        await ask(api, "PUT", place, {**body, "AccessorID": made["AccessorID"], "Name": "builds"})
        assert sorted(changed(first, await ask(api, "GET", place))) == ["Hash", "Name"]
