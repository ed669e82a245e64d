"""When a node collects garbage."""

import asyncio
import gc
import sys
import weakref
from collections.abc import Iterator

import pytest

from tests.process.agents import until
from volstore.registry.server import gc_policy
from volstore.registry.server.gc_policy import Collector


class Cycle:
    def __init__(self) -> None:
        self.itself = self


@pytest.fixture(autouse=True)
def as_in_an_agent(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    usual = gc.get_threshold()
    monkeypatch.setattr(gc, "freeze", lambda: None)  # It would keep the objects of earlier tests for ever.
    gc_policy.set_thresholds()
    yield
    gc.set_threshold(*usual)


def old_garbage() -> weakref.ref[Cycle]:
    cycle = Cycle()
    gc.collect(0)
    return weakref.ref(cycle)


async def test_young_garbage_goes_though_the_node_does_not_grow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gc_policy, "EVERY", 0.001)
    monkeypatch.setattr(gc_policy, "MOST_YOUNG", 10**9)
    gc_policy.start()
    for _ in range(2):
        garbage = weakref.ref(Cycle())
        await until(lambda: garbage() is None, what="a collection")  # noqa: B023, awaited in this round


async def test_waiters_become_old_while_they_are_few() -> None:
    """Each replaces another, so the collector's own count stays low."""
    steps, loop = Collector(), asyncio.get_running_loop()
    waiters = [loop.create_future() for _ in range(5000)]
    gc.collect(0)
    steps.step()
    for number in range(len(waiters)):
        waiters[number] = loop.create_future()
        if number % 500 == 499:
            steps.step()
    assert len(gc.get_objects(0)) < 1000


def test_old_objects_are_left_alone_however_often_the_young_are_collected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gc_policy, "OLD_AFTER", 1)
    steps, garbage = Collector(), old_garbage()
    for _ in range(120):
        burst: list[list[int]] = [[] for _ in range(gc_policy.MOST_YOUNG + 100)]
        del burst
        steps.step()
    assert garbage() is not None


@pytest.mark.parametrize("at_a_time", [1000, 50_000])
def test_old_garbage_goes_once_there_may_be_much_of_it(monkeypatch: pytest.MonkeyPatch, at_a_time: int) -> None:
    monkeypatch.setattr(gc_policy, "OLD_AFTER", 90_000)
    monkeypatch.setattr(gc_policy, "GROWTH", 1.0)
    steps, garbage = Collector(), old_garbage()
    kept: list[list[int]] = []
    while len(kept) < 150_000:
        if len(kept) < 60_000:
            assert garbage() is not None
        kept += [[] for _ in range(at_a_time)]
        steps.step()
    assert garbage() is None


def test_a_node_that_has_grown_collects_old_objects_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gc_policy, "OLD_AFTER", 0)
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: 100)
    steps, garbage = Collector(), old_garbage()
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: 200)
    steps.step()
    assert garbage() is None
    garbage = old_garbage()
    steps.step()
    assert garbage() is not None


async def test_a_replaced_table_is_freed_over_several_turns_and_never_changed(monkeypatch):
    class Row:
        pass

    monkeypatch.setattr(gc_policy, "FREED_AT_ONCE", 10)
    table = {number: Row() for number in range(50)}
    alive, read = weakref.WeakSet(table.values()), {"still": "read"}
    gc_policy.free_in_slices([table, read])
    del table
    counts = set()
    async with asyncio.timeout(30):
        while alive:
            counts.add(len(alive))
            await asyncio.sleep(0)
    assert ({50, 40, 30, 20, 10} <= counts, read) == (True, {"still": "read"})
