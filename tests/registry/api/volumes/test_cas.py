"""Registers and deregisters with `cas`, and the page's own request, which doesn't overwrite a volume unnoticed."""

import asyncio
import json
from dataclasses import replace
from io import BytesIO

import pytest

from tests.registry.http.conftest import SETTINGS, serve

V = "/v1/volume/csi/v"
WARNING, REASON = "X-Volstore-Warning", "X-Volstore-Reason"


def single(tier="gold", id="v", **more):
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    return {"ID": id, "PluginID": "plugin-id1", "Context": {"tier": tier}, **modes, **more}


async def read(api, id="v"):
    status, _, row = await api.get(f"/v1/volume/csi/{id}")
    return (row["ModifyIndex"], row["Context"]["tier"]) if status == 200 else None


@pytest.fixture
async def ready(request):
    async for api in serve(replace(SETTINGS, strict_register=getattr(request, "param", False))):
        await api.report_node()
        assert (await api.do("PUT", V, json=single()))[0] == 200
        yield api


@pytest.mark.parametrize(
    ("ready", "statuses"),
    [(False, [409, 200, 200, 200]), (True, [409, 409, 200, 409])],
    indirect=["ready"],
)
async def test_strict_register_decides_which_forms_change_a_volume(ready, statuses):
    for number, (wraps, has_cas) in enumerate([(False, False), (True, False), (False, True), (True, True)]):
        index, before = await read(ready)
        body = {"Volumes": [single(str(number))]} if wraps else single(str(number))
        status, _, _ = await ready.do("PUT", V + f"?cas={index}" * has_cas, json=body)
        assert (status, (await read(ready))[1]) == (statuses[number], str(number) if status == 200 else before)


@pytest.mark.parametrize(("path", "padding"), [(V, 0), ("/v1/volumes", 0), (V, 200_000)])
async def test_the_refusal_of_a_second_register_says_how_to_change_the_volume(ready, path, padding):
    body = BytesIO(json.dumps(single("silver")).encode() + b" " * padding)
    status, headers, text = await ready.do("PUT", path, data=body)
    assert (headers[REASON], "strict_register" in text) == ("volume-exists", False)
    assert (status, "?cas=INDEX" in text, '{"Volumes": [...]}' in text) == (409, True, True)
    assert (await read(ready))[1] == "gold"


@pytest.mark.parametrize("more", [{}, {"Protected": False, "Failover": "manual"}])
async def test_of_writers_that_have_read_the_same_index_only_one_wins(ready, monkeypatch, more):
    index, _ = await read(ready)
    submit, all_checked = ready.registry.submit, asyncio.Barrier(3)

    async def together(*arguments):
        await all_checked.wait()  # So only the applier can tell the writers apart.
        return await submit(*arguments)

    monkeypatch.setattr(ready.registry, "submit", together)
    answers = await asyncio.gather(*(ready.do("PUT", f"{V}?cas={index}", json=single(tier, **more)) for tier in "abc"))
    winners = [tier for tier, (status, _, _) in zip("abc", answers, strict=True) if status == 200]
    assert winners == [(await read(ready))[1]]
    assert [(status, headers[REASON]) for status, headers, _ in answers if status != 200] == [(409, "changed")] * 2


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_only_the_present_index_is_taken(ready, method):
    before = index, _ = await read(ready)
    body = {"json": single("silver")} if method == "PUT" else {}
    for wrong in (0, index - 1, index + 1):
        assert (await ready.do(method, f"{V}?cas={wrong}", **body))[0] == 409
    for malformed in ("", "x", "-1", f"{index},{index}", 2**64):
        assert (await ready.do(method, f"{V}?cas={malformed}", **body))[0] == 400
    assert await read(ready) == before
    assert (await ready.do(method, f"{V}?cas={index}", **body))[0] == 200
    assert await read(ready) != before


async def test_an_index_is_of_no_use_once_the_volume_was_removed_or_made_again(ready):
    index, _ = await read(ready)
    await ready.do("DELETE", V)
    assert (await ready.do("PUT", f"{V}?cas={index}", json=single()))[0] == 409
    assert (await ready.do("PUT", f"{V}?cas=0", json=single()))[0] == 200
    assert (await ready.do("DELETE", f"{V}?cas={index}"))[0] == 409


async def test_a_batch_has_an_index_for_each_volume_and_is_refused_whole(ready):
    index, _ = await read(ready)
    body = {"Volumes": [single("new", id="w"), single("silver")]}
    assert (await ready.do("PUT", f"/v1/volumes?cas={index}", json=body))[0] == 400
    assert (await ready.do("PUT", f"/v1/volumes?cas=0,{index + 1}", json=body))[0] == 409
    assert await read(ready, "w") is None
    assert (await ready.do("PUT", f"/v1/volumes?cas=0,{index}", json=body))[0] == 200
    assert [(await read(ready, id))[1] for id in "wv"] == ["new", "silver"]


@pytest.mark.parametrize(("method", "tag"), [("PUT", '"1"'), ("PUT", "*"), ("DELETE", '"1"')])
async def test_if_match_is_refused_with_a_pointer_to_cas(ready, method, tag):
    before = await read(ready)
    status, _, text = await ready.do(method, V, json=single("silver"), headers={"If-Match": tag})
    assert (status, "?cas=INDEX" in text, await read(ready)) == (400, True, before)
    assert (await ready.do("GET", V, headers={"If-Match": tag}))[0] == 200
