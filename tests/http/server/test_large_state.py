"""Work on many rows, or on large ones, lets others run. `tests.bench.large_state` measures the time."""

from __future__ import annotations

import asyncio

import pytest

from tests.http.conftest import Api
from volstore.agent import leading
from volstore.core.host_volumes.rows import HostVolume
from volstore.core.model import Allocation, Topology, Volume
from volstore.http.endpoints import paging


@pytest.fixture
def slices(monkeypatch: pytest.MonkeyPatch) -> list[None]:
    made: list[None] = []

    async def next_slice() -> None:
        made.append(None)

    monkeypatch.setattr(paging, "next_slice", next_slice)
    return made


@pytest.mark.parametrize("path", ["volumes?type=host", "allocations?prefix=a", "node/n/allocations?stale"])
async def test_a_page_is_found_in_slices(
    api: Api, slices: list[None], monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    monkeypatch.setattr(paging, "SORTED", 2)
    for id in (f"a{digit}" for digit in "3807192645"):
        api.registry.state.host_volumes.put(HostVolume(id=id, name=id))
        api.registry.state.put_allocation(Allocation(id=id, namespace="default", node_id="n"))
    _, headers, first = await api.get(f"/v1/{path}&per_page=3")
    assert len(slices) >= 8
    _, _, back = await api.get(f"/v1/{path}&per_page=3&reverse=true&next_token={headers[paging.NEXT]}")
    assert [row["ID"] for row in first + back] == ["a0", "a1", "a2", "a3", "a2", "a1"]


async def test_a_few_large_volumes_are_not_rendered_at_once(api: Api, slices: list[None]) -> None:
    await api.report_node(plugin="p")
    for id in "abcdef":
        api.registry.state.put_volume(Volume(id=id, plugin_id="p", topologies=(Topology({"a": "x" * 200_000}),)))
    assert (len((await api.get("/v1/volumes?type=csi"))[2]), len(slices)) == (6, 2)
    assert (await api.get("/v1/volumes/external?plugin_id=p"))[2]["NextToken"] == "default.c"


async def test_the_state_may_change_during_a_sweep(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leading, "SLICE", -1)
    volumes = api.registry.state.host_volumes
    for id in "abc":
        volumes.put(HostVolume(id=id, name=id))
    sweep = asyncio.create_task(api.registry.leading.sweep())
    await asyncio.sleep(0)
    assert not sweep.done()
    volumes.put(HostVolume(id="d", name="d"))
    await sweep
