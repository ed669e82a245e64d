"""Waiters wake for changes that concern them, as exactly as possible, and leave nothing behind."""

import asyncio
import gc
import sys
from itertools import pairwise
from typing import Any

import pytest

from volstore.registry.api.volumes.watch import VolumeTopic, VolumeWatch
from volstore.registry.core.acl.tables import POLICY, TOKEN
from volstore.registry.core.claims.rows import Allocation, Claim
from volstore.registry.core.events import Event, NodeChanged, PluginChanged, VolumeChanged
from volstore.registry.core.nodes.rows import Node, Plugin
from volstore.registry.core.store import tombstones
from volstore.registry.core.store.rows import RowChanged
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http.errors import Overloaded
from volstore.registry.http.limits.table import WOKEN_AT_ONCE
from volstore.registry.http.watch.waiters import ListTopic, RowTopic, Topic, Watch

CLAIM = Claim(allocation_id="a", node_id="n1", mode=0)
PLAIN = Volume(id="v", plugin_id="p1")
CLAIMED = Volume(id="v", plugin_id="p1", read_claims={"a": CLAIM})
ELSEWHERE = Volume(id="v", plugin_id="p1", namespace="other")
PLUGIN = Plugin(id="p1", nodes_healthy=1, nodes_expected=1, touch_index=1)
MOVED = Plugin(id="p1", nodes_healthy=0, nodes_expected=1, touch_index=2)
DESCRIBED = Plugin(id="p1", nodes_healthy=1, nodes_expected=1, touch_index=1, modify_index=2)
NODE = Node(id="n1")

THIS = VolumeTopic("default", "v")
THAT = VolumeTopic("default", "w")
WHOLE = VolumeQuery("default")
ALL = VolumeQuery(None)
TOPICS: dict[Topic, str] = {
    THIS: "p1",
    THAT: "p2",
    VolumeTopic("other", "v"): "",
    WHOLE: "",
    ALL: "",
    VolumeQuery("other"): "",
    VolumeQuery("default", prefix="v"): "",
    VolumeQuery("default", prefix="w"): "",
    VolumeQuery("default", plugin_id="p"): "",
    VolumeQuery("default", plugin_id="p2"): "",
    VolumeQuery("default", node_id="n1"): "",
    ListTopic(tombstones.PLUGIN): "",
    RowTopic(tombstones.PLUGIN, "p1"): "",
    RowTopic(tombstones.PLUGIN, "p2"): "",
    RowTopic(tombstones.NODE, "n1"): "",
    RowTopic(tombstones.NODE, "n2"): "",
    ListTopic(tombstones.NODE, ""): "",
    ListTopic(tombstones.NODE, "n1"): "",
    ListTopic(tombstones.NODE, "n2"): "",
    ListTopic(tombstones.NAMESPACE): "",
}
LISTS_OF_V = {WHOLE, ALL, VolumeQuery("default", prefix="v"), VolumeQuery("default", plugin_id="p")}


async def test_a_client_that_waits_longest_is_woken_first() -> None:
    watch, woken = VolumeWatch(), []

    async def wait(number: int) -> None:
        await watch.wait(THIS, asyncio.get_running_loop().time() + 60, "p1")
        woken.append(number)

    async with asyncio.TaskGroup() as tasks:
        for number in range(100):
            tasks.create_task(wait(number))
        await asyncio.sleep(0)
        watch.notify([VolumeChanged(None, PLAIN)])
    assert woken == list(range(100))
    watch.close()


@pytest.mark.parametrize(
    ("event", "woken"),
    [
        (VolumeChanged(None, PLAIN), {THIS, *LISTS_OF_V}),
        (VolumeChanged(PLAIN, None), {THIS, *LISTS_OF_V}),
        (VolumeChanged(PLAIN, CLAIMED), {THIS, *LISTS_OF_V, VolumeQuery("default", node_id="n1")}),
        (VolumeChanged(CLAIMED, PLAIN), {THIS, *LISTS_OF_V, VolumeQuery("default", node_id="n1")}),
        (VolumeChanged(None, ELSEWHERE), {VolumeTopic("other", "v"), ALL, VolumeQuery("other")}),
        (
            PluginChanged(PLUGIN, MOVED),
            # For lists this isn't known without reading them.
            {THIS, RowTopic(tombstones.PLUGIN, "p1"), ListTopic(tombstones.PLUGIN), *LISTS_OF_V}
            | {VolumeQuery("other"), VolumeQuery("default", prefix="w"), VolumeQuery("default", node_id="n1")},
        ),
        (PluginChanged(PLUGIN, DESCRIBED), {RowTopic(tombstones.PLUGIN, "p1"), ListTopic(tombstones.PLUGIN)}),
        (
            NodeChanged(tombstones.NODE, "n1", None, NODE),
            {RowTopic(tombstones.NODE, "n1"), ListTopic(tombstones.NODE, ""), ListTopic(tombstones.NODE, "n1")},
        ),
        (
            NodeChanged(tombstones.NODE, "n1", NODE, None),
            {RowTopic(tombstones.NODE, "n1"), ListTopic(tombstones.NODE, ""), ListTopic(tombstones.NODE, "n1")},
        ),
    ],
)
async def test_an_event_wakes_whom_it_may_concern(event: Event, woken: set[Topic]) -> None:
    watch = VolumeWatch()
    waiters = {topic: _waiter(watch, topic, plugin) for topic, plugin in TOPICS.items()}
    await _started(watch, len(waiters))
    watch.notify([event])
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert {topic for topic, waiter in waiters.items() if waiter.done()} == woken
    watch.wake_all()
    await asyncio.gather(*waiters.values())
    assert _is_empty(watch)


async def test_a_reader_is_woken_by_what_its_rights_follow_from_and_by_no_others() -> None:
    watch = VolumeWatch()
    sources = {
        "a": ((TOKEN, "t1"), (POLICY, "p1")),
        "b": ((TOKEN, "t2"), (POLICY, "p1")),
        "c": ((POLICY, "t1"),),
        "d": (),
    }
    for event, woken in (
        (RowChanged(POLICY, "p1", None, None), {"a", "b"}),
        (RowChanged(TOKEN, "t1", None, None), {"a"}),
        (RowChanged(TOKEN, "t3", None, None), set()),
    ):
        waiters = {name: asyncio.create_task(watch.wait(WHOLE, 1e9, "", of)) for name, of in sources.items()}
        await _started(watch, len(waiters))
        watch.notify([event])
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert {name for name, waiter in waiters.items() if waiter.done()} == woken
        watch.wake_all()
        await asyncio.gather(*waiters.values())
        assert _is_empty(watch)


async def test_waiters_leave_nothing_behind_whether_woken_timed_out_or_gone() -> None:
    watch = VolumeWatch()
    now = asyncio.get_running_loop().time()
    short = [_waiter(watch, THIS, "p1", until=now + 0.01) for _ in range(3)]
    gone = [_waiter(watch, WHOLE, until=now + 1000) for _ in range(3)]
    woken = [_waiter(watch, ListTopic(tombstones.NODE, "n"), until=now + 1000) for _ in range(3)]
    await _started(watch, 9)
    for waiter in gone:
        waiter.cancel()
    await asyncio.gather(*gone, return_exceptions=True)
    watch.notify([NodeChanged(tombstones.NODE, "n1", None, NODE)])
    await asyncio.gather(*short, *woken)
    assert _is_empty(watch)


async def test_a_wait_ends_at_its_time_and_not_before() -> None:
    watch = VolumeWatch()
    loop = asyncio.get_running_loop()
    untils = [loop.time() + part / 100 for part in (5, 1, 3, 1)]
    ended = await asyncio.gather(*(_ends(watch, until) for until in untils))
    assert all(end >= until for end, until in zip(ended, untils, strict=True))


async def test_a_waiter_of_a_volume_made_again_is_woken_by_its_new_plugin() -> None:
    watch = VolumeWatch()
    old = _waiter(watch, THIS, "p1")
    await _started(watch, 1)
    new = _waiter(watch, THIS, "p2")
    await old  # readers of the old one check again
    watch.notify([PluginChanged(None, Plugin(id="p1", touch_index=5))])
    await asyncio.sleep(0)
    assert not new.done()
    watch.notify([PluginChanged(None, Plugin(id="p2", touch_index=5))])
    await new
    assert _is_empty(watch)


async def test_waiters_that_a_change_does_not_concern_cost_it_nothing() -> None:
    """However many there are, each for another prefix of volumes, plugins, nodes or allocations."""

    def others(number: int) -> list[Topic]:
        own = f"w{number}"
        lists = [VolumeQuery(None, own), VolumeQuery("default", plugin_id=own), VolumeQuery(None, "v", own)]
        on_nodes = [VolumeQuery("default", node_id=own), VolumeQuery(own, "v"), VolumeQuery(None, "v", "p1", own)]
        return [
            *lists,
            *on_nodes,
            ListTopic(tombstones.NODE, own),
            ListTopic(tombstones.ALLOCATION, own, None),
            ListTopic(tombstones.ALLOCATION, "", own),
        ]

    changes = (
        VolumeChanged(PLAIN, CLAIMED),
        PluginChanged(PLUGIN, DESCRIBED),
        NodeChanged(tombstones.NODE, "n1", None, NODE),
        RowChanged(tombstones.ALLOCATION, "a", None, Allocation(id="a", node_id="n1", namespace="default")),
    )
    steps = []
    for count in (10, 1000):
        watch = VolumeWatch()
        waiters = [_waiter(watch, topic) for number in range(count) for topic in others(1000 + number)]
        await _started(watch, len(waiters))
        called = 0

        def count_call(*_: object) -> None:
            nonlocal called
            called += 1

        gc.disable()  # A collection would run the finalizers of other tests' objects, and their calls would count.
        sys.setprofile(count_call)
        try:
            watch.notify(changes)
        finally:
            sys.setprofile(None)
            gc.enable()
        steps.append(called)
        assert len(watch) == len(waiters)
        watch.close()
        await asyncio.gather(*waiters)
        assert _is_empty(watch)
    assert steps[0] == steps[1]


async def test_one_waiter_too_many_is_refused() -> None:
    watch = VolumeWatch(limit=2)
    waiting = [_waiter(watch, THIS), _waiter(watch, WHOLE)]
    await _started(watch, 2)
    with pytest.raises(Overloaded) as refused:
        await watch.wait(THAT, 1e9)
    assert refused.value.retry_after == 1
    watch.wake_all()
    await asyncio.gather(*waiting)
    assert _is_empty(watch)


async def test_nobody_waits_after_the_close() -> None:
    watch = VolumeWatch()
    waiting = _waiter(watch, THIS)
    await _started(watch, 1)
    watch.close()
    await waiting
    await watch.wait(THIS, 1e9)
    assert _is_empty(watch)


async def test_ten_thousand_waiters_share_a_few_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    watch = VolumeWatch()
    loop = asyncio.get_running_loop()
    timers = 0
    call_at = loop.call_at

    def counted(*arguments: Any, **more: Any) -> asyncio.TimerHandle:
        nonlocal timers
        timers += 1
        return call_at(*arguments, **more)

    monkeypatch.setattr(loop, "call_at", counted)
    now = loop.time()
    waiting = [_waiter(watch, VolumeTopic("default", str(n)), until=now + 300 + n / 10_000) for n in range(10_000)]
    await _started(watch, 10_000)
    assert timers <= 40
    watch.close()
    await asyncio.gather(*waiting)


async def test_a_crowd_is_woken_over_several_passes_of_the_loop_in_the_order_of_its_arrival() -> None:
    watch = VolumeWatch()
    waiting = [_waiter(watch, THIS, "p1") for _ in range(4 * WOKEN_AT_ONCE)]
    await _started(watch, len(waiting))
    watch.notify([VolumeChanged(PLAIN, CLAIMED)])
    ended = [0]
    while len(watch):
        await asyncio.sleep(0)
        ended.append(len(waiting) - len(watch))
        assert all(task.done() for task in waiting[: ended[-1]])
    assert max(later - earlier for earlier, later in pairwise(ended)) == WOKEN_AT_ONCE
    watch.close()


async def _ends(watch: Watch, until: float) -> float:
    await watch.wait(THIS, until)
    return asyncio.get_running_loop().time()


def _waiter(watch: Watch, topic: Topic, plugin_id: str = "", until: float = 1e9) -> asyncio.Task[None]:
    return asyncio.create_task(watch.wait(topic, until, plugin_id))


async def _started(watch: Watch, count: int) -> None:
    await asyncio.sleep(0)
    assert len(watch) == count


def _is_empty(watch: Watch) -> bool:
    """No waiter, and nothing kept of one but the bucket of its deadline, until that passes."""
    kept = (watch._groups, watch._volumes_of_plugin, watch._volume_lists, *watch._lists.values(), watch._readers)
    return len(watch) == 0 and not any(kept) and len(watch._deadlines) == 0
