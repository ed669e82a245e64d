"""A named claim as a lock: waiting for it, losing it, and what the client still owes."""

import asyncio
import json
import os
import threading
import time

import pytest

from tests.registry.http.conftest import api as api
from volstore.client import Client, Connection, HttpError, SyncClient, Unreachable, Volume, threads
from volstore.client.over_aiohttp import OverAiohttp
from volstore.registry.api.claims.lines import Lines
from volstore.registry.core.cluster_commands import NoteLeader


@pytest.fixture
async def client(api):
    await api.do("PUT", "/v1/plugin/csi/plugin-id1")
    await api.register("v", AccessMode="single-node-writer")
    async with Client(Connection(api.url)) as one:
        yield one


def holders(api):
    return [claim.holder for claim in api.registry.state.volume("default", "v").write_claims.values()]


def in_line(api):
    return len(api.server._service.caches.of(Lines))


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


async def line_up(api, client, names, order):
    async def hold(name):
        async with client.claim_as("v", name, wait=True):
            order.append(name)

    tasks = []
    for name in names:
        tasks.append(asyncio.create_task(hold(name)))
        await until(lambda: in_line(api) == len(tasks))
    return tasks


class Faulty(OverAiohttp):
    """While `is_away`, no request arrives. While `loses` names a mode, the answers to such claims are lost."""

    def __init__(self):
        super().__init__(None)
        self.is_away, self.loses, self.sent = False, "", []

    async def send(self, server, request):
        if self.is_away:
            raise Unreachable("the server is away", sent=False)
        self.sent.append(request)
        answer = await super().send(server, request)
        if request.body and json.loads(request.body).get("Mode") == self.loses:
            raise Unreachable("the answer was lost")
        return answer


async def test_waiters_get_the_claim_in_their_order_and_each_claims_once(api, client):
    order, names = [], [f"w{number}" for number in range(10)]
    async with client.claim_as("v", "first"):
        before = api.registry.state.index
        tasks = await line_up(api, client, names, order)
    async with client.claim_as("v", "first", wait=True):
        order.append("first")
    await asyncio.gather(*tasks)
    assert order == [*names, "first"]
    assert api.registry.state.index - before == 1 + 2 * 11


async def test_a_cancelled_waiter_leaves_the_line_and_gets_nothing(api, client):
    order = []
    async with client.claim_as("v", "first"):
        gone, stays = await line_up(api, client, "ab", order)
        gone.cancel()
        await until(lambda: in_line(api) == 1)
    await stays
    assert (order, holders(api), in_line(api)) == (["b"], [], 0)


async def test_a_wait_that_is_over_names_the_holder(api, client):
    async with client.claim_as("v", "first"):
        with pytest.raises(HttpError, match="holder first") as refused:
            await client.claim_as("v", "second", wait=0.05).__aenter__()
    assert (refused.value.status, refused.value.reason, in_line(api)) == (409, "taken", 0)


@pytest.mark.parametrize(
    ("id", "more", "words"),
    [
        ("none", {}, "volume not found"),
        ("v", {"access_mode": "multi-node-multi-writer"}, "can't be used as"),
        ("v", {"mode": "release"}, "unknown mode"),
    ],
)
async def test_nobody_waits_for_what_cannot_come(client, id, more, words):
    with pytest.raises(HttpError, match=words):
        await client.claim_as(id, "web", wait=True, **more).__aenter__()


@pytest.mark.parametrize("wait", [-1, float("nan")])
async def test_a_wrong_wait_is_refused(client, wait):
    with pytest.raises(ValueError, match="number of seconds"):
        await client.claim_as("v", "web", wait=wait).__aenter__()


async def test_a_turn_that_is_not_used_passes_on(api, client, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.claims.lines.TURN_SECONDS", 0.2)
    assert (await api.get("/v1/volume/csi/v/turn?holder=paused"))[2]["Turn"]
    async with client.claim_as("v", "next", wait=True):
        assert holders(api) == ["next"]


async def test_an_open_turn_keeps_later_waiters_back(api, client, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.claims.lines.TURN_SECONDS", 60)
    turns = [(await api.get("/v1/volume/csi/v/turn?holder=web"))[2]["Turn"] for _ in range(2)]
    assert turns == [True, False]


async def test_a_takeover_passes_the_line_that_waits_for_its_earlier_claim(api, client):
    await api.do("PUT", "/v1/volume/csi/v/claim", json={"Holder": "crashed", "Mode": "write"})
    order = []
    tasks = await line_up(api, client, "a", order)
    async with client.claim_as("v", "crashed", wait=True, take_over=True):
        order.append("crashed")
    await asyncio.gather(*tasks)
    assert order == ["crashed", "a"]


async def test_a_reader_passes_a_waiting_writer_that_it_does_not_hinder(api, client):
    await api.register("r", AccessMode="multi-node-single-writer")
    async with client.claim_as("r", "first"):
        writer = asyncio.create_task(api.get("/v1/volume/csi/r/turn?holder=second&ticket=1-1"))
        await until(lambda: in_line(api))
        async with client.claim_as("r", "reader", "read", wait=True):
            assert not writer.done()
    assert (await writer)[2]["Turn"]


async def test_a_release_under_another_name_of_the_disk_gives_the_turn(api, client, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.claims.lines.LOOK_SECONDS", 600)
    await api.register("alias", AccessMode="single-node-writer", ExternalID="v")
    async with client.claim_as("alias", "first"):
        tasks = await line_up(api, client, "a", [])
    async with asyncio.timeout(20):
        await asyncio.gather(*tasks)


async def test_waiters_keep_their_order_while_there_is_no_leader(api, client):
    order = []
    async with Client(Connection(api.url), patience=0) as hasty:
        async with client.claim_as("v", "first"):
            tasks = await line_up(api, hasty, "abcde", order)
            api.registry.cut_off = True
            api.registry.apply(NoteLeader("other", 3, ()))
            await until(lambda: not in_line(api))
            await asyncio.sleep(0.4)  # Each request finds no leader in 0.3 s.
            api.registry.cut_off = False
            await until(lambda: in_line(api) == 5)
        await asyncio.gather(*tasks)
    assert order == list("abcde")


async def test_a_block_does_not_run_on_after_its_claim_was_taken_away(client):
    async def hold():
        async with client.claim_as("v", "web") as claim:
            await client.take_away("v", "web", claim.number)
            await asyncio.Event().wait()

    async with asyncio.timeout(20):
        with pytest.raises(HttpError, match="taken away") as lost:
            await hold()
    assert (lost.value.status, lost.value.reason, asyncio.current_task().cancelling()) == (404, "no-claim", 0)


async def test_a_blocking_holder_is_told_of_its_loss(api, client):
    told = []

    def hold():
        with (
            SyncClient(Connection(api.url)) as plain,
            plain.claim_as("v", "web", on_lost=lambda: told.append(1)) as claim,
        ):
            assert (claim.lost, claim.in_contact) == (False, True)
            plain.take_away("v", "web", claim.number)
            while not told:
                time.sleep(0.01)
            assert claim.lost

    with pytest.raises(HttpError, match="taken away"):
        await asyncio.to_thread(hold)


async def test_a_holder_without_contact_knows_that_and_keeps_its_claim(api, client, monkeypatch):
    monkeypatch.setattr("volstore.client.rows.SILENCE_SECONDS", 0.5)
    monkeypatch.setattr("volstore.client.locks.CONFIRM_EVERY", 0.05)
    async with Client(Connection(api.url), transport=(way := Faulty())) as own, own.claim_as("v", "web") as claim:
        way.is_away = True
        await until(lambda: not claim.in_contact)
        way.is_away = False
        await until(lambda: claim.in_contact)
        assert (claim.lost, holders(api)) == (False, ["web"])


async def test_a_block_that_outlives_its_client_keeps_its_claim_and_then_releases_it(api, client):
    async def hold():
        async with own.claim_as("v", "web"):
            await asyncio.Event().wait()

    async with Client(Connection(api.url), transport=(way := Faulty())) as own:
        holding = asyncio.create_task(hold())
        await until(lambda: any(request.guards_claim for request in way.sent))
    assert holders(api) == ["web"]
    holding.cancel()
    await asyncio.wait([holding])
    assert (holders(api), way._closed) == ([], True)


@pytest.mark.parametrize("then", ["nothing", "claim", "close"])
@pytest.mark.parametrize("fault", ["claim", "release"])
async def test_what_the_client_owes_is_settled(api, client, fault, then):
    async def hold():
        way.loses = "write" if fault == "claim" else ""
        async with own.claim_as("v", "web"):
            way.is_away = True

    async with Client(Connection(api.url), patience=0, transport=(way := Faulty())) as own:
        with pytest.raises(Unreachable) as failed:
            await hold()
        assert "v may still be claimed by web" in failed.value.__notes__[0]
        assert holders(api) == ["web"]
        way.is_away, way.loses = False, ""
        if then == "nothing":
            await until(lambda: not holders(api))
        elif then == "claim":
            async with own.claim_as("v", "web") as claim:
                assert list(claim.volume.write_claims) == [f"web/{claim.number}"]
    assert holders(api) == []


async def test_a_takeover_whose_key_may_be_forgotten_is_not_repeated(api, client, monkeypatch):
    async with Client(Connection(api.url), patience=0, transport=(way := Faulty())) as own:
        way.loses = "write"
        with pytest.raises(Unreachable):
            await own.claim_as("v", "web", take_over=True).__aenter__()
        monkeypatch.setattr("volstore.client.claims.REPEAT_WITHIN", -1)
        way.sent.clear()
    assert way.sent == []


@pytest.mark.parametrize("end", [SystemExit, None])
async def test_a_forked_child_leaves_its_parents_claim_alone(api, client, end):
    def program():
        parent = os.getpid()
        try:
            with SyncClient(Connection(api.url)) as plain, plain.claim_as("v", "web"):
                if child := os.fork():
                    os.waitpid(child, 0)
                    return holders(api)
                if end:
                    raise end
        finally:
            if os.getpid() != parent:
                os._exit(0)

    assert await asyncio.to_thread(program) == ["web"]
    assert holders(api) == []


@pytest.mark.parametrize(
    "call",
    [
        lambda plain: list(plain.watch(Volume, "v")),
        lambda plain: list(plain.events()),
        lambda plain: plain.claim_as("v", "second", wait=True).__enter__(),
    ],
)
async def test_another_thread_ends_a_blocking_call(api, client, call):
    await api.do("PUT", "/v1/volume/csi/v/claim", json={"Holder": "first", "Mode": "write"})
    plain = SyncClient(Connection(api.url))
    calling = asyncio.create_task(asyncio.to_thread(call, plain))
    await until(lambda: len(api.registry.watch) or api.registry.events.streams)
    await asyncio.to_thread(plain.close)
    with pytest.raises(RuntimeError, match="the client is closed"):
        await asyncio.wait_for(calling, 20)
    await until(lambda: not len(api.registry.watch))
    assert holders(api) == ["first"]


def test_a_fork_waits_for_a_thread_that_sets_up_tls(monkeypatch):
    monkeypatch.setattr(threads._ForkGate, "LONGEST", 20)
    is_inside, steps = threading.Event(), []

    def set_up():
        with threads.without_fork():
            is_inside.set()
            time.sleep(0.02)
            steps.append("done")

    (thread := threading.Thread(target=set_up)).start()
    is_inside.wait()
    if not (child := os.fork()):
        os._exit(len(steps))
    thread.join()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1


async def test_a_wait_names_the_upgrade_that_it_needs(api, client):
    class Older(OverAiohttp):
        async def send(self, server, request):
            return await super().send(server, request._replace(target=request.target.replace("/turn", "/unknown")))

    async with Client(Connection(api.url), transport=Older(None)) as own:
        with pytest.raises(HttpError, match=r"needs volstore 0\.9"):
            await own.claim_as("v", "web", wait=True).__aenter__()


@pytest.mark.parametrize("on_lost", [asyncio.Event().wait, asyncio.Event()])
async def test_a_loss_is_not_told_to_something_that_would_not_act(api, client, on_lost):
    with pytest.raises(TypeError, match="plain function"):
        await client.claim_as("v", "web", on_lost=on_lost).__aenter__()
    assert holders(api) == []
