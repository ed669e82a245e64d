"""A server without a leader may not know that a token was deleted, so it reveals secrets only to its own token."""

from dataclasses import replace
from hashlib import sha256

import pytest

from tests.registry.core.machine import grant_token
from tests.registry.http.cluster_admin import NODE, OneNode
from tests.registry.http.conftest import SETTINGS, serve, volume
from tests.registry.http.guarded import MANAGEMENT, VOLUMES, make_token, with_token
from volstore.registry.api.operator.endpoints import operator_routes


@pytest.fixture
async def api():
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=0.01), more=operator_routes(OneNode())):
        make_token(api, MANAGEMENT)
        api.registry.cut_off = True
        yield api


@pytest.mark.parametrize(
    "path", ["operator/snapshot", "volumes/backups/password", "acl/token/accessor-of-11111111", "node/n1/work"]
)
async def test_a_read_with_secrets_needs_a_leader(api, path):
    assert (await api.get(f"/v1/{path}?stale", **with_token(MANAGEMENT)))[0] == 503
    assert (await api.get(f"{VOLUMES}&stale", **with_token(MANAGEMENT)))[0] == 200


async def test_a_plan_needs_a_leader(api):
    body = {"Volumes": [volume("v")]}
    assert (await api.do("PUT", "/v1/volumes/plan?stale", json=body, **with_token(MANAGEMENT)))[0] == 503


@pytest.mark.parametrize(("server", "status"), [(NODE.name, 200), ("removed", 503)])
async def test_only_the_servers_own_token_gets_a_backup(api, server, status):
    secret = "55555555-5555-5555-5555-555555555555"
    api.registry.apply(grant_token("own", sha256(secret.encode()).digest(), f"server {server}", "management", ()))
    async with api.request("GET", "/v1/operator/snapshot?stale&from_log=true", **with_token(secret)) as answer:
        assert answer.status == status
