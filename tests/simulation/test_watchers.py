"""The simulator finds each wake-up that is lost, each one for nothing, each waiter that stays: made to happen here."""

import asyncio
import math
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cache
from typing import Any

import pytest

from cluster.member.reads import Freshness
from tests.simulation.faults import Fault
from tests.simulation.run import Plan, Result, draw_plan, run
from volstore.registry.api.volumes.watch import VolumeWatch
from volstore.registry.core.events import Event, VolumeChanged
from volstore.registry.http.server.pipeline import Pipeline
from volstore.registry.http.watch.waiters import Deadlines

Faults = tuple[Fault, ...]

BEHIND: Faults = ()
"""Each seed draws its faults: followers fall behind and get snapshots."""
_KINDS = {"deaf": 6.0, "between-two": 4.0, "slow-link": 3.0, "kill": 1.0}
# Few seeds draw the next two by chance, and after each change of `cluster` others do.
NEW_LEADERS = tuple(Fault(at, "slow-heir", "", "", 1.5, 0.0) for at in (0.0, 5.0))
"""New leaders are slow to commit what shows them what was committed before."""
WITHOUT_SNAPSHOTS = (Fault(1.5, "crash", "follower", "", 2.5, 0.0), Fault(3.5, "unreadable", "leader", "", 0.0, 1.0))
"""A follower that fell behind waits for a snapshot, and hears its leader meanwhile."""
A_LITTLE_BEHIND = (Fault(0.5, "slow-disk", "follower", "", 14.0, 0.1),)
"""A follower applies writes some milliseconds after their acknowledgement."""
SEEDS = (*range(5000, 5030), 7000)
pytestmark = pytest.mark.xdist_group("watchers")  # most mistakes are found by one seed, which must pass once only


def plan(seed: int, faults: Faults) -> Plan:
    """Many clients watch for changes."""
    changes = {
        "registry": True,
        "clients": 16,
        "snapshot_entries": 20,
        "trailing_entries": 0,
        "think": 0.15,
        "nodes": 3,
    }
    drawn = draw_plan(seed, kinds=lambda _random: dict(_KINDS), changes=changes)
    return replace(drawn, faults=faults or drawn.faults)


@cache
def first_without_a_mistake() -> Result:
    return run(plan(SEEDS[0], BEHIND))


Break = Callable[[pytest.MonkeyPatch], None]


def _loses_some_events(patch: pytest.MonkeyPatch) -> None:
    notify, count = VolumeWatch.notify, 0

    def lossy(watch: VolumeWatch, events: Iterable[Event]) -> None:
        nonlocal count
        count += 1
        if count % 50:
            notify(watch, events)

    patch.setattr(VolumeWatch, "notify", lossy)


def _wakes_no_lists(patch: pytest.MonkeyPatch) -> None:
    concerned = VolumeWatch._concerned

    def narrow(watch: VolumeWatch, event: Event) -> Any:
        topics = concerned(watch, event)
        return [next(topics)] if isinstance(event, VolumeChanged) else topics

    patch.setattr(VolumeWatch, "_concerned", narrow)


def _wakes_nobody_for_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(VolumeWatch, "wake_all", lambda _watch: None)


def _waits_between_the_look_and_the_place(patch: pytest.MonkeyPatch) -> None:
    wait = VolumeWatch.wait

    async def late(watch: VolumeWatch, *given: Any) -> None:
        await asyncio.sleep(0.002)
        await wait(watch, *given)

    patch.setattr(VolumeWatch, "wait", late)


def _wakes_for_nothing(patch: pytest.MonkeyPatch) -> None:
    async def once(pipeline: Pipeline, _: Any, question: Any, index: int, until: float, call: Any) -> Any:
        registry = call.service.registry
        if not question.changed_since(registry.state, index):
            await registry.watch.wait(question.topic(registry.state)[0], until)
        return await pipeline._barrier(call)

    patch.setattr(Pipeline, "_wait", once)


def _forgets_deadlines(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Deadlines, "add", lambda *_: None)


def _keeps_who_has_gone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(VolumeWatch, "_leave", lambda *_: None)


def _waits_on_for_who_hung_up(patch: pytest.MonkeyPatch) -> None:
    wait = VolumeWatch.wait

    async def shielded(watch: VolumeWatch, *given: Any) -> None:
        await asyncio.shield(asyncio.get_running_loop().create_task(wait(watch, *given)))

    patch.setattr(VolumeWatch, "wait", shielded)


def _serves_all_from_what_is_here(patch: pytest.MonkeyPatch) -> None:
    async def stale(_pipeline: Pipeline, call: Any, _began: float = 0.0) -> Any:
        return await call.service.registry.barrier(stale=True, deadline=0.0)

    patch.setattr(Pipeline, "_barrier", stale)


def _takes_an_earlier_barrier_for_its_own(patch: pytest.MonkeyPatch) -> None:
    barrier = Pipeline._barrier

    async def earlier(pipeline: Pipeline, call: Any, began: float = math.inf) -> Any:
        return await barrier(pipeline, call, began - 60)

    patch.setattr(Pipeline, "_barrier", earlier)


def _keeps_lists_that_moved(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("volstore.registry.api.volumes.lists._moved", lambda *_: False)


def _counts_a_new_leaders_state_as_fresh(patch: pytest.MonkeyPatch) -> None:
    applied = Freshness.applied
    patch.setattr(Freshness, "applied", lambda freshness, index, _same_term: applied(freshness, index, True))


def _counts_from_every_heartbeat(patch: pytest.MonkeyPatch) -> None:
    def heard(freshness: Freshness, now: float, _commit: int, applied: int, same_term: bool) -> None:
        freshness._awaited = (0, now)
        freshness.applied(applied, same_term)

    patch.setattr(Freshness, "heard", heard)


MISTAKES: tuple[tuple[Break, str, Faults], ...] = (
    (_loses_some_events, "no lost wake-up", BEHIND),
    (_wakes_no_lists, "no lost wake-up", BEHIND),
    (_wakes_nobody_for_a_snapshot, "no lost wake-up", BEHIND),
    (_waits_between_the_look_and_the_place, "no lost wake-up", BEHIND),
    (_wakes_for_nothing, "woken by changes alone", BEHIND),
    (_forgets_deadlines, "deadline", BEHIND),
    (_keeps_who_has_gone, "bounded", BEHIND),
    (_waits_on_for_who_hung_up, "who gives up is dropped", BEHIND),
    (_serves_all_from_what_is_here, "answers go on", BEHIND),
    (_takes_an_earlier_barrier_for_its_own, "answers go on", A_LITTLE_BEHIND),
    (_keeps_lists_that_moved, "answers are the state's", BEHIND),
    (_counts_a_new_leaders_state_as_fresh, "as stale as claimed", NEW_LEADERS),
    (_counts_from_every_heartbeat, "as stale as claimed", WITHOUT_SNAPSHOTS),
)


FIRST: dict[Break, int] = {
    _loses_some_events: 13,
    _wakes_nobody_for_a_snapshot: 23,
    _forgets_deadlines: 1,
    _takes_an_earlier_barrier_for_its_own: 5,
}
"""Where among the seeds to begin, as those before don't show it at present, or only late."""


@pytest.mark.nightly
@pytest.mark.parametrize(("mistake", "invariant", "faults"), MISTAKES, ids=lambda value: getattr(value, "__name__", ""))
def test_a_mistake_in_the_way_of_a_read_is_found_by_seeds_that_pass_without_it(
    mistake: Break, invariant: str, faults: Faults, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = FIRST.get(mistake, 0)
    for seed in SEEDS[first:] + SEEDS[:first]:
        with monkeypatch.context() as patch:
            mistake(patch)
            shown = run(plan(seed, faults))
        if (found := shown.violation) is not None:
            assert found[0] == invariant, f"seed {seed}: {found}"
            is_shared = (seed, faults) == (SEEDS[0], BEHIND)
            control = first_without_a_mistake() if is_shared else run(shown.plan.shortened(shown.seconds))
            assert control.violation is None
            return
    pytest.fail(f"none of {SEEDS} finds it")


def test_a_client_that_follows_something_is_woken_by_changes_and_hangs_up_at_times() -> None:
    """Otherwise nobody would find the mistakes above."""
    result = first_without_a_mistake()
    assert result.violation is None
    assert result.woken > 50
    assert result.hung_up > 10
    assert result.counts["snapshot_installed"] > 0
