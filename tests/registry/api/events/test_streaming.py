"""The event stream over HTTP: its events, their order, and its end."""

import asyncio
import json
import socket
from dataclasses import replace
from functools import partial
from hashlib import sha256

import pytest
from structlog.testing import capture_logs

from tests.process.agents import until
from tests.registry.api.events.listening import STREAM, caught_up, listen
from tests.registry.http.conftest import SETTINGS, Api, serve
from volstore.registry.api.events import buffer
from volstore.registry.api.events import stream as reading
from volstore.registry.api.events.stream import EventStream
from volstore.registry.api.events.topics import Topics
from volstore.registry.core.claims.allocation_commands import DeleteAllocation
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.http.auth.caller import ANYBODY
from volstore.registry.http.limits.scheduler import Scheduler


async def test_a_stream_begins_with_an_empty_line_and_follows_what_changes(api: Api) -> None:
    await api.report_node()
    async with listen(api, "topic=CSIVolume") as stream:
        assert stream.response.headers["Content-Type"] == "application/json"
        assert await stream.line() == {}
        index = await api.register("db", Secrets={"key": "hush"})
        line = await stream.line()
    assert line["Index"] == index
    (event,) = line["Events"]
    payload = event.pop("Payload")
    assert event == {
        "FilterKeys": ["db", "plugin-id1"],
        "Index": index,
        "Key": "db",
        "Namespace": "default",
        "Summary": "registered",
        "Topic": "CSIVolume",
        "Type": "CSIVolumeRegistered",
    }
    assert payload["Volume"] == {**(await api.get("/v1/volume/csi/db"))[2]}
    assert "hush" not in json.dumps(line)


async def test_the_life_of_a_volume_is_told_in_words(api: Api) -> None:
    await api.report_node()
    await api.allocate("a8198d79-1", "b2")
    async with listen(api, "topic=CSIVolume:db") as stream:
        await api.register("db", "other")
        assert (await api.claim("db", "a8198d79-1", "write"))[0] == 200
        assert (await api.claim("db", "a8198d79-1", "write"))[0] == 200
        await api.register("db", Context={"a": "b"}, Secrets={"key": "hush"})
        assert (await api.claim("db", "a8198d79-1", "release"))[0] == 200
        assert (await api.claim("db", "b2", "read"))[0] == 200
        await api.allocate("b2", ClientStatus="complete")
        assert (await api.do("DELETE", "/v1/volume/csi/db"))[0] == 200
        assert [words for _, _, words in await stream.summaries(8)] == [
            "registered",
            "claimed to write by alloc a8198d79 (job web)",
            "claimed again to write by alloc a8198d79 (job web)",
            "updated: secrets, context",
            "released by alloc a8198d79 (job web)",
            "claimed to read by alloc b2 (job web)",
            "released by alloc b2 (job web)",
            "deregistered",
        ]


async def test_a_volume_that_went_is_shown_as_it_was(api: Api) -> None:
    await api.report_node()
    await api.register("db", Name="of many")
    async with listen(api, f"index={api.registry.state.index + 1}") as stream:
        assert (await api.do("DELETE", "/v1/volume/csi/db"))[0] == 200
        assert (await api.do("DELETE", "/v1/node/node-1"))[0] == 200
        volume, node = await stream.told(), await stream.told()
    assert [one["Type"] for one in volume["Events"]] == ["KeptVolumeUpserted", "CSIVolumeDeregistered"]
    assert volume["Events"][1]["Payload"]["Volume"]["Name"] == "of many"
    assert [(one["Topic"], one["Type"], one["Key"]) for one in node["Events"]] == [
        ("Node", "NodeDeregistration", "node-1"),
        ("CSIPlugin", "NodeDeregistration", "plugin-id1"),
    ]
    assert node["Events"][0]["Payload"]["Node"]["Name"] == "node-1"
    assert node["Events"][1]["Payload"]["Plugin"]["NodesExpected"] == 1


async def test_an_index_begins_in_the_past_and_none_begins_with_all_that_is_there(api: Api) -> None:
    await api.report_node()
    indexes = [await api.register(f"v{number}") for number in range(5)]
    for query, first in (("", 0), (f"index={indexes[2]}&", 2), (f"index={indexes[4]}&", 4)):
        async with listen(api, f"{query}topic=CSIVolume") as stream:
            assert [(await stream.told())["Index"] for _ in indexes[first:]] == indexes[first:]


async def test_no_proxy_is_to_hold_a_stream_back(api: Api) -> None:
    async with listen(api) as stream:
        assert stream.response.headers["X-Accel-Buffering"] == "no"


async def test_an_event_that_left_the_buffer_is_said_first(api: Api) -> None:
    await api.report_node()
    api.registry.events.most_indexes = 2
    indexes = [await api.register(f"v{number}") for number in range(4)]
    async with listen(api, f"index={indexes[0]}") as stream:
        assert await stream.line() == {}
        assert await stream.line() == {
            "Events": [],
            "Index": indexes[1],
            "Missed": {"From": indexes[0], "To": indexes[1]},
        }
        assert (await stream.line())["Index"] == indexes[2]


async def test_an_installed_snapshot_is_said_to_those_who_listen(api: Api) -> None:
    await api.report_node()
    async with listen(api, "topic=CSIVolume") as stream:
        first = await api.register("v")
        assert (await stream.told())["Index"] == first
        for _ in range(3):  # refused, and so without an event
            api.registry.apply(DeleteAllocation("none"))
        api.registry.restore()
        assert (await stream.told())["Missed"] == {"From": first + 1, "To": first + 3}
        assert await api.register("w") == first + 4
        assert (await stream.told())["Index"] == first + 4


async def test_a_restored_backup_is_said_to_every_reader(api: Api) -> None:
    """Volumes may have come, gone and changed without an event of their own, so a reader's picture is out of date."""
    await api.report_node()
    backup = b"".join(api.registry.fsm.capture().chunks())
    async with listen(api, "topic=CSIVolume:v&namespace=default") as stream:
        await api.register("v")
        await stream.told()
        for command in (
            BeginRestore("r", len(backup), sha256(backup).digest()),
            RestorePiece("r", 1, backup),
            RestoreBackup("r"),
        ):
            assert api.registry.apply(command).status == 200
        line = await stream.told()
    assert line["Index"] == api.registry.state.index
    assert [event["Type"] for event in line["Events"]] == ["CSIVolumeDeregistered", "SnapshotRestored"]


async def test_events_are_chosen_by_topic_key_and_namespace(api: Api) -> None:
    await api.report_node()
    assert (await api.do("PUT", "/v1/namespace/prod", json={}))[0] == 200
    start = api.registry.state.index + 1
    await api.register("a", Name="first")
    await api.register("b")
    await api.register("a", namespace="prod")
    await api.report_node("node-2")
    for query, keys in {
        "topic=CSIVolume": ["a", "b"],
        "topic=CSIVolume:a": ["a"],
        "topic=CSIVolume:first": ["a"],
        "topic=CSIVolume:plugin-id1": ["a", "b"],
        "topic=CSIVolume:b&topic=Node": ["b", "node-2"],
        "topic=*:b": ["b"],
        "topic=CSIVolume&namespace=*": ["a", "b", "a"],
        "topic=CSIVolume&namespace=prod": ["a"],
        "topic=Node:*": ["node-2"],
        "topic=Job&topic=Node": ["node-2"],
    }.items():
        async with listen(api, f"index={start}&{query}") as stream:
            assert [key for _, key, _ in await stream.summaries(len(keys))] == keys, query


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("topic=a:b:c", "Invalid topic query: error parsing topics: Invalid key value pair for topic, topic: a:b:c"),
        ("topic=Volumes", 'Invalid topic query: there is no topic "Volumes"; known are ACL'),
        ("index=x", "Unable to parse index: "),
        ("prefix=x", 'validation: the query parameter "prefix" means nothing here'),
    ],
)
async def test_a_bad_question_is_refused(api: Api, query: str, text: str) -> None:
    status, _, answer = await api.get(f"{STREAM}?{query}")
    assert (status, answer[: len(text)]) == (400, text)


async def test_another_method_is_refused_and_head_ends(api: Api) -> None:
    assert (await api.do("PUT", STREAM))[0] == 405
    async with api.request("HEAD", STREAM) as response:
        assert (response.status, await response.read()) == (200, b"")


async def test_browsers_get_server_sent_events_and_resume_by_the_last_id(api: Api) -> None:
    await api.report_node()
    index = await api.register("v")
    await api.register("w")
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(index)}
    async with api.request("GET", f"{STREAM}?topic=CSIVolume", headers=headers) as response:
        assert response.headers["Content-Type"] == "text/event-stream"
        lines = [await response.content.readline() for _ in range(5)]
    assert lines[:3] == [b"data: {}\n", b"\n", b"id: %d\n" % (index + 1)]
    assert json.loads(lines[3].removeprefix(b"data: "))["Index"] == index + 1
    assert lines[4] == b"\n"
    status, _, text = await api.get(STREAM, headers={"Last-Event-ID": "x"})
    assert (status, text) == (400, "validation: Last-Event-ID is an index, a whole number from 0")


async def test_a_quiet_stream_says_that_it_is_alive(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reading, "HEARTBEAT_EVERY", 0.05)
    async with listen(api, "topic=Operator") as stream:
        assert [await stream.line() for _ in range(3)] == [{}, {}, {}]


async def test_a_stream_that_ends_is_forgotten(api: Api) -> None:
    async with listen(api) as stream:
        assert await stream.line() == {}
        assert api.registry.events.streams == 1
        stream.response.close()
    await until(lambda: api.registry.events.streams == 0, what="the stream's end")


async def test_one_stream_too_many_is_refused(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(buffer, "MOST_STREAMS", 1)
    async with listen(api) as stream:
        await stream.line()
        status, _, text = await api.get(STREAM)
    assert (status, text) == (429, "too many event streams: this server takes at most 1 at a time")


async def test_a_stopping_node_ends_its_streams(api: Api) -> None:
    async with listen(api, "topic=Operator") as stream:
        assert await stream.line() == {}
        stopping = asyncio.create_task(api.server.stop())
        assert await stream.line() is None
        await stopping


def _listened_by(events: buffer.EventBuffer, count: int) -> bool:
    return events.streams == count


async def test_a_reader_that_takes_nothing_is_let_go_and_slows_nobody() -> None:
    """Its connection holds what fits on the way; `send_deadline` later it is closed."""
    async for api in serve(replace(SETTINGS, send_deadline=0.2)):
        await api.report_node()
        host, _, port = api.url.removeprefix("http://").rpartition(":")
        with socket.socket() as slow, capture_logs() as logs:
            slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            slow.setblocking(False)
            loop = asyncio.get_running_loop()
            await loop.sock_connect(slow, (host, int(port)))
            await loop.sock_sendall(slow, f"GET {STREAM} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            events = api.registry.events
            await until(partial(_listened_by, events, 1))
            async with listen(api, f"topic=CSIVolume&index={api.registry.state.index + 1}") as quick:
                for number in range(1_000):
                    index = await api.register("v", Context={"fat": str(number).ljust(60_000, "x")})
                    assert (await quick.told())["Index"] == index
                    if events.streams == 1:
                        break
                assert events.streams == 1
    assert [(one["event"], one["reason"]) for one in logs if one["log_level"] == "warning"] == [
        ("event_stream_closed", "its reader did not take what was sent")
    ]


async def test_a_reader_that_falls_behind_the_buffer_is_let_go(api: Api) -> None:
    await api.report_node()
    events = api.registry.events
    stream = EventStream(
        events,
        lambda: api.registry.state,
        ANYBODY,
        Topics((), "default"),
        0,
        partial(Scheduler().work.wait, ""),
        lambda: False,
        caught_up,
        framed=False,
    )
    assert await stream.read() == b"{}\n"
    events.most_indexes = 1
    await api.register("v")
    await api.register("w")
    with capture_logs() as logs:
        assert await stream.read() == b""
    assert logs[0]["reason"] == "its reader is too slow: the next events left the buffer"
    stream.close()
    assert events.streams == 0


async def test_others_have_their_turn_while_large_events_are_rendered_that_a_reader_did_not_ask_for(api: Api) -> None:
    await api.report_node()
    for number in range(20):
        await api.register("v", Context={"fat": str(number) + "x" * 60_000})
    events = api.registry.events
    stream = EventStream(
        events,
        lambda: api.registry.state,
        ANYBODY,
        Topics(("CSIVolume:w",), "*"),
        0,
        partial(Scheduler().work.wait, ""),
        lambda: False,
        caught_up,
        framed=False,
    )
    assert await stream.read() == b"{}\n"
    await api.register("w")
    reading = asyncio.ensure_future(stream.read())
    await asyncio.sleep(0)
    seen = [events.entry(number).rendered is not None for number in range(events.first, events.end)]
    assert 0 < sum(seen) < 10
    assert json.loads(await reading)["Events"][0]["Key"] == "w"
    stream.close()
