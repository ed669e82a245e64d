"""The agent's requests find a member that answers."""

import asyncio
import json
import socket
import threading
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.saved import SAVED
from volstore.client import Answer, Unreachable
from volstore.client.exchange import Request
from volstore.client.over_aiohttp import OverAiohttp
from volstore.hosts.node.host.state_dir import Identity
from volstore.hosts.node.registry import Registry
from volstore.hosts.node.work import PollAgain, RegistryUnavailable
from volstore.protocol.reports import Outcome
from volstore.registry.http.server.commit import TOO_MANY_OF_ONE

A, B = "http://127.0.0.1:1", "http://127.0.0.2:1"


def of_two_members() -> Registry:
    return Registry((A, B), Identity(id="n", secret="s"), tls=None, token_file=None)


@pytest.mark.parametrize("status", [0, 429, 503])
async def test_requests_that_fail_together_skip_no_member(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    async def send(self: OverAiohttp, server: str, request: Request) -> Answer:
        await asyncio.sleep(0)
        if server == A and not status:
            raise Unreachable("it may have arrived")
        return Answer(server, status if server == A else 200, {}, b"")

    monkeypatch.setattr(OverAiohttp, "send", send)
    async with of_two_members() as registry:
        answers = await asyncio.gather(registry.ask("PUT", "/"), registry.ask("PUT", "/"))
    assert [one.server for one in answers] == [B] * 2


async def test_a_poll_leaves_a_member_that_has_fallen_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    polled = asyncio.Event()

    async def send(self: OverAiohttp, server: str, request: Request) -> Answer:
        if server == A and "/work" in request.target:
            polled.set()
            await asyncio.Event().wait()
        if server == A and polled.is_set():
            raise Unreachable("no answer")
        return Answer(server, 200, {}, b'{"Index": 2, "Members": []}')

    monkeypatch.setattr(OverAiohttp, "send", send)
    async with of_two_members() as registry, asyncio.timeout(10):
        await registry.register({})
        poll = asyncio.create_task(registry.poll(1))
        await polled.wait()
        await registry.heartbeat()
        with pytest.raises(RegistryUnavailable, match=f"{B} answers now"):
            await poll
        assert (await registry.poll(1)).index == 2


@pytest.mark.parametrize("absence", ["cut off", "paused"])
async def test_a_host_that_was_away_polls_again_to_learn_of_a_fence(monkeypatch, absence):
    """A paused guest misses no heartbeat that it knows of, but the servers have marked it down meanwhile."""
    polled, node = asyncio.Event(), {"NodeModifyIndex": 5, "Members": []}

    async def send(self, server, request):
        if "/work" in request.target:
            polled.set()
            await asyncio.Event().wait()
        if not node:
            raise Unreachable("no answer")
        return Answer(server, 200, {}, json.dumps(node).encode())

    monkeypatch.setattr(OverAiohttp, "send", send)
    identity = Identity(id="n", secret="s")
    async with Registry((A,), identity, tls=None, token_file=None) as registry, asyncio.timeout(10):
        await registry.register({})
        await registry.heartbeat()
        poll = asyncio.create_task(registry.poll(1))
        await polled.wait()
        await registry.heartbeat()
        assert not (await asyncio.wait((poll,), timeout=0.05))[0]
        if absence == "cut off":
            node.clear()
            with pytest.raises(RegistryUnavailable):
                await registry.heartbeat()
        node["NodeModifyIndex"] = 5 if absence == "cut off" else 9
        await registry.heartbeat()
        with pytest.raises(PollAgain):
            await poll


async def test_an_answer_that_the_registry_refuses_fails_its_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    taken: list[dict[str, Any]] = []

    async def send(self: OverAiohttp, server: str, request: Request) -> Answer:
        if "Result" in (body := json.loads(request.body or b"")):
            return Answer(server, 400, {}, b"publish_context is too long")
        taken.append(body)
        return Answer(server, 200, {}, b"")

    monkeypatch.setattr(OverAiohttp, "send", send)
    async with of_two_members() as registry:
        await registry.outcome("op", Outcome(attempt=3, code="OK", result={"publish_context": {"a": "b"}}))
    message = "the registry refuses the driver's answer: publish_context is too long"
    assert taken == [{"Attempt": 3, "Code": "INTERNAL", "Message": message}]


async def test_a_server_is_found_by_name_without_a_thread():
    async def answer(request):
        return web.Response(text=request.host)

    threads = set(threading.enumerate())
    async with RawTestServer(answer) as server:
        address = f"localhost:{server.port}"
        async with Registry(
            (f"http://{address}",), Identity(id="n", secret="s"), tls=None, token_file=None
        ) as registry:
            assert (await registry.ask("GET", "/")).text == address
    assert set(threading.enumerate()) <= threads


async def test_an_unknown_name_is_told(monkeypatch):
    def unknown(*arguments):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    async with Registry(
        ("http://a:1", "http://b:1"), Identity(id="n", secret="s"), tls=None, token_file=None
    ) as registry:
        with pytest.raises(RegistryUnavailable, match=r"(?i)can't reach .*name or service not known"):
            await registry.ask("GET", "/")


@pytest.mark.parametrize(("content", "token"), [(SAVED["PowerShell"]("secret\n"), "secret"), (b"\xff", "")])
async def test_the_token_file_is_read_as_saved_and_never_stops_the_agent(content, token, tmp_path):
    (tmp_path / "token").write_bytes(content)
    identity = Identity(id="n", secret="s")
    async with Registry(("http://127.0.0.1:1",), identity, tls=None, token_file=tmp_path / "token") as registry:
        assert registry._token() == token


async def test_waiting_requests_leave_a_silent_member_and_only_reports_lack_a_key(monkeypatch):
    keys = {}

    async def send(self, server, request):
        keys.setdefault(request.target, []).append(request.headers.get("Idempotency-Key"))
        if server == A:
            await asyncio.Event().wait()
        return Answer(server, 200, {}, b'{"HeartbeatTTL": 15000000000}')

    monkeypatch.setattr(OverAiohttp, "send", send)
    async with of_two_members() as registry, asyncio.timeout(30):
        registry.has_copies = True
        claimed, ttl = await asyncio.gather(registry.ask("PUT", "/v1/volume/csi/v/claim"), registry.heartbeat())
    assert (claimed.server, ttl) == (B, 2)
    first, second = keys["/v1/volume/csi/v/claim"]
    assert first == second is not None
    assert keys["/v1/node/n/heartbeat"] == [None, None]


@pytest.mark.parametrize(
    ("path", "tries"), [("/v1/fence/f/outcome", 1), ("/v1/operation/o/lease", 1), ("/v1/volume/csi/v/claim", 3)]
)
async def test_no_request_waits_for_room_for_keys(monkeypatch, path, tries):
    asked = []

    async def send(self, server, request):
        asked.append(request.target)
        if "Idempotency-Key" in request.headers:
            return Answer(server, 429, {"Retry-After": "1"}, TOO_MANY_OF_ONE.encode())
        return Answer(server, 200, {}, b"")

    monkeypatch.setattr(OverAiohttp, "send", send)
    async with of_two_members() as registry:
        await registry.done("PUT", path)
    assert asked.count(path) == tries
