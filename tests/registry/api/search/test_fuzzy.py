"""Fuzzy search: a text anywhere in a name or ID, and only what the caller may see."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.guarded import MANAGEMENT, SEES_PROD, client, served, with_token
from volstore.registry.api.search import catalog, everything
from volstore.registry.core.claims.rows import Allocation
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.http import toolkit
from volstore.registry.http.limits.scheduler import next_slice


@pytest.fixture
async def guarded() -> AsyncIterator[Api]:
    async for one in served():
        yield one


async def test_a_part_of_a_name_in_any_case_finds_it_with_where_it_is(api: Api) -> None:
    await api.report_node("node-1")
    await api.register("db-1", Name="The Orders")
    await api.allocate("a1", Name="orders.web[0]")
    _, _, found = await api.do("POST", "/v1/search/fuzzy", json={"Text": "ORDER", "Context": "all"})
    assert found["Matches"] == {
        "allocs": [{"ID": "orders.web[0]", "Scope": ["default", "a1"]}],
        "volumes": [{"ID": "db-1", "Scope": ["default"]}],
    }
    _, _, found = await api.do("PUT", "/v1/search/fuzzy", json={"Text": "de-1", "Context": "nodes"})
    assert found["Matches"] == {"nodes": [{"ID": "node-1", "Scope": ["node-1"]}]}
    assert found["Truncations"] == {"nodes": False}


async def test_each_kind_of_thing_that_nomad_looks_for_may_be_asked_for(api: Api) -> None:
    await api.report_node("node-1")
    volume = {"Name": "scratch", "NodeID": "node-1", "HostPath": "/srv"}
    _, _, made = await api.do("PUT", "/v1/volume/host/register", json={"Volume": volume})
    found: dict[str, Any] = {}
    for context, text in (("host_volumes", "RATCH"), ("node_pools", "faul"), ("jobs", "xy"), ("evals", "xy")):
        status, _, answer = await api.do("PUT", "/v1/search/fuzzy", json={"Text": text, "Context": context})
        assert (status, answer["Truncations"]) == (200, {context: False})
        found |= answer["Matches"]
    assert found == {
        "host_volumes": [{"ID": "scratch", "Scope": ["default", made["Volume"]["ID"]]}],
        "node_pools": [{"ID": "default", "Scope": ["default"]}],
    }


async def test_the_strongest_match_comes_first(api: Api) -> None:
    await api.report_node()
    await api.register("a-old-db", "db-backup", "db")
    _, _, found = await api.do("PUT", "/v1/search/fuzzy", json={"Text": "db", "Context": "volumes"})
    assert [one["ID"] for one in found["Matches"]["volumes"]] == ["db", "db-backup", "a-old-db"]


async def test_of_many_the_first_are_told_and_that_there_are_more(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "BLOCK", 4)
    monkeypatch.setattr(catalog, "SLICE_SECONDS", 0)
    await api.report_node()
    await api.register(*(f"volume-{number:02}" for number in range(30)))
    _, _, found = await api.do("PUT", "/v1/search/fuzzy", json={"Text": "-1", "Context": "volumes"})
    assert [one["ID"] for one in found["Matches"]["volumes"]] == [f"volume-{number}" for number in range(10, 20)]
    _, _, found = await api.do("PUT", "/v1/search/fuzzy?namespace=*", json={"Text": "volume", "Context": "volumes"})
    assert (len(found["Matches"]["volumes"]), found["Truncations"]) == (20, {"volumes": True})


async def test_volumes_may_come_and_go_while_it_looks(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "BLOCK", 2)
    monkeypatch.setattr(catalog, "SLICE_SECONDS", 0)
    await api.report_node()
    await api.register(*(f"volume-{number:02}" for number in range(30)))
    state, rest = api.registry.state, next_slice

    async def others_turn() -> None:
        for volume in list(state.volumes(VolumeQuery(namespace="default")))[:-1][2:4]:
            state.remove_volume(volume.namespace, volume.id)
        await rest()

    monkeypatch.setattr(toolkit, "next_slice", others_turn)
    status, _, found = await api.do("PUT", "/v1/search/fuzzy", json={"Text": "volume-29", "Context": "volumes"})
    assert (status, found["Matches"]) == (200, {"volumes": [{"ID": "volume-29", "Scope": ["default"]}]})


async def test_a_text_too_short_and_an_unknown_context_are_refused(api: Api) -> None:
    for body, text in (
        ({"Text": "x"}, "fuzzy search query must be at least 2 characters, got 1"),
        ({"Text": "xy", "Context": "jbs"}, "context must be one of [allocs"),
    ):
        status, _, answer = await api.do("PUT", "/v1/search/fuzzy", json=body)
        assert (status, answer[: len(text)]) == (400, text)


async def test_only_what_the_caller_may_see_is_found(guarded: Api) -> None:
    token = with_token(client(guarded, 1, SEES_PROD))
    for options, volumes in (({}, ["of-prod", "of-test", "of-default"]), (token, ["of-prod"])):
        path = "/v1/search/fuzzy?namespace=*"
        _, _, found = await guarded.do("PUT", path, json={"Text": "of-"}, **(options or with_token(MANAGEMENT)))
        assert [one["ID"] for one in found["Matches"]["volumes"]] == volumes
    status, _, _ = await guarded.do("PUT", "/v1/search/fuzzy?namespace=test", json={"Text": "of-"}, **token)
    assert status == 403


async def test_allocations_are_read_a_few_in_each_turn_and_the_first_are_shown(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(everything, "AT_ONCE", 4)
    monkeypatch.setattr(catalog, "SLICE_SECONDS", 0)
    await api.report_node()
    ids = [f"alloc-{number:02}" for number in range(60)]
    await api.allocate(*ids[1::2], *ids[::2])
    read, rest, field = [set[str]()], next_slice, vars(Allocation)["namespace"]

    def namespace(row: Allocation) -> object:
        read[-1].add(row.id)
        return field.__get__(row)

    async def others_turn() -> None:
        read.append(set())
        await rest()

    monkeypatch.setattr(Allocation, "namespace", property(namespace))
    monkeypatch.setattr(toolkit, "next_slice", others_turn)
    _, _, found = await api.do("PUT", "/v1/search/fuzzy", json={"Text": "alloc-", "Context": "allocs"})
    assert [one["Scope"][1] for one in found["Matches"]["allocs"]] == ids[:20]
    assert max(map(len, read[:-1])) == 4
