"""The clients against volstore's own server: typed rows, watching, claims."""

import asyncio
import contextlib
import inspect
import pickle
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.process.agents import free_ports
from tests.registry.http.conftest import Api, serve, volume
from tests.registry.http.guarded import served
from volstore.client import (
    Allocation,
    BadAnswer,
    Claim,
    Client,
    Connection,
    HttpError,
    Node,
    Plugin,
    SyncClient,
    Unreachable,
    Volume,
)
from volstore.client.exchange import Answer, Request
from volstore.client.over_aiohttp import OverAiohttp
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import PutAclPolicy


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in serve():
        await one.report_node()
        await one.allocate("a1")
        await one.allocate("b1", JobID="batch")
        yield one


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client(Connection(api.url)) as one:
        yield one


async def test_rows_are_typed_and_say_the_same_alone_and_in_a_list(api: Api, client: Client) -> None:
    await client.register(volume("v1", Context={"tier": "gold"}), volume("v2"))
    async with client.claim("v1", "a1", "read"):
        alone = await client.read(Volume, "v1")
        assert alone.context == {"tier": "gold"}
        assert alone.read_claims == {"a1": Claim("a1", "node-1", 0)}
        listed = await client.find(Volume, plugin_id="plugin-id1")
        assert [(one.id, one.current_readers) for one in (alone, *listed)] == [("v1", 1), ("v1", 1), ("v2", 0)]
        unlisted = [(one.context, one.capacity, one.read_claims, one.write_claims, one.secrets) for one in listed]
        assert (unlisted, alone.secrets, alone.write_claims) == ([(None,) * 5] * 2, None, {})
    assert (await client.read(Volume, "v2")).context == {}
    assert (await client.read(Plugin, "plugin-id1")).provider == "ebs"
    assert [one.status for one in await client.find(Node)] == ["ready"]
    assert [(one.id, one.node_id) for one in await client.find(Allocation, prefix="a1")] == [("a1", "node-1")]
    with pytest.raises(HttpError, match="volume not found") as caught:
        await client.read(Volume, "v3")
    assert caught.value.status == 404


def test_gos_null_is_empty_and_nonsense_is_told() -> None:
    found = Volume.read({"ID": "v", "Context": None, "ReadAllocs": None, "WriteAllocs": {"a": None}})
    assert (found.context, found.current_readers, found.current_writers) == ({}, 0, 1)
    answers: list[Any] = [[], None, {"Name": "v"}, {"ID": 1}]
    for answer in answers:
        with pytest.raises(BadAnswer, match="no volume"):
            Volume.read(answer)


async def test_a_watch_says_what_is_and_then_only_what_changes(api: Api, client: Client) -> None:
    watched = client.watch(Volume, "v")
    assert await anext(watched) is None
    coming = asyncio.ensure_future(anext(watched))
    await api.register("other")
    await api.register("v", Context={"tier": "gold"})
    found = await coming
    assert found is not None
    assert found.context == {"tier": "gold"}
    lists = client.watch_all(Volume)
    assert [one.id for one in await anext(lists)] == ["other", "v"]
    await client.deregister("v")
    assert await anext(watched) is None
    assert [one.id for one in await anext(lists)] == ["other"]


class Records(OverAiohttp):
    """Records the answers to lists."""

    def __init__(self) -> None:
        super().__init__(None)
        self.lists: list[Answer] = []

    async def send(self, server: str, request: Request) -> Answer:
        answer = await super().send(server, request)
        if request.target.startswith("/v1/volumes?"):
            self.lists.append(answer)
        return answer


async def test_a_client_that_watches_a_list_is_sent_what_changed_and_after_a_restore_all_of_it(api: Api) -> None:
    transport = Records()
    async with Client(Connection(api.url), transport=transport) as client:
        await client.register(*(volume(f"v{n}") for n in range(4)))
        watched = client.watch_all(Volume)
        assert [one.id for one in await anext(watched)] == ["v0", "v1", "v2", "v3"]
        await client.register(volume("a"))
        await client.deregister("v1")
        async with client.claim("v2", "a1"):
            found = await anext(watched)
        assert [(one.id, one.current_writers) for one in found] == [("a", 0), ("v0", 0), ("v2", 1), ("v3", 0)]
        told = transport.lists[-1].json
        assert [one["ID"] for one in told["Changed"]] == ["a", "v2"]
        assert told["Removed"] == [{"ID": "v1", "Namespace": "default"}]

        api.registry.state.restored_at = api.registry.state.index + 1
        await client.deregister("v0")
        assert [(one.id, one.current_writers) for one in await anext(watched)] == [("a", 0), ("v2", 0), ("v3", 0)]
        assert [answer.status for answer in transport.lists[-2:]] == [410, 200]


async def test_a_claim_ends_with_its_block_however_that_ends(client: Client) -> None:
    await client.register(volume("v", Secrets={"password": "hunter2"}))

    async def claims() -> set[str]:
        return set((await client.read(Volume, "v")).write_claims)

    async with client.claim("v", "a1") as claimed:
        assert claimed.secrets == {"password": "hunter2"}
        assert "hunter2" not in repr(claimed)
        assert await claims() == {"a1"}
    assert await claims() == set()

    with pytest.raises(ZeroDivisionError):
        async with client.claim("v", "a1"):
            raise ZeroDivisionError
    assert await claims() == set()

    inside = asyncio.Event()

    async def hold() -> None:
        async with client.claim("v", "a1"):
            inside.set()
            await asyncio.Event().wait()

    holding = asyncio.create_task(hold())
    await inside.wait()
    assert await claims() == {"a1"}
    holding.cancel()
    with pytest.raises(asyncio.CancelledError):
        await holding
    assert await claims() == set()

    async with client.claim("v", "a1"):
        await client.release("v", "a1")  # by another client: nothing is left to do


async def test_a_claim_that_is_refused_is_not_released(client: Client) -> None:
    await client.register(volume("v", AccessMode="single-node-writer"))
    async with client.claim("v", "a1"):
        with pytest.raises(HttpError, match="volume max claim reached"):
            async with client.claim("v", "b1"):
                pytest.fail("it holds nothing")
        assert set((await client.read(Volume, "v")).write_claims) == {"a1"}


async def test_a_claim_that_no_server_heard_of_is_not_released() -> None:
    [port] = free_ports(1)
    async with Client(Connection(f"127.0.0.1:{port}"), patience=0.0) as client:
        with pytest.raises(Unreachable) as caught:
            async with client.claim("v", "a1"):
                pytest.fail("it holds nothing")
    assert not hasattr(caught.value, "__notes__")


async def test_an_error_in_the_block_says_if_the_claim_stays(api: Api) -> None:
    async with Client(Connection(api.url), patience=0.0) as client:
        await client.register(volume("v"))

        async def lose_the_server() -> None:
            async with client.claim("v", "a1"):
                await api.server.stop()
                raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError) as caught:
            await lose_the_server()
    assert "v may still be claimed by a1: can't reach" in caught.value.__notes__[0]


def _everything(client: SyncClient) -> None:
    client.register(volume("v"))
    watched = client.watch(Volume, "v")
    assert [one.id for one in client.find(Volume)] == ["v"]
    assert not getattr(next(watched), "write_claims", None)
    with contextlib.suppress(ZeroDivisionError), client.claim("v", "a1") as claimed:
        assert claimed.id == "v"
        assert set(client.read(Volume, "v").write_claims) == {"a1"}
        raise ZeroDivisionError
    assert client.read(Volume, "v").write_claims == {}
    watched.close()  # type: ignore[attr-defined]  # it is a generator
    client.deregister("v")
    with pytest.raises(HttpError):
        client.release("v", "a1")


async def test_the_blocking_client_does_the_same(api: Api) -> None:
    await asyncio.to_thread(_everything, SyncClient(Connection(api.url), patience=30.0))


async def test_every_method_works_in_the_namespace_of_the_connection(api: Api, client: Client) -> None:
    await client.request("PUT", "/v1/namespace/prod", body={})
    await api.allocate("p1", Namespace="prod")
    await client.register(volume("v"))
    async with Client(Connection(api.url, namespace="prod")) as prod:
        assert await anext(prod.watch(Volume, "v")) is None
        await prod.register(volume("v", ExternalID="other"))
        async with prod.claim("v", "p1") as claimed:
            assert claimed.namespace == (await prod.read(Volume, "v")).namespace == "prod"
        await prod.deregister("v")
        assert await prod.find(Volume) == []
        assert (await prod.read(Volume, "v", namespace="default")).namespace == "default"


async def test_all_pages_are_found(client: Client) -> None:
    await client.register(*map(volume, "abc"))
    assert [one.id for one in await client.find(Volume, per_page="2")] == ["a", "b", "c"]


async def test_both_clients_are_made_without_an_event_loop(api: Api) -> None:
    async with await asyncio.to_thread(Client, Connection(api.url)) as client:
        assert await client.request("GET", "/v1/regions") == ["global"]
    with SyncClient(Connection(api.url)) as plain:
        assert await asyncio.to_thread(plain.request, "GET", "/v1/regions") == ["global"]


def test_errors_reach_another_process() -> None:
    for error in (HttpError(404, "volume not found"), Unreachable("away", sent=False)):
        copy = pickle.loads(pickle.dumps(error))
        assert (str(copy), vars(copy)) == (str(error), vars(error))


async def test_a_caller_without_a_token_writes_what_the_anonymous_policy_allows() -> None:
    async for api in served():
        rules = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'
        api.registry.apply(PutAclPolicy("anonymous", "", rules, parse_policy(rules)))
        async with Client(Connection(api.url)) as client:
            await client.deregister("of-default")
            assert await client.find(Volume) == []


async def test_an_endless_answer_is_closed_when_its_reader_leaves(api: Api) -> None:
    def leave() -> bool:
        with SyncClient(Connection(api.url)).endless("/v1/event/stream", []) as answer:
            assert answer.readline()
        return answer.isclosed()

    assert await asyncio.to_thread(leave)


async def test_a_register_that_must_only_create_refuses_an_existing_volume(api: Api, client: Client) -> None:
    await client.register(volume("v1"), create_only=True)
    with pytest.raises(HttpError, match="already exists") as caught:
        await asyncio.to_thread(SyncClient(Connection(api.url)).register, volume("v1"), create_only=True)
    assert caught.value.status == 412


async def test_a_write_with_cas_is_refused_once_the_volume_has_changed(api: Api, client: Client) -> None:
    await client.register(volume("v1"), volume("v2"), cas=[0, 0])
    read_at = api.registry.state.volume("default", "v1").modify_index
    await client.register(volume("v1", Meta={"owner": "a"}), cas=read_at)
    for write in (client.register(volume("v1"), cas=0), client.deregister("v1", cas=read_at)):
        with pytest.raises(HttpError) as caught:
            await write
        assert (caught.value.status, caught.value.reason) == (409, "changed")
    with pytest.raises(ValueError, match="one index for each volume"):
        await client.register(volume("v1"), cas=[])
    await asyncio.to_thread(SyncClient(Connection(api.url)).deregister, "v2", cas=read_at)
    assert api.registry.state.volume("default", "v2") is None


def test_the_blocking_client_takes_every_argument_of_the_other():
    for name, method in inspect.getmembers(Client, inspect.iscoroutinefunction):
        if not name.startswith("_") and name != "close":
            wanted, offered = (inspect.signature(each).parameters for each in (method, getattr(SyncClient, name)))
            assert wanted.keys() <= offered.keys(), name
