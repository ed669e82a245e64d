"""The catalog has the table's volumes whatever happens between and during searches, and reads only what changed."""

import asyncio
from random import Random

import pytest

from volstore.registry.api.search import catalog as volume_catalog
from volstore.registry.api.search.catalog import TimeSlice, VolumeCatalog, searched_text
from volstore.registry.api.search.terms import Terms
from volstore.registry.api.search.volumes import SORTS, Wanted, matching
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http.limits.scheduler import Scheduler


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_catalog, "BLOCK", 2)
    monkeypatch.setattr(volume_catalog, "MOST_CHANGES", 8)
    monkeypatch.setattr(volume_catalog, "SLICE_SECONDS", 0)


def change(state: State, draw: Random, count: int) -> State:
    for _ in range(count):
        state.advance(0)
        namespace, id = draw.choice("xyz"), f"v{draw.randrange(12)}"
        if state.volume(namespace, id) and draw.random() < 0.6:
            state.remove_volume(namespace, id)
        else:
            name = "".join(draw.choices("aAbc", k=3))
            state.put_volume(Volume(id=id, namespace=namespace, name=name, capacity=draw.randrange(4)))
    return state


async def search(catalog: VolumeCatalog, state: State, wanted: Wanted) -> tuple[list[Volume], int]:
    async with catalog.blocks(state, TimeSlice()) as blocks:
        assert all(0 < len(block.rows) < 4 for block in blocks)
        page, counts = await matching(blocks, {}, wanted, frozenset("xz"), TimeSlice())
    return page, counts.total()


def scan(state: State, wanted: Wanted) -> tuple[list[Volume], int]:
    found = [
        row
        for row in state.volumes(VolumeQuery())
        if row.namespace != "y" and all(word in searched_text(row) for word in wanted.terms.words)
    ]
    found.sort(key=SORTS[wanted.sort] or (lambda row: (row.namespace, row.id)), reverse=wanted.reverse)
    return found[wanted.offset :][: wanted.size], len(found)


@pytest.mark.parametrize("seed", range(3))
async def test_a_search_equals_a_scan_after_writes_cancelled_searches_and_new_states(seed: int) -> None:
    draw, catalog, state = Random(seed), VolumeCatalog(), State()
    for _ in range(120):
        wanted = Wanted(
            VolumeQuery(),
            terms=Terms.of(" ".join(draw.sample("abc1", draw.randrange(3)))),
            sort=draw.choice(("id", "name", "capacity")),
            reverse=draw.random() < 0.5,
            size=draw.choice((1, 3, 50)),
            offset=draw.randrange(3),
        )
        if draw.random() < 0.05:
            state = State()
        change(state, draw, draw.choice((0, 1, 5, 20)))
        cancelled = asyncio.create_task(search(catalog, state, wanted))
        for _ in range(draw.randrange(20)):
            await asyncio.sleep(0)
            change(state, draw, draw.randrange(2))
        cancelled.cancel()
        assert await search(catalog, state, wanted) == scan(state, wanted)
        assert cancelled.cancelling() or cancelled.exception() is None


async def test_only_changed_volumes_are_read_again() -> None:
    catalog, state, read = VolumeCatalog(), change(State(), Random(1), 40), list[Volume]()
    old = next(state.newest_volumes())
    new = Volume(id=old.id, namespace=old.namespace, name="new")
    for expected in list(state.volumes(VolumeQuery())), [new]:
        read.clear()
        async with catalog.blocks(state, TimeSlice()) as blocks:
            for block in blocks:
                block.column(read.append)
        assert read == expected
        state.put_volume(new)


def test_the_table_notes_no_more_than_it_was_asked_to() -> None:
    state = State()
    notes = state.note_volumes(3)
    change(state, Random(1), 40)
    assert (len(notes.rows), state.notes_volumes_in(notes)) == (3, False)


async def test_an_unused_catalog_is_dropped_and_built_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_catalog, "IDLE_SECONDS", 0)
    catalog, state, wanted = VolumeCatalog(), change(State(), Random(1), 40), Wanted(VolumeQuery())
    for left in 3, 0:  # a search may come while it is being dropped
        async with catalog.blocks(state, TimeSlice()) as blocks:
            assert len(blocks) > left
        while len(blocks) > left:  # noqa: ASYNC110, it must look after each turn
            await asyncio.sleep(0)
        assert await search(catalog, state, wanted) == scan(state, wanted)


async def test_many_searches_of_one_caller_let_another_go_ahead() -> None:
    catalog, state, scheduler, ended = VolumeCatalog(), change(State(), Random(1), 40), Scheduler(), list[str]()

    async def ask(caller: str) -> None:
        with scheduler.in_slices(caller):
            await search(catalog, state, Wanted(VolumeQuery()))
        ended.append(caller)

    await asyncio.gather(*(ask("greedy") for _ in range(10)), ask("modest"))
    assert ended.index("modest") <= 2
