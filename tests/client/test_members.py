"""The choice of members, the repetition of requests, and that nothing is executed twice."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import pytest

from tests.registry.http.conftest import Api, serve, volume
from volstore.client import BadAddress, Client, Connection, HttpError, SyncClient, Unreachable, Volume
from volstore.client.errors import broken, refused
from volstore.client.exchange import Answer, Request
from volstore.client.over_aiohttp import OverAiohttp
from volstore.protocol.probes import READY


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in serve():
        await one.report_node()
        yield one


class LosesAnswers(OverAiohttp):
    """Every other answer to a write is lost, after the server has carried it out."""

    def __init__(self) -> None:
        super().__init__(None)
        self.lost = 0
        self._lose = True

    async def send(self, server: str, request: Request) -> Answer:
        answer = await super().send(server, request)
        if request.method != "GET":
            self._lose = not self._lose
            if not self._lose:
                self.lost += 1
                raise broken(server, request)
        return answer


async def test_a_write_whose_answer_is_lost_is_repeated_but_not_done_again(api: Api) -> None:
    transport = LosesAnswers()
    async with Client(Connection(api.url), transport=transport) as client:
        await client.register(volume("v"))
        await client.deregister("v")  # done twice, it would find no volume
        with pytest.raises(HttpError, match=r"\(404\)"):
            await client.deregister("v")
    assert transport.lost == 3


@pytest.mark.parametrize("clock", ["monotonic", "wall"])
async def test_a_client_that_was_paused_does_not_repeat_a_write_whose_key_may_be_forgotten(api, clock, monkeypatch):
    class Sleeps(LosesAnswers):
        def now(self):
            return super().now() + (301 * self.lost if clock == "monotonic" else 0)

    transport, wall = Sleeps(), time.time
    monkeypatch.setattr(time, "time", lambda: wall() + (301 * transport.lost if clock == "wall" else 0))
    async with Client(Connection(api.url), transport=transport, patience=3600) as client:
        with pytest.raises(Unreachable) as failure:
            await client.register(volume("v"))
    assert (failure.value.sent, transport.lost) == (True, 1)


class WithoutNames(OverAiohttp):
    async def addresses_of(self, host):
        return []


class Listens(WithoutNames):
    """Only `at` takes connections, and `api` answers there."""

    def __init__(self, api: Api, at: str) -> None:
        super().__init__(None)
        self._url, self._at = api.url, at
        self.tried: list[str] = []

    async def send(self, server: str, request: Request) -> Answer:
        if request.target != READY:
            self.tried.append(server)
        if server != self._at:
            raise refused(server, ConnectionRefusedError(), sent=False)
        return await super().send(self._url, request)


@pytest.mark.parametrize(
    ("address", "tried"),
    [
        ("http://host", ["http://host:80"]),
        ("http://host", ["http://host:80", "http://host:4646"]),
        ("https://host/", ["https://host:443", "https://host:4646"]),
    ],
)
async def test_a_url_without_a_port_means_its_schemes_or_else_ours(api: Api, address: str, tried: list[str]) -> None:
    transport = Listens(api, tried[-1])
    async with Client(Connection(address), patience=0, transport=transport) as client:
        await client.register(volume("v"))
        await client.deregister("v")
    assert transport.tried == [*tried, tried[-1]]


@pytest.mark.parametrize(("address", "tried"), [("http://host", 2), ("http://host:80", 1)])
async def test_the_error_names_each_port_that_was_tried(api: Api, address: str, tried: int) -> None:
    transport = Listens(api, "")
    async with Client(Connection(address), patience=0, transport=transport) as client:
        with pytest.raises(Unreachable) as failed:
            await client.register(volume("v"))
    assert (sum(one in str(failed.value) for one in transport.tried), failed.value.sent) == (tried, False)


async def test_a_client_also_serves_code_without_an_event_loop(api: Api) -> None:
    def program() -> tuple[str, bytes, None]:
        client = Client(Connection(api.url), 5.0, warn=warnings.append)
        client.put("/v1/volume/csi/v", volume("v", Owner="ana"))
        found = client.get("/v1/volume/csi/v", type="csi")["ID"]
        return found, client.transfer("GET", "/v1/regions")[0], client.delete("/v1/volume/csi/v", force="true")

    warnings: list[str] = []
    assert await asyncio.to_thread(program) == ("v", b'["global"]', None)
    assert warnings == ['the query parameter "type" means nothing here, and is ignored']


class DelaysAClaim(OverAiohttp):
    """The first claim of a mode stays where it is, as at a member that is cut off, until `deliver`."""

    def __init__(self, mode: bytes) -> None:
        super().__init__(None)
        self._mode = mode
        self.kept: tuple[str, Request] | None = None
        self.keeps = asyncio.Event()

    async def send(self, server: str, request: Request) -> Answer:
        if self.kept is None and "/claim" in request.target and self._mode in (request.body or b""):
            self.kept = server, request
            self.keeps.set()
            await asyncio.Event().wait()
        return await super().send(server, request)

    async def deliver(self) -> Answer:
        assert self.kept is not None
        return await super().send(*self.kept)


async def test_a_cancelled_claim_that_arrives_after_its_release_claims_nothing(api: Api) -> None:
    await api.allocate("a1")
    transport = DelaysAClaim(b"write")
    async with Client(Connection(api.url), transport=transport) as client:
        await client.register(volume("v"))

        async def hold() -> None:
            async with client.claim("v", "a1"):
                pytest.fail("it holds nothing")

        holding = asyncio.create_task(hold())
        await transport.keeps.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        await transport.deliver()
        assert (await client.read(Volume, "v")).write_claims == {}


async def test_a_claim_is_released_once_if_its_release_is_cancelled(api: Api) -> None:
    await api.allocate("a1")
    transport = DelaysAClaim(b"release")
    async with Client(Connection(api.url), transport=transport) as client:
        await client.register(volume("v"))

        async def hold() -> None:
            async with client.claim("v", "a1"):
                pass

        holding = asyncio.create_task(hold())
        await transport.keeps.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        assert (await client.read(Volume, "v")).current_writers == 0
        async with client.claim("v", "a1"):
            await transport.deliver()
            assert (await client.read(Volume, "v")).current_writers == 1


A, B, C = (f"http://{name}:4646" for name in "abc")


@dataclass
class Scripted(WithoutNames):
    """A cluster with scripted answers: a status, or None for a lost answer. Pauses take no time."""

    statuses: list[int | None]
    product: str = "volstore"
    retry_after: str = ""
    untrusted: tuple[str, ...] = ()
    asked: list[str] = field(default_factory=list)
    keys: set[str] = field(default_factory=set)
    paused: list[float] = field(default_factory=list)

    async def send(self, server: str, request: Request) -> Answer:
        if server in self.untrusted:
            raise BadAddress(f"can't trust {server}")
        headers = {"Server": self.product, "Retry-After": self.retry_after}
        if request.target == "/v1/agent/members":
            return Answer(server, 403, headers, b"")
        if request.target == READY:
            return Answer(server, 200, headers, b"")
        self.asked.append(server)
        self.keys.add(request.headers.get("Idempotency-Key", ""))
        status = self.statuses.pop(0)
        await asyncio.sleep(0)  # other tasks ask, too
        if status is None:
            raise broken(server, request)
        return Answer(server, status, headers, b'{"ID": "v"}')

    async def pause(self, seconds: float) -> None:
        self.paused.append(seconds)

    async def close(self) -> None: ...


def client_of(script: Scripted, patience: float = 30.0) -> Client:
    return Client(Connection("a,b,c"), patience=patience, transport=script)


async def test_the_next_member_is_asked_at_once_and_all_again_after_a_pause() -> None:
    script = Scripted([None, None, None, None, 200])
    client = client_of(script)
    await client.deregister("v")
    assert script.asked == [A, B, C, A, B]
    assert len(script.keys) == 1
    assert script.keys != {""}
    assert [pause > 0 for pause in script.paused] == [False, False, True, True]


async def test_a_server_says_when_to_come_again() -> None:
    script = Scripted([503, 429, 503, 429, 200], retry_after="7")
    await client_of(script).deregister("v")
    assert script.paused == [0.0, 0.0, 7.0, 7.0]
    with pytest.raises(HttpError, match=r"\(503\)"):
        await client_of(Scripted([503] * 3, retry_after="31")).deregister("v")


async def test_a_write_that_may_be_done_is_not_said_to_be_refused() -> None:
    script = Scripted([None, 429, 429], retry_after="31")
    with pytest.raises(Unreachable, match="may still take effect"):
        await client_of(script).deregister("v")


async def test_nomad_does_again_what_is_repeated_so_only_what_had_no_effect_is() -> None:
    script = Scripted([None, 200], product="")
    with pytest.raises(Unreachable, match="may still take effect"):
        await client_of(script).deregister("v")
    assert script.keys == {""}
    await client_of(Scripted([429, 200], product="")).deregister("v")
    await client_of(Scripted([None, 200], product="")).request("GET", "/v1/volumes")


async def test_a_client_that_asks_too_much_comes_again_when_told_also_without_patience() -> None:
    script = Scripted([429, 429, 429, 200], retry_after="1")
    await client_of(script, patience=0.0).deregister("v")
    assert script.paused == [0.0, 0.0, 1.0]
    with pytest.raises(HttpError, match=r"\(429\)"):  # nobody says when
        await client_of(Scripted([429] * 3), patience=0.0).deregister("v")


async def test_without_patience_each_address_is_tried_once() -> None:
    script = Scripted([None, None, None])
    with pytest.raises(Unreachable):
        await client_of(script, patience=0.0).request("GET", "/v1/volumes")
    assert (script.asked, any(script.paused)) == ([A, B, C], False)
    script = Scripted([503, 200], retry_after="1")  # the first one is cut off from its leader
    await client_of(script, patience=0.0).request("GET", "/v1/volumes")


async def test_tasks_that_fail_together_go_on_to_the_same_member() -> None:
    script = Scripted([None, None, 200, 200])
    client = client_of(script)
    await asyncio.gather(client.request("GET", "/v1/x"), client.request("GET", "/v1/y"))
    assert script.asked == [A, A, B, B]


async def test_a_member_with_a_bad_certificate_is_passed_over() -> None:
    script = Scripted([None, 200], untrusted=(B,))
    await client_of(script).deregister("v")
    assert script.asked == [A, C]
    script = Scripted([], untrusted=(A, B, C))
    with pytest.raises(BadAddress, match=A):
        await client_of(script).deregister("v")
    assert not any(script.paused)


async def test_a_write_was_not_sent_if_no_member_told_the_others() -> None:
    class Broken(Scripted):
        async def send(self, server: str, request: Request) -> Answer:
            assert request.seconds == 2.0 or request.target == READY
            raise broken(server, request)

    with pytest.raises(Unreachable) as caught:
        await Client(Connection("a"), 2.0, 0.001, transport=Broken([])).deregister("v")
    assert not caught.value.sent


async def test_a_member_that_joined_later_is_known_before_the_first_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    alive = ["a"]

    class Growing(Scripted):
        async def send(self, server: str, request: Request) -> Answer:
            if server == A and "a" not in alive:
                raise broken(server, request)
            found = [{"Name": one, "Tags": {"region": "r", "http_addr": one, "http_port": "4646"}} for one in alive]
            return Answer(server, 200, {"Server": "volstore"}, json.dumps({"Members": found}).encode())

    client = Client(Connection("a"), patience=0.01, transport=Growing([]))
    await client.ask("GET", "/v1/nodes")
    alive.append("b")
    monkeypatch.setattr("volstore.client.members.LEARN_AGAIN", 0.0)
    await client.ask("GET", "/v1/nodes")
    alive.remove("a")
    assert (await client.ask("GET", "/v1/nodes")).server == B


def test_the_blocking_client_rides_through_an_election_by_default(monkeypatch):
    statuses = [503, 503, 503, 200]

    async def send(self, server, request):
        return Answer(server, 403 if request.method == "GET" else statuses.pop(0), {"Server": "volstore"}, b"")

    monkeypatch.setattr("volstore.client.over_http_client.OverHttpClient.send", send)
    monkeypatch.setattr("volstore.client.members.pause_after", lambda rounds: 0.001 * rounds)
    SyncClient(Connection("127.0.0.1")).deregister("v")
    assert statuses == []
