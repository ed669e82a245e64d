"""Work on many rows, or on large ones, lets others run. `tests.bench.large_state` measures the time."""

import asyncio
import json
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from tests.process.agents import until
from tests.registry.api.events.listening import listen
from tests.registry.http.conftest import Api, volume
from volstore.registry.api.common import paging, views
from volstore.registry.api.events import lines
from volstore.registry.api.volumes.views import nobody, volume_view
from volstore.registry.core.claims.rows import READ, Allocation, Claim
from volstore.registry.core.events import VolumeChanged
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.volumes import queries
from volstore.registry.core.volumes.rows import Topology, Volume
from volstore.registry.http import toolkit
from volstore.registry.http.watch.waiters import ByPrefixes
from volstore.registry.server.leader import duties


@pytest.fixture
def slices(monkeypatch: pytest.MonkeyPatch) -> list[None]:
    made: list[None] = []

    async def next_slice() -> None:
        made.append(None)

    monkeypatch.setattr(toolkit, "next_slice", next_slice)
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
    monkeypatch.setattr(duties, "SLICE", -1)
    volumes = api.registry.state.host_volumes
    for id in "abc":
        volumes.put(HostVolume(id=id, name=id))
    sweep = asyncio.create_task(api.registry.leading.sweep())
    await asyncio.sleep(0)
    assert not sweep.done()
    volumes.put(HostVolume(id="d", name="d"))
    await sweep


async def test_one_large_volume_does_not_make_the_others_render_one_by_one(api: Api) -> None:
    state = api.registry.state
    state.put_volume(Volume(id="large", plugin_id="p", topologies=(Topology({"a": "x" * 200_000}),)))
    for number in range(100):
        state.put_volume(Volume(id=f"v{number}", plugin_id="p"))
    with patch.object(paging, "encode_into", side_effect=views.encode_into) as encoded:
        assert len((await api.get("/v1/volumes?type=csi"))[2]) == 101
    assert encoded.call_count == 2


@pytest.mark.parametrize("query", ["node_id=n", "plugin_id=p", "node_id=n&plugin_id=p"])
async def test_a_prefix_of_many_nodes_or_plugins_merges_no_indexes(api: Api, query: str) -> None:
    state = api.registry.state
    state.put_volume(Volume(id="other", plugin_id="x"))
    for id in map(str, range(100, 101 + queries.MERGED)):
        claims = {id: Claim(allocation_id=id, node_id=f"n{id}", mode=READ)}
        state.put_volume(Volume(id=f"v{id}", plugin_id=f"p{id}", read_claims=claims))
    with patch.object(queries, "heapq", None):
        _, headers, first = await api.get(f"/v1/volumes?type=csi&{query}&per_page=2")
        _, _, back = await api.get(f"/v1/volumes?type=csi&{query}&reverse=true&next_token={headers[paging.NEXT]}")
    assert [row["ID"] for row in first + back] == ["v100", "v101", "v102", "v101", "v100"]


async def test_the_events_of_a_batch_get_one_slice_in_a_turn(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lines, "SLICE_BYTES", 100)
    await api.report_node()
    events, body = api.registry.events, {"Volumes": [volume(id) for id in "abc"]}
    await api.do("PUT", "/v1/volumes", json=body)
    assert not any(lines.render(events, events.entry(events.end - 1), api.registry.state) for _ in range(9))
    async with listen(api, "topic=CSIVolume") as stream:
        assert [event["Key"] for event in (await stream.told())["Events"]] == list("abc")
        await api.do("PUT", "/v1/volumes", json={"Volumes": [volume(id) for id in "def"]})
        assert [event["Key"] for event in (await stream.told())["Events"]] == list("def")


async def test_the_event_of_a_crowded_volume_takes_several_turns(api: Api) -> None:
    await api.report_node()
    await api.do("PUT", "/v1/volumes", json={"Volumes": [volume("v")]})
    state, events = api.registry.state, api.registry.events
    entry, empty = events.entry(events.end - 1), state.volume("default", "v")
    assert empty is not None
    claims = {id: Claim(allocation_id=id, node_id="n", mode=READ) for id in map(str, range(2000))}
    crowded = replace(empty, read_claims=claims, past_claims={"7": claims["7"]})
    entry.events = (VolumeChanged(None, crowded),)
    assert lines.render(events, entry, state) is None
    await until(lambda: lines.render(events, entry, state))
    assert (
        views.encode({"Volume": volume_view(state, crowded, state.plugin_row(empty.plugin_id), nobody)}) in entry.line
    )


def test_a_waiter_is_found_once_however_many_nodes_of_a_volume_match() -> None:
    waiters = ByPrefixes[str]()
    for prefix in ("n", "n1", "n12", "n123", "m"):
        waiters.add(prefix, prefix, "v")
    assert sorted(waiters.matching_any({f"n{number}" for number in range(100)}, "v1")) == ["n", "n1", "n12"]


async def test_a_large_batch_of_allocations_is_checked_in_slices(api: Api, slices: list[None]) -> None:
    status, _, _ = await api.do("PUT", "/v1/allocations", json={"Allocations": [{}] * 2001})
    assert (status, len(slices)) == (400, 2)


async def test_a_long_answer_to_a_register_has_all_volumes(api: Api) -> None:
    await api.report_node(plugin="p")
    ids = [f"v{number}" for number in range(1000)]
    volumes = [volume(id, PluginID="p", Context={"text": "x" * (paging.COPIED // 2000)}) for id in ids]
    _, _, answer = await api.do("PUT", "/v1/volumes", json={"Volumes": volumes})
    assert [row["ID"] for row in answer["Volumes"]] == ids
    assert len(views.encode(answer)) > paging.COPIED


async def test_each_slice_of_a_large_register_keeps_the_settings_of_its_volumes(api: Api) -> None:
    await api.report_node(plugin="p")
    protected = {0: True, 1: False, 999: True}
    volumes = [volume(f"v{n}", PluginID="p") | ({"Protected": True} if protected.get(n) else {}) for n in range(1000)]
    assert (await api.do("PUT", "/v1/volumes", json={"Volumes": volumes}))[0] == 200
    assert {n: (await api.get(f"/v1/volume/csi/v{n}/facts"))[2]["Protected"] for n in protected} == protected


async def test_each_slice_of_a_large_register_sets_failover_and_clears_empty_fields(api: Api) -> None:
    await api.report_node(plugin="p")
    before = [volume(id, PluginID="p", Context={"old": "text"}) for id in "abc"]
    assert (await api.do("PUT", "/v1/volumes", json={"Volumes": before}))[0] == 200
    after = [each | {"Context": {}, "Failover": "automatic"} for each in before]
    padding = " " * 100_000  # Only a long body is read in slices.
    assert (await api.do("PUT", "/v1/volumes", data=json.dumps({"Volumes": after}) + padding))[0] == 200
    for id in "abc":
        assert not (await api.get(f"/v1/volume/csi/{id}"))[2]["Context"]
        assert (await api.get(f"/v1/volume/csi/{id}/facts"))[2]["Facts"] == {"Failover": "automatic"}
