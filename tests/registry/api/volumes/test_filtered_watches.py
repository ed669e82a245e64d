"""A change answers only the watches whose filter passes its old or its new row."""

import asyncio
from urllib.parse import quote

import pytest

from tests.registry.http.conftest import api as api


@pytest.fixture
async def index(api):
    await api.report_node()
    await api.register("a", Meta={"owner": "a"})
    return await api.register("b", Meta={"owner": "b"})


def watch(api, index, owner, wait="20s"):
    chosen = quote(f'Meta.owner == "{owner}"')
    return asyncio.create_task(api.get(f"/v1/volumes?type=csi&changes=true&index={index}&wait={wait}&filter={chosen}"))


async def waiting(api, count):
    async with asyncio.timeout(10):
        while len(api.registry.watch) != count:  # noqa: ASYNC110
            await asyncio.sleep(0.005)


async def changes(watching):
    answer = (await watching)[2]
    return [[row["ID"] for row in answer[part]] for part in ("Changed", "Removed")]


async def test_only_the_watches_of_the_old_and_the_new_row_are_woken(api, index):
    old, new, other = (watch(api, index, owner) for owner in "acb")
    await waiting(api, 3)
    sleeping = [waiter for group in api.registry.watch._groups.values() for waiter in group.waiters]
    await api.register("a", Meta={"owner": "c"})
    assert (await changes(old), await changes(new)) == ([[], ["a"]], [["a"], []])
    assert sum(not waiter.done() for waiter in sleeping) == 1
    await api.do("DELETE", "/v1/volume/csi/b")
    assert await changes(other) == [[], ["b"]]
    assert not api.registry.watch._filters


async def test_a_watch_that_comes_after_the_changes_of_others_waits(api, index):
    await api.register("a", Meta={"owner": "c"})
    await api.do("DELETE", "/v1/volume/csi/a")
    watching = watch(api, index, "b")
    await waiting(api, 1)
    await api.register("new", Meta={"owner": "b"})
    assert await changes(watching) == [["new"], []]


@pytest.mark.parametrize("forgetting", ["memory", "snapshot"])
async def test_a_watch_misses_nothing_if_the_old_rows_are_forgotten(api, index, monkeypatch, forgetting):
    if forgetting == "memory":
        monkeypatch.setattr("volstore.registry.api.volumes.filtered.KEPT_BYTES", 0)
    await api.register("a", Meta={"owner": "c"})
    if forgetting == "snapshot":
        api.registry.restore()
    assert await changes(watch(api, index, "a")) == [[], ["a"]]


async def test_filters_that_take_too_long_lose_no_wake_up(api, index, monkeypatch):
    watching = watch(api, index, "a", "10m")
    await waiting(api, 1)
    monkeypatch.setattr("volstore.registry.api.volumes.watch.MOST_SECONDS", -1)
    await api.register("a", Meta={"owner": "c"})
    assert await changes(watching) == [[], ["a"]]


async def test_a_change_of_the_plugin_answers_a_filtered_watch(api, index):
    watching = asyncio.create_task(
        api.get(f"/v1/volumes?type=csi&changes=true&index={index}&filter={quote('Schedulable == true')}")
    )
    await waiting(api, 1)
    await api.report_node(Healthy=False)
    assert await changes(watching) == [[], ["a", "b"]]
