"""A server that has lost the cluster doesn't let its clients believe that nothing changes."""

import asyncio

import pytest

from tests.process.agents import until
from tests.registry.api.events.listening import STREAM, listen
from volstore.registry.http.watch import leaderless

VOLUMES = "/v1/volumes?type=csi"


@pytest.fixture(autouse=True)
def short_times(monkeypatch):
    monkeypatch.setattr(leaderless, "LOOK_EVERY", 0.01)
    monkeypatch.setattr(leaderless, "PATIENCE", 0.0)


async def test_streams_and_waiting_reads_end_unless_they_may_be_stale(api):
    await api.report_node()
    index = await api.register("first")
    waiting = {
        mode: asyncio.create_task(api.get(f"{VOLUMES}&index={index}&{mode}"))
        for mode in ("consistent", "max_stale=1m", "stale&max_stale=1m", "stale")
    }
    stale = waiting.pop("stale")
    async with listen(api, f"index={index + 1}") as fresh, listen(api, f"index={index + 1}&stale") as any_age:
        await until(lambda: len(api.registry.watch) == 4)
        api.registry.cut_off = True
        assert await fresh.told() is None
        assert [(await one)[::2] for one in waiting.values()] == [(503, "No cluster leader")] * 3
        assert (await api.get(STREAM))[::2] == (503, "No cluster leader")
        async with listen(api, "stale") as late:
            assert await late.line() == {}

        api.registry.cut_off = False
        await until(lambda: not api.registry.events.cut_off)
        async with listen(api, f"index={index + 1}") as again:
            index = await api.register("second")
            assert [(await one.told())["Index"] for one in (any_age, again)] == [index, index]
    assert [row["ID"] for row in (await stale)[2]] == ["first", "second"]


async def test_an_election_ends_nothing(api, monkeypatch):
    await api.report_node()
    index = await api.register("first")
    barrier, asked, elected = api.registry.barrier, asyncio.Event(), asyncio.Event()

    async def until_elected(*, stale, **times):
        if not stale:
            asked.set()
            await elected.wait()
        return await barrier(stale=stale, **times)

    waiting = asyncio.create_task(api.get(f"{VOLUMES}&index={index}"))
    async with listen(api, f"index={index + 1}") as stream:
        await until(lambda: len(api.registry.watch))
        monkeypatch.setattr(api.registry, "barrier", until_elected)
        api.registry.cut_off = True
        await asked.wait()
        async with listen(api, f"index={index + 1}") as meanwhile:
            api.registry.cut_off = False
            elected.set()
            index = await api.register("second")
            assert [(await one.told())["Index"] for one in (stream, meanwhile)] == [index, index]
    assert len((await waiting)[2]) == 2
