"""What a request says beside the volumes' rows reaches the command, also in a batch that is written in pieces."""

import json
from io import BytesIO

import pytest

from tests.registry.http.conftest import volume
from volstore.registry.core.facts.values import is_protected
from volstore.registry.core.failover.rules import is_automatic

OLD, NEW = {"key": "old"}, {"key": "new"}


@pytest.fixture
async def put(api):
    await api.report_node()
    await api.register("v", Secrets=OLD, Context=OLD)

    async def put(*volumes, query="", **options):
        body = BytesIO(json.dumps({"Volumes": volumes}).encode())
        return (await api.do("PUT", f"/v1/volume/csi/v?{query}", data=body, **options))[0]

    return put


@pytest.mark.parametrize(
    ("query", "given", "secrets", "context"),
    [
        ("", {}, OLD, OLD),
        ("", {"Secrets": {}}, {}, OLD),
        ("keep_secrets=true", {}, OLD, OLD),
        ("keep_secrets=true", {"Secrets": NEW}, NEW, OLD),
        ("", {"Context": {}}, OLD, {}),
    ],
)
async def test_a_register_keeps_and_removes_what_the_request_says(api, put, query, given, secrets, context):
    assert await put(volume("v", **given), query=query) == 200
    stored = api.registry.state.volume("default", "v")
    assert (stored.secrets, stored.context) == (secrets, context)


async def test_a_volume_is_not_overwritten_by_a_request_for_a_new_one_or_for_another_path(api, put):
    assert await put(volume("v"), headers={"If-None-Match": "*"}) == 412
    assert await put(volume("w")) == 400
    assert (api.registry.state.volume_count(), api.registry.state.volume("default", "v").secrets) == (1, OLD)


@pytest.mark.parametrize("others", [0, 999])
async def test_the_last_volume_of_a_batch_gets_its_facts_and_keeps_its_secrets(api, put, others):
    last = volume("v", Context={}, Protected=True, Failover="automatic")
    batch, key = [*(volume(f"v{n}") for n in range(others)), last], {"Idempotency-Key": "once"}
    assert await put(*batch, query="keep_secrets=true", headers=key) == 200
    stored = api.registry.state.volume("default", "v")
    assert (api.registry.state.volume_count(), stored.secrets, stored.context) == (others + 1, OLD, {})
    assert is_protected(api.registry.state, stored)
    assert is_automatic(api.registry.state, stored)
