"""Streams that begin in the past: hundreds do so at once when their node dies, and must not hold the others."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import closing

import pytest

from tests.registry.api.events.listening import caught_up
from tests.registry.http.conftest import Api
from volstore.registry.api.events import stream as reading
from volstore.registry.api.events.buffer import Entry
from volstore.registry.api.events.stream import EventStream
from volstore.registry.api.events.topics import Topics
from volstore.registry.http.auth.caller import ANYBODY


async def at_once() -> None:
    pass


def stream_of(
    api: Api, *topics: str, wait_for_slice: Callable[[], Awaitable[None]] = at_once, crowd: bool = False
) -> closing[EventStream]:
    registry, asked = api.registry, Topics(topics, "*")
    return closing(
        EventStream(
            registry.events,
            lambda: registry.state,
            ANYBODY,
            asked,
            0,
            wait_for_slice,
            lambda: crowd,
            caught_up,
            framed=False,
        )
    )


def entries(api: Api) -> list[Entry]:
    events = api.registry.events
    return [events.entry(number) for number in range(events.first, events.end)]


async def told_until(stream: EventStream, last_key: str) -> list[tuple[int, str, str]]:
    """The index, topic and key of each event before the one with this key."""
    told: list[tuple[int, str, str]] = []
    while not told or told[-1][2] != last_key:
        piece = await stream.read()
        assert piece, "the stream ended"
        for line in map(json.loads, piece.splitlines()):
            told += [(event["Index"], event["Topic"], event["Key"]) for event in line.get("Events", ())]
    return told[:-1]


async def test_a_replay_renders_only_what_may_concern_it(api: Api) -> None:
    await api.report_node()
    await api.register(*(f"batch-{number}" for number in range(100)))
    for number in range(5):
        await api.register(f"other-{number}")
    index = await api.register("mine")
    with stream_of(api, "CSIVolume:mine") as stream:
        assert await told_until(stream, "mine") == []
    assert [entry.index for entry in entries(api) if entry.rendered is not None] == [index]


@pytest.mark.parametrize("rendered_before", [False, True])
@pytest.mark.parametrize(
    "topic",
    [
        *("CSIVolume", "CSIVolume:db", "CSIVolume:its name", "CSIVolume:plugin-id1", "CSIVolume:Node", "CSIPlugin"),
        *("CSIPlugin:plugin-id1", "Node", "Node:node-1", "Allocation", "Allocation:a1", "*:db", "*:plugin-id1", "*:a1"),
    ],
)
async def test_a_replay_passes_nothing_that_it_asked_for(api: Api, topic: str, rendered_before: bool) -> None:
    await api.report_node()
    await api.allocate("a1", "a2")
    await api.register("db", Name="its name")
    await api.register("Node", "second")
    assert (await api.claim("db", "a1", "write"))[0] == 200
    await api.allocate("a1", ClientStatus="complete")
    assert (await api.do("DELETE", "/v1/volume/csi/db"))[0] == 200
    await api.report_node("node-2")
    await api.register("last")

    async def replay(*topics: str) -> list[tuple[int, str, str]]:
        with stream_of(api, *topics, "CSIVolume:last") as stream:
            return await told_until(stream, "last")

    if rendered_before:
        await replay("*")
        for entry in entries(api):
            entry.marks = None
    told = await replay(topic)
    await replay("*")
    asked = Topics((topic,), "*")
    wanted = [
        (entry.index, event.topic, event.key)
        for entry in entries(api)[:-1]
        for event in entry.rendered or ()
        if asked.match(event)
    ]
    assert told == wanted != []


async def test_a_new_stream_goes_on_if_a_full_buffer_moves_while_it_waits_for_its_turn(api: Api) -> None:
    await api.report_node()
    api.registry.events.most_indexes = 3
    indexes = [await api.register(f"v{number}") for number in range(3)]

    async def after_a_write() -> None:
        indexes.append(await api.register(f"v{len(indexes)}"))

    with stream_of(api, wait_for_slice=after_a_write) as stream:
        assert await stream.read() == b"{}\n"
        missed, *lines = map(json.loads, (await stream.read()).splitlines())
    assert missed["Missed"] == {"From": indexes[0], "To": indexes[0]}
    assert [line["Index"] for line in lines] == indexes[1:]


async def test_a_stream_that_has_told_events_leaves_no_gap_when_the_buffer_overtakes_it(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nomad's clients don't know `Missed`. They notice the end of a stream."""
    monkeypatch.setattr(reading, "PIECE_BYTES", 1)
    await api.report_node()
    api.registry.events.most_indexes = 3
    indexes = [await api.register(f"v{number}") for number in range(3)]
    writes: list[str] = []

    async def after_the_writes() -> None:
        for id in writes:
            await api.register(id)

    with stream_of(api, wait_for_slice=after_the_writes) as stream:
        assert await stream.read() == b"{}\n"
        assert json.loads(await stream.read())["Index"] == indexes[0]
        writes += ["a", "b"]
        assert await stream.read() == b""


async def test_a_stream_that_lags_behind_new_changes_takes_turns(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reading, "_PASSED_AT_ONCE", 2)
    await api.report_node()
    turns: list[None] = []

    async def counted() -> None:
        turns.append(None)
        await asyncio.sleep(0)

    await api.register("first")
    with stream_of(api, "CSIVolume:first", "CSIVolume:mine", wait_for_slice=counted) as stream:
        await told_until(stream, "first")
        for number in range(8):
            await api.register(f"other-{number}")
        await api.register("mine")
        turns.clear()
        assert await told_until(stream, "mine") == []
    assert len(turns) == 4


async def test_a_volume_without_a_name_does_not_concern_every_replay(api: Api) -> None:
    await api.report_node()
    await api.register("other", Name="")
    index = await api.register("mine")
    with stream_of(api, "CSIVolume:mine") as stream:
        assert await told_until(stream, "mine") == []
    assert [entry.index for entry in entries(api) if entry.rendered is not None] == [index]


async def test_a_stream_that_has_caught_up_leaves_no_gap_though_it_has_told_nothing(api: Api) -> None:
    api.registry.events.most_indexes = 2

    async def after_writes() -> None:
        for number in range(3):
            await api.register(f"v{number}")

    with stream_of(api, "CSIVolume:v0", wait_for_slice=after_writes, crowd=True) as stream:
        assert await stream.read() == b"{}\n"
        await api.report_node()
        assert await stream.read() == b""


async def test_a_replay_shows_each_volume_with_its_plugin_of_that_time(api: Api) -> None:
    for node in ("node-1", "node-2"):
        await api.report_node(node)
        await api.register(f"after-{node}")
    with stream_of(api, "CSIVolume") as stream:
        assert await stream.read() == b"{}\n"
        lines = map(json.loads, (await stream.read()).splitlines())
    assert [line["Events"][0]["Payload"]["Volume"]["NodesHealthy"] for line in lines] == [1, 2]
