"""A plugin's registered storage, in pages, for callers that may list it."""

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.guarded import SEES_PROD, client, served, with_token
from volstore.registry.api.volumes import external

LIST = "/v1/volumes/external?plugin_id=plugin-id1"


async def test_the_storage_of_one_plugin_is_listed_with_where_it_is_used(api: Api) -> None:
    await api.report_node("node-1", NodeInfo={"ID": "i-0a1b"})
    await api.report_node("node-2", plugin="plugin-id10")
    await api.register("db", ExternalID="vol-1", Context={"endpoint": "x"})
    await api.register("other", PluginID="plugin-id10")
    await api.allocate("a1")
    assert (await api.claim("db", "a1", "write"))[0] == 200
    assert (await api.get(LIST))[2] == {
        "NextToken": "",
        "Volumes": [
            {
                "CapacityBytes": 0,
                "CloneID": "",
                "ExternalID": "vol-1",
                "IsAbnormal": False,
                "PublishedExternalNodeIDs": ["i-0a1b"],
                "SnapshotID": "",
                "Status": "registered as default/db",
                "VolumeContext": {"endpoint": "x"},
            }
        ],
    }
    assert (await api.get("/v1/volumes/external?plugin_id=nope"))[::2] == (404, "no such plugin")
    assert (await api.get("/v1/volumes/external"))[0] == 400


@pytest.mark.parametrize("looked_at", [2, 5000])
async def test_pages_lead_through_all_of_it(api: Api, monkeypatch: pytest.MonkeyPatch, looked_at: int) -> None:
    monkeypatch.setattr(external, "LOOKED_AT", looked_at)
    await api.report_node()
    await api.register(*(f"v{number}" for number in range(7)))
    found, token = [], ""
    for _ in range(9):
        _, _, page = await api.get(f"{LIST}&per_page=3&next_token={token}")
        found += [one["ExternalID"] for one in page["Volumes"]]
        token = page["NextToken"]
        if not token:
            break
    assert found == [f"v{number}" for number in range(7)]
    assert not token


async def test_a_pages_token_names_no_volume_that_the_caller_may_not_see(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(external, "LOOKED_AT", 1)
    async for api in served():
        reader = with_token(client(api, 1, SEES_PROD))
        _, _, page = await api.get(f"{LIST}&namespace=*", **reader)
        assert (page["NextToken"], [one["Status"] for one in page["Volumes"]]) == ("", ["registered as prod/of-prod"])
