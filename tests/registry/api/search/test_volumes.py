"""Finding volumes: by any part of their names, by state, in any order, with counts; all of it bounded."""

from typing import Any

import pytest

from tests.registry.http.conftest import Api
from volstore.registry.api.search import catalog

FIND = "/v1/volumes/find"


async def prepare(api: Api) -> None:
    await api.report_node()
    await api.report_node("node-2", "sick", Healthy=False)
    await api.register("db-1", Name="Orders", ExternalID="vol-77", RequestedCapacityMin=5)
    await api.register("db-2", Name="billing", Meta={"team": "Red"}, RequestedCapacityMin=9)
    await api.register("web", PluginID="sick")
    await api.allocate("a1", "a2")
    assert (await api.claim("db-1", "a1", "write"))[0] == 200
    assert (await api.claim("db-1", "a2"))[0] == 200


async def found(api: Api, query: str = "") -> Any:
    status, _, answer = await api.get(f"{FIND}?{query}")
    assert status == 200, answer
    return answer


def ids(answer: Any) -> list[str]:
    return [one["ID"] for one in answer["Volumes"]]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", ["db-1", "db-2", "web"]),
        ("search=DB", ["db-1", "db-2"]),
        ("search=orders", ["db-1"]),
        ("search=vol-7", ["db-1"]),
        ("search=bill+db", ["db-2"]),
        ("search=nothing", []),
        ("state=in-use", ["db-1"]),
        ("state=free", ["db-2", "web"]),
        ("state=free,unschedulable", ["web"]),
        ("state=releasing", []),
        ("access_mode=multi-node-multi-writer", ["db-1", "db-2", "web"]),
        ("access_mode=single-node-writer", []),
        (f"search={'+'.join('db1orsevl7-')}", ["db-1"]),
        ("plugin_id=sic", ["web"]),
        ("search=team%3DRed", ["db-2"]),
        ("search=team%3DRe", []),
        ("label=team%3DRed", ["db-2"]),
        ("label=team%3DRe", []),
        ("plugin=sic", []),
        ("plugin=sick", ["web"]),
        ("plugin=plugin-id1&external_id=vol-77", ["db-1"]),
        ("plugin=plugin-id1&external_id=vol-7", []),
        ("plugin=plugin-id1&external_id=vol-7&allocation_id=a2", []),
        ("plugin=sick&external_id=vol-77", []),
        ("node_id=node-1", ["db-1"]),
        ("allocation_id=a2", ["db-1"]),
        ("allocation_id=a", []),
        ("reverse=true", ["web", "db-2", "db-1"]),
        ("sort=name", ["db-2", "db-1", "web"]),
        ("sort=capacity&reverse=true", ["db-2", "db-1", "web"]),
        ("sort=claims&reverse=true&per_page=1", ["db-1"]),
        ("per_page=1&offset=1", ["db-2"]),
        ("sort=created&per_page=1&offset=2", ["web"]),
        ("offset=3", []),
        ("namespace=*", ["db-1", "db-2", "web"]),
        ("namespace=other", []),
    ],
)
async def test_volumes_are_found_by_text_state_and_place_in_the_order_asked_for(
    api: Api, query: str, expected: list[str]
) -> None:
    await prepare(api)
    assert ids(await found(api, query)) == expected


async def test_counts_are_of_all_that_the_search_leaves_and_the_total_of_the_state_too(api: Api) -> None:
    await prepare(api)
    answer = await found(api, "state=free&per_page=1")
    assert answer["Counts"] == {"All": 3, "Free": 2, "InUse": 1, "Releasing": 0, "Unschedulable": 1}
    assert (answer["Total"], len(answer["Volumes"])) == (2, 1)
    assert (await found(api, "search=db"))["Counts"]["All"] == 2


async def test_a_row_says_who_holds_the_volume(api: Api) -> None:
    await prepare(api)
    row = (await found(api, "search=db-1"))["Volumes"][0]
    assert (row["Writers"], row["Readers"], row["Releasing"]) == (1, 1, 0)
    assert row["HeldOn"] == [{"ID": "node-1", "Name": "node-1"}]


async def test_the_order_holds_across_slices(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "BLOCK", 2)
    await api.report_node()
    await api.register(*(f"v{n}" for n in range(9)))
    for reverse in ("", "&reverse=true"):
        whole = ids(await found(api, f"sort=name{reverse}"))
        assert whole == sorted(whole, reverse=bool(reverse))
        pages = [ids(await found(api, f"sort=name{reverse}&per_page=4&offset={start}")) for start in (0, 4, 8)]
        assert [id for page in pages for id in page] == whole


@pytest.mark.parametrize(
    ("query", "said"),
    [
        ("per_page=501", "at most 500"),
        ("offset=10001", "search for less"),
        ("offset=-1", "expected a whole number"),
        (f"search={'x' * 257}", "256 are taken"),
        ("external_id=vol-77", "needs plugin too"),
        ("sort=size", "expected one of id, name"),
        ("state=lost", "expected in-use, free"),
    ],
)
async def test_input_that_is_beyond_a_bound_or_unknown_is_refused_with_what_would_be_right(
    api: Api, query: str, said: str
) -> None:
    status, _, text = await api.get(f"{FIND}?{query}")
    assert status == 400
    assert said in text
