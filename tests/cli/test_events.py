"""`volstore events` against volstore's own server: which lines come, and from where they go on."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from tests.cli.conftest import Cli
from tests.http.conftest import Api, serve
from tests.process.agents import until
from volstore.cli.events import in_words
from volstore.client import ClientError, Connection, SyncClient
from volstore.client.event_stream import Follower
from volstore.protocol.topics import TOPICS


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in serve():
        await one.report_node()
        yield one


async def lines(of: Iterator[dict[str, Any]], count: int = 1) -> list[dict[str, Any]]:
    return [await asyncio.to_thread(next, of) for _ in range(count)]


async def test_it_follows_from_an_index_or_from_what_is_kept(api: Api) -> None:
    indexes = [await api.register(f"v{number}") for number in range(3)]
    client, topics = SyncClient(Connection(api.url), patience=0), ("CSIVolume",)
    for start, first in ((0, 0), (indexes[1], 1)):
        found = await lines(Follower(client, topics, start).lines(), 3 - first)
        assert [line["Index"] for line in found] == indexes[first:]
    assert in_words(found[0]["Events"][0]) == "CSIVolume default/v1: registered"


async def test_without_an_index_it_begins_now(api: Api) -> None:
    await api.register("before")
    following = asyncio.create_task(lines(Follower(SyncClient(Connection(api.url), patience=0), (), None).lines()))
    await until(lambda: api.registry.events.streams)
    index = await api.register("after")
    assert [line["Index"] for line in await following] == [index]


async def test_an_event_that_no_member_has_any_more_is_said(api: Api) -> None:
    api.registry.events.most_indexes = 1
    indexes = [await api.register(f"v{number}") for number in range(3)]
    found = await lines(Follower(SyncClient(Connection(api.url), patience=0), (), indexes[0]).lines(), 2)
    assert found[0]["Missed"] == {"From": indexes[0], "To": indexes[1]}
    assert found[1]["Index"] == indexes[2]


async def test_a_refusal_ends_it(api: Api, cli: Cli) -> None:
    with pytest.raises(ClientError, match="no topic"):
        await lines(Follower(SyncClient(Connection(api.url), patience=0), ("Volumes",), None).lines())
    refused = await cli("events", "--topic=Volumes", f"--address={api.url}")
    assert (refused.code, "no topic" in refused.stderr) == (1, True)


async def test_its_help_names_all_topics(cli: Cli) -> None:
    shown = " ".join((await cli("events", "--help")).stdout.split())
    assert f"Topics: {', '.join(TOPICS)}." in shown


async def test_members_that_join_are_learned_while_the_stream_runs(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    members: dict[str, SyncClient] = {}
    monkeypatch.setattr("volstore.client.event_stream.members_of", lambda asked: members)
    monkeypatch.setattr("volstore.client.event_stream.LEARN_AGAIN", 0.0)
    follower = Follower(SyncClient(Connection(api.url), patience=0), ("CSIVolume",), 0)
    stream = follower.lines()
    for name in "ab":
        members = {name: SyncClient(Connection(name), patience=0)}
        await api.register(name)
        await lines(stream)
    assert [one.connection.address for one in follower._clients] == [api.url, "b", "a"]


async def test_an_index_that_the_cluster_never_had_is_said_and_left(api):
    stream = Follower(SyncClient(Connection(api.url), patience=0), (), 66).lines()
    assert (await lines(stream))[0]["Missed"]["UnknownIndex"] == 65
    index = await api.register("new")
    assert (await lines(stream))[0]["Index"] == index


async def test_it_begins_at_another_member_if_its_own_has_no_leader(api, monkeypatch):
    index = await api.register("v")
    async for alone in serve():
        alone.registry.events.cut_off = True
        monkeypatch.setattr("volstore.client.event_stream.members_of", lambda asked: {})
        with pytest.raises(ClientError, match="No cluster leader"):
            await lines(Follower(SyncClient(Connection(alone.url), patience=0), (), index).lines())
        found = await lines(Follower(SyncClient(Connection(f"{alone.url},{api.url}"), patience=0), (), index).lines())
        monkeypatch.setattr(
            "volstore.client.event_stream.members_of", lambda asked: {"s2": SyncClient(Connection(api.url), patience=0)}
        )
        found += await lines(Follower(SyncClient(Connection(alone.url), patience=0), (), index).lines())
        assert [line["Index"] for line in found] == [index, index]
