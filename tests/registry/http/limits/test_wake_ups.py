"""A plugin update that rolls through a fleet wakes the waiters of its volumes at a limited rate, and loses nothing."""

import asyncio

import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api
from tests.registry.http.watch.helpers import LIST, READ, waiting
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.http.limits import rate


@pytest.fixture
async def recounted(api: Api) -> Api:
    """A volume whose plugin runs on two nodes. The bucket is empty, and stays so."""
    api.registry.watch._recounts._bucket.size = 0
    await api.report_node()
    await api.report_node("node-2")
    await api.register("v")
    return api


@pytest.mark.parametrize("path", [f"{READ}?", f"{LIST}&", f"{LIST}&prefix=v&"])
@pytest.mark.parametrize("then", ["a token", "a change of the volume", "the last instance's end"])
async def test_a_recount_waits_for_its_turn_and_nothing_else_does(recounted: Api, path: str, then: str) -> None:
    api, late = recounted, f"{path}index={recounted.registry.state.index}&wait=10m"
    tasks = [await waiting(api, path[:-1])]
    api.registry.apply(SetNodeStatus("node-2", "down"))
    tasks.append(asyncio.create_task(api.get(late)))
    await until(lambda: len(api.registry.watch) == 2 or tasks[1].done())
    assert not any(task.done() for task in tasks)
    if then == "a token":
        api.registry.watch._recounts._bucket.size = 1
    elif then == "a change of the volume":
        await api.register("v", Context={"a": "b"})
    else:
        api.registry.apply(SetNodeStatus("node-1", "down"))
    async with asyncio.timeout(30):
        answers = await asyncio.gather(*tasks, api.get(late))
    now = (await api.get(path[:-1]))[2]
    assert [answer for _, _, answer in answers] == [now] * 3


async def test_a_query_that_waits_for_its_turn_still_ends_in_time(recounted: Api) -> None:
    index = recounted.registry.state.index
    recounted.registry.apply(SetNodeStatus("node-2", "down"))
    assert (await recounted.get(f"{READ}?index={index}&wait=10ms"))[2]["NodesHealthy"] == 1


async def test_causes_that_come_during_a_round_cost_one_more_round(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rate, "WAKE_UP_BURST", 2)
    woken: list[int] = []

    def wake(item: int) -> int:
        woken.append(item)
        return 1

    wake_ups: rate.WakeUps[range, int] = rate.WakeUps(list, wake)
    for _ in range(100):
        wake_ups.owe(range(3))
    wake_ups.owe(range(9, 10))
    assert woken == [0, 1]
    await until(lambda: 9 in woken)
    assert woken == [0, 1, 2, 0, 1, 2, 9]
