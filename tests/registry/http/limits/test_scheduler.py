"""Costly work takes turns: callers alternate, each has a share of long answers, and the loop rests for writes."""

import asyncio
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from itertools import pairwise

import aiohttp
import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api, volume
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, make_token, served, waiting, with_token
from tests.registry.http.wire.helpers import all_of, connect, request
from volstore.registry.api.volumes import lists
from volstore.registry.core.state import State
from volstore.registry.http.limits import table
from volstore.registry.http.limits.capacity import Outgoing
from volstore.registry.http.limits.scheduler import Scheduler, apart, next_slice
from volstore.registry.http.limits.table import FREE_SECONDS, INPUT_SECONDS, LIGHT_BODY, SMALL_INPUT

GREEDY = "44444444-4444-4444-4444-444444444444"


class Clock:
    now = 0.0

    def perf_counter(self) -> float:
        return self.now

    def thread_time(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr("volstore.registry.http.limits.scheduler.time", made := Clock())
    return made


@pytest.fixture
async def guarded() -> AsyncIterator[Api]:
    async for api in served():
        make_token(api, GREEDY, 'namespace "*" { policy = "read" }')
        yield api


async def spin() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def test_callers_alternate_and_no_turn_of_the_loop_has_two_slices(clock: Clock) -> None:
    scheduler, seen = Scheduler(), list[str]()

    async def work(caller: str) -> None:
        await scheduler.work.wait(caller)
        clock.now += 0.002
        seen.append(caller)

    done = asyncio.gather(*map(work, "aaaaaabb"))
    while not done.done():
        seen.append(".")
        await asyncio.sleep(0)
    assert "".join(seen).replace(".", "") == "aababaaa"
    assert all("." in pair for pair in pairwise(seen))


async def test_cheap_work_shares_a_round_and_tasks_that_leave_hold_nobody_up(clock: Clock) -> None:
    work = Scheduler().work
    tasks = [asyncio.create_task(work.wait_again("a")) for _ in range(100)]
    await asyncio.sleep(0)
    for task in tasks[::2]:
        task.cancel()
    await spin()
    assert all(task.done() for task in tasks)
    assert not work._callers


@pytest.mark.parametrize("end", ["the write is done", "the longest rest is over"])
async def test_the_loop_rests_for_a_write_but_not_for_ever(clock: Clock, end: str) -> None:
    scheduler = Scheduler()
    await scheduler.work.wait("a")
    clock.now, scheduler.writes = 60, 1  # The process was stopped for a minute.
    waiting = asyncio.create_task(scheduler.work.wait("a"))
    await spin()
    assert not waiting.done()
    if end == "the write is done":
        scheduler.writes = 0
    else:
        clock.now += table.LONGEST_REST
    await asyncio.wait_for(waiting, 20)


@pytest.mark.parametrize("crowd", ["bodies", "handshakes"])
async def test_a_crowd_of_bodies_or_handshakes_holds_up_no_list_and_no_new_connection(clock: Clock, crowd: str) -> None:
    scheduler = Scheduler()

    async def costly(client: str) -> None:
        await (scheduler.bulk.wait(client) if crowd == "bodies" else scheduler.handshake(client))
        clock.now += table.SLICE

    tasks = [asyncio.create_task(costly(f"10.0.0.{number}")) for number in range(200)]
    await asyncio.sleep(0)
    async with asyncio.timeout(20):
        await scheduler.welcome("10.0.0.1")
        with scheduler.in_slices("a"):
            await next_slice()
    assert sum(task.done() for task in tasks) < 20
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


async def test_pieces_of_large_answers_alternate_between_clients_one_round_at_a_time(clock: Clock) -> None:
    outgoing, seen = Outgoing(Scheduler().send), list[str]()

    async def write(client: str, piece: memoryview) -> None:
        clock.now += 2 * table.SLICE
        seen.append(client)

    content = bytes(table.ANSWER_PIECE)
    done = asyncio.gather(*(outgoing.send(content, partial(write, one), pytest.fail, one) for one in "aaaaaabb"))
    while not done.done():
        seen.append(".")
        await asyncio.sleep(0)
    assert "".join(seen).replace(".", "") == "aababaaa"
    assert all("." in pair for pair in pairwise(seen))


async def test_a_caller_has_a_share_of_long_lists_and_others_do_not_wait_for_them(
    guarded: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_on, at_work, rows = asyncio.Event(), list[int](), lists.rows_of_one_moment

    async def slow(state: State, page: lists.Page) -> object:
        if page.size:
            await next_slice()
        if page.size >= 10:
            at_work.append(page.size)
            await go_on.wait()
        return await rows(state, page)

    async def ask(size: int, secret: str = GREEDY) -> tuple[int, str | None]:
        status, headers, _ = await guarded.get(f"/v1/volumes?type=csi&per_page={size}", **with_token(secret))
        return status, headers.get("Retry-After")

    monkeypatch.setattr(lists, "rows_of_one_moment", slow)
    monkeypatch.setattr(table, "LONG_ANSWERS", 4)
    asked = [asyncio.create_task(ask(size)) for size in range(10, 15)]
    (refused,), others = await asyncio.wait(asked, timeout=20, return_when=asyncio.FIRST_COMPLETED)
    assert refused.result() == (429, "1")
    assert await ask(0) == await ask(5, MANAGEMENT) == (200, None)
    assert len(at_work) == table.LONG_ANSWERS_AT_WORK
    go_on.set()
    assert await asyncio.gather(*others) == [(200, None)] * 4
    long_answers = guarded.server._scheduler._long_answers
    assert (long_answers.of_callers, long_answers._queues) == ({}, {})


@pytest.mark.parametrize(
    ("method", "path", "size", "waits"),
    [
        ("PUT", "/v1/volume/csi/v", LIGHT_BODY, False),
        ("GET", "/v1/volume/csi/v", 0, False),
        ("PUT", "/v1/volume/csi/v", LIGHT_BODY + 1, True),
        ("PUT", "/v1/acl/login", LIGHT_BODY + 1, True),
        ("GET", "/v1/allocations", 0, True),
        ("GET", "/v1/event/stream?topic=CSIVolume", 0, True),
    ],
)
async def test_new_connections_and_costly_requests_wait_for_a_turn(
    guarded: Api, monkeypatch: pytest.MonkeyPatch, method: str, path: str, size: int, waits: bool
) -> None:
    callers: list[str] = []

    async def noted(caller: str, later_seconds: float = 0.0) -> None:
        callers.append(caller.split()[0])

    monkeypatch.setattr(guarded.server._scheduler.work, "wait", noted)
    async with aiohttp.request(method, guarded.url + path, data=b" " * size, **with_token(MANAGEMENT)):
        assert callers == ["127.0.0.1", *["token"] * waits]


@pytest.mark.parametrize(
    ("method", "path", "secret", "turns_of"),
    [
        ("GET", "volume/csi/of-default", GREEDY, ["token"]),
        ("GET", "volume/csi/of-default", MANAGEMENT, []),
        ("GET", "volume/csi/of-default?index=0", MANAGEMENT, ["address"]),
        ("GET", "node/n1/work", NODE_SECRET, ["node"]),
        ("GET", "status/peers", "", ["address"]),
        ("PUT", "acl/bootstrap", "", ["address"]),
        ("GET", "nothing" + "%1b" * 100, "", ["address"]),
        ("GET", "agent/health", "", []),
    ],
)
async def test_light_requests_take_turns_once_they_have_had_their_part_of_the_loop(
    guarded: Api, monkeypatch: pytest.MonkeyPatch, method: str, path: str, secret: str, turns_of: list[str]
) -> None:
    callers = noted_turns(guarded, monkeypatch)
    for is_used_up, expected in ((False, []), (True, turns_of)):
        monkeypatch.setattr(guarded.server._scheduler, "is_used_up", partial(bool, is_used_up))
        await guarded.do(method, f"/v1/{path}", **with_token(secret))
        assert callers == expected


async def test_a_long_head_is_parsed_in_a_turn(guarded: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    waited: list[float] = []

    async def noted(caller: str, later_seconds: float = 0.0) -> None:
        waited.append(later_seconds)

    monkeypatch.setattr(guarded.server._scheduler.bulk, "wait", noted)
    for length in (10, 2 * SMALL_INPUT):
        await guarded.do("HEAD", "/v1/status/peers", headers={"X-Long": "x" * length})
        assert (INPUT_SECONDS in waited) == (length > SMALL_INPUT)


@pytest.mark.parametrize("secret", [GREEDY, MANAGEMENT])
async def test_woken_readers_and_streams_take_turns_in_a_crowd(
    guarded: Api, monkeypatch: pytest.MonkeyPatch, secret: str
) -> None:
    index, reader = guarded.registry.state.index, with_token(secret)
    read = asyncio.create_task(guarded.get(f"/v1/volume/csi/v?index={index}", **reader))
    async with guarded.request("GET", f"/v1/event/stream?topic=CSIVolume&index={index + 1}", **reader) as stream:
        await stream.content.readline()
        await waiting(guarded)
        callers = noted_turns(guarded, monkeypatch)
        monkeypatch.setattr(guarded.server._scheduler, "is_used_up", lambda: True)
        assert (await guarded.do("PUT", "/v1/volumes", json=volume("v"), **with_token(MANAGEMENT)))[0] == 200
        assert ((await read)[0], b"CSIVolumeRegistered" in await stream.content.readline()) == (200, True)
    assert callers.count("token") == 2


async def test_without_access_control_only_blocking_queries_take_turns_in_a_crowd(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await api.report_node()
    index = await api.register("v")
    callers = noted_turns(api, monkeypatch)
    monkeypatch.setattr(api.server._scheduler, "is_used_up", lambda: True)
    assert ((await api.get("/v1/volume/csi/v"))[0], callers) == (200, [])
    read = asyncio.create_task(api.get(f"/v1/volume/csi/v?index={index}"))
    await waiting(api)
    assert set(callers) == {"address"}
    callers.clear()
    await api.register("v", Context={"changed": "yes"})
    assert ((await read)[0], callers) == (200, ["address"])


async def test_pipelined_requests_of_strangers_take_turns(guarded: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    callers = noted_turns(guarded, monkeypatch)
    monkeypatch.setattr(guarded.server._scheduler, "is_used_up", lambda: True)
    last = request("GET", "/nowhere", headers=b"Connection: close\r\n")
    assert (await all_of(await connect(guarded), request("GET", "/nowhere") * 3 + last)).count(b" 404 ") == 4
    assert callers == ["address"] * 3


async def test_each_turn_of_the_loop_has_its_own_part_for_light_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("volstore.registry.http.limits.scheduler.time", clock := Clock())
    scheduler = Scheduler()
    for _ in range(2):
        assert (scheduler.is_used_up(), scheduler.is_used_up()) == (False, False)
        clock.now += 2 * FREE_SECONDS
        assert scheduler.is_used_up()
        await asyncio.sleep(0)


def noted_turns(api: Api, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The kinds of callers that wait for a turn from now on, without new connections."""
    callers: list[str] = []

    async def noted(caller: str, later_seconds: float = 0.0) -> None:
        callers.extend(caller.split()[:-1])

    monkeypatch.setattr(api.server._scheduler.work, "wait", noted)
    return callers


async def test_a_stream_counts_as_a_waiter_of_its_token(guarded: Api) -> None:
    guarded.server.use(replace(guarded.server._settings, waiters_per_token=1))
    url = f"{guarded.url}/v1/event/stream?topic=CSIVolume"
    async with (
        aiohttp.request("GET", url, **with_token(GREEDY)) as first,
        aiohttp.request("GET", url, **with_token(GREEDY)) as second,
        aiohttp.request("GET", url, **with_token(MANAGEMENT)) as other,
    ):
        assert (first.status, second.status, other.status) == (200, 429, 200)
    await until(lambda: not guarded.server._waiters.of_callers)


async def test_a_parser_in_a_thread_gives_way_to_the_loop_sooner_than_usual() -> None:
    usual = sys.getswitchinterval()
    assert max(await asyncio.gather(*(apart(sys.getswitchinterval) for _ in range(5)))) < usual / 10
    assert sys.getswitchinterval() == usual


async def test_a_crowd_stays_in_the_kernels_queue_while_others_wait_for_their_welcome() -> None:
    scheduler = Scheduler()
    usual = scheduler.accepts
    crowd = [asyncio.create_task(scheduler.welcome("10.0.0.1")) for _ in range(2 * usual)]
    await asyncio.sleep(0)
    assert scheduler.accepts == 1
    crowd[-1].cancel()
    await asyncio.wait(crowd)
    assert scheduler.accepts == usual
