"""Who may see and repair the copies of a volume, and what a repeated repair does."""

import pytest

from tests.registry.api.attachments.helpers import put
from tests.registry.api.helpers import READS
from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import shown
from tests.registry.http.guarded import MANAGEMENT, client, served, with_token
from volstore.registry.api.search import overview

PATH = "/v1/volume/csi/v"


@pytest.fixture
async def api(monkeypatch):
    async for api in served():
        monkeypatch.setattr("tests.registry.core.machine.Fsm", lambda api=api: api.registry.fsm)
        rules = 'plugin { policy = "write" } namespace "default" { capabilities = ["csi-mount-volume"] }'
        for name in ("node-a", "node-b", "node-c"):
            await put(api, f"/v1/acl/policy/{name}", {"Name": name, "Rules": rules}, MANAGEMENT)
        troubles.dead_peer()
        yield api


async def test_copies_are_seen_only_by_those_who_may_read_the_volume(api):
    reader = with_token(client(api, 1, READS))
    _, _, volume = await api.get(f"{PATH}/copies", **reader)
    assert [(copy["NodeName"], copy["State"]) for copy in volume["Copies"]] == [("a", "current"), ("b", "away")]
    for node, listed in (("b", [volume]), ("c", [])):
        assert (await api.get(f"/v1/volumes/copies?namespace=*&node_id={node}", **reader))[2] == listed
    await put(api, "/v1/namespace/other", {}, MANAGEMENT)
    stranger = with_token(client(api, 2, 'namespace "other" { policy = "read" }'))
    assert (await api.get("/v1/volumes/copies?namespace=*", **stranger))[2] == []
    assert (await api.get(f"{PATH}/copies", **stranger))[0] == 403
    assert (await api.get(f"{PATH}/copies?namespace=other&external_id=ext-v", **stranger))[0] == 404


@pytest.mark.parametrize("verb", ["replace-copy", "use-copy"])
async def test_a_repair_needs_a_management_token_and_a_node(api, verb):
    writer = client(api, 1, 'namespace "default" { policy = "write" }')
    assert (await put(api, f"{PATH}/{verb}", {"Node": "b"}, writer))[0] == 403
    assert (await put(api, f"{PATH}/{verb}", {}, MANAGEMENT))[0] == 400


async def test_a_repeated_request_replaces_the_copy_once(api):
    headers = {"X-Nomad-Token": MANAGEMENT, "Idempotency-Key": "the-same-request-twice"}
    for _ in range(2):
        assert (await api.do("PUT", f"{PATH}/replace-copy", json={"Node": "b"}, headers=headers))[0] == 200
        assert shown(api.registry) == "a:current* c:behind"


@pytest.mark.parametrize("trouble", [troubles.split_brain, troubles.only_the_older_copy])
def test_a_stuck_volume_is_among_those_that_a_search_looks_at(trouble):
    state = trouble().state
    (volume,) = state.oldest_volumes()
    assert overview.why_stuck(state, volume)
    assert overview.maybe_stuck(state) == {(volume.namespace, volume.id)}
