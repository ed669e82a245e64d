"""`volstore events` against volstore's own server: which lines come, and from where they go on."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from tests.cli.conftest import Cli
from tests.process.agents import until
from tests.registry.http.conftest import Api, serve
from volstore.cli.events import in_words
from volstore.client import ClientError, Connection, SyncClient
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
        found = await lines(client.events(*topics, index=start), 3 - first)
        assert [line["Index"] for line in found] == indexes[first:]
    assert in_words(found[0]["Events"][0]) == "CSIVolume default/v1: registered"


async def test_without_an_index_it_begins_now(api: Api) -> None:
    await api.register("before")
    following = asyncio.create_task(lines(SyncClient(Connection(api.url), patience=0).events(index=None)))
    await until(lambda: api.registry.events.streams)
    index = await api.register("after")
    assert [line["Index"] for line in await following] == [index]


async def test_an_event_that_no_member_has_any_more_is_said(api: Api) -> None:
    api.registry.events.most_indexes = 1
    indexes = [await api.register(f"v{number}") for number in range(3)]
    found = await lines(SyncClient(Connection(api.url), patience=0).events(index=indexes[0]), 2)
    assert found[0]["Missed"] == {"From": indexes[0], "To": indexes[1]}
    assert found[1]["Index"] == indexes[2]


async def test_a_refusal_ends_it(api: Api, cli: Cli) -> None:
    with pytest.raises(ClientError, match="no topic"):
        await lines(SyncClient(Connection(api.url), patience=0).events("Volumes", index=None))
    refused = await cli("events", "--topic=Volumes", f"--address={api.url}")
    assert (refused.code, "no topic" in refused.stderr) == (1, True)


async def test_its_help_names_all_topics(cli: Cli) -> None:
    shown = " ".join((await cli("events", "--help")).stdout.split())
    assert f"Topics: {', '.join(TOPICS)}." in shown


async def test_members_that_join_are_learned_while_the_stream_runs(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    members: dict[str, Connection] = {}
    monkeypatch.setattr("volstore.client.members.connections", lambda *answer: members)
    monkeypatch.setattr("volstore.client.members.LEARN_AGAIN", 0.0)
    client = SyncClient(Connection(api.url), patience=0)
    stream = client.events("CSIVolume", index=0)
    for name in "ab":
        await api.register(name)
        await lines(stream)
        members = {"s2": Connection("127.0.0.1:1")}
    assert [place.url for place in client._client._members._places] == [api.url, "http://127.0.0.1:1"]


async def test_an_index_that_the_cluster_never_had_is_said_and_left(api):
    stream = SyncClient(Connection(api.url), patience=0).events(index=66)
    assert (await lines(stream))[0]["Missed"]["UnknownIndex"] == 65
    index = await api.register("new")
    assert (await lines(stream))[0]["Index"] == index


async def test_it_begins_at_another_member_if_its_own_has_no_leader(api, monkeypatch):
    index = await api.register("v")
    async for alone in serve():
        alone.registry.events.cut_off = True
        monkeypatch.setattr("volstore.client.members.connections", lambda *answer: {})
        with pytest.raises(ClientError, match="No cluster leader"):
            await lines(SyncClient(Connection(alone.url), patience=0).events(index=index))
        found = await lines(SyncClient(Connection(f"{alone.url},{api.url}"), patience=0).events(index=index))
        monkeypatch.setattr("volstore.client.members.connections", lambda *answer: {"s2": Connection(api.url)})
        found += await lines(SyncClient(Connection(alone.url), patience=0).events(index=index))
        assert [line["Index"] for line in found] == [index, index]
