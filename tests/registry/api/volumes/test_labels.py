"""`Meta` in registers, reads, lists, filters and histories."""

from urllib.parse import quote

import pytest

from tests.registry.http.conftest import volume

OWNER = {"owner": "billing", "cost centre": "0420"}


@pytest.fixture
async def site(api):
    await api.report_node()
    await api.register("a", Meta=OWNER)
    await api.register("b")
    return api


async def read(api, path="/v1/volume/csi/a"):
    status, _, answer = await api.get(path)
    assert status == 200, answer
    return answer


@pytest.mark.parametrize(
    ("fields", "meta"),
    [
        ({}, OWNER),
        ({"Meta": None}, OWNER),
        ({"Meta": dict(reversed(OWNER.items()))}, OWNER),
        ({"Meta": {}}, None),
        ({"meta": {"tier": ""}}, {"tier": ""}),
    ],
)
async def test_labels_stay_unless_a_register_names_them(site, fields, meta):
    before = await read(site)
    await site.register("a", **fields)
    after = await read(site)
    assert after.get("Meta") == meta
    assert (after == before) == (meta == OWNER)


async def test_a_volume_that_is_read_and_written_back_is_unchanged(site):
    before = await read(site)
    assert (await site.do("PUT", f"/v1/volume/csi/a?cas={before['ModifyIndex']}", json=before))[0] == 200
    assert await read(site) == before


async def test_only_the_rows_of_labelled_volumes_have_the_field(site):
    assert [row.get("Meta", "absent") for row in await read(site, "/v1/volumes?type=csi")] == [OWNER, "absent"]


@pytest.mark.parametrize(
    ("text", "ids"),
    [
        ('Meta.owner == "billing"', ["a"]),
        ('Meta.owner != "billing"', ["b"]),
        ('Meta["cost centre"] == "0420"', ["a"]),
        ('"owner" in Meta', ["a"]),
        ("Meta is empty", ["b"]),
    ],
)
async def test_a_filter_sees_labels(site, text, ids):
    assert [row["ID"] for row in await read(site, f"/v1/volumes?type=csi&filter={quote(text)}")] == ids


async def test_the_history_has_the_earlier_labels(site):
    index = await site.register("a", Meta={"owner": "sales"})
    (_, change) = await read(site, "/v1/volume/csi/a/history")
    assert change["Fields"] == [{"Name": "meta", "Old": OWNER, "New": {"owner": "sales"}}]
    assert (await read(site, f"/v1/volume/csi/a?as_of={index - 1}"))["Meta"] == OWNER


@pytest.mark.parametrize(("meta", "words"), [({"n": 1}, "Meta"), (["a"], "Meta"), ({"": "a"}, "an empty key")])
async def test_bad_labels_refuse_the_whole_batch(site, meta, words):
    status, _, answer = await site.do("PUT", "/v1/volumes", json={"Volumes": [volume("c"), volume("a", Meta=meta)]})
    assert (status, words in answer) == (400, True), answer
    assert (site.registry.state.volume_count(), (await read(site))["Meta"]) == (2, OWNER)


async def test_the_bin_shows_labels(site):
    for id in "ab":
        assert (await site.do("DELETE", f"/v1/volume/csi/{id}"))[0] == 200
    assert [row.get("Meta") for row in await read(site, "/v1/volumes/kept")] == [OWNER, None]
