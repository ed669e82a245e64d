"""A joining node asks the members over HTTP, and sends its token to nobody else."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.web_request import BaseRequest

from cluster.api import LogError
from volstore.registry.api.operator.cluster_admin import NewPeer
from volstore.registry.http.server.members import MembersClient, MemberUnreachable
from volstore.registry.server.cluster_admin import Obstacles, ask_to_be_added, learn_cluster

PEER = NewPeer("s4", "127.0.0.1:4647", b"\x01")
OURS = json.dumps(
    {"ClusterID": "ours", "Servers": [{"Name": "s1", "ID": "0aff", "Node": "s1.global"}, {"Name": "s2", "ID": "s2"}]}
)


@pytest.fixture
async def members() -> AsyncIterator[MembersClient]:
    client = MembersClient()
    yield client
    await client.close()


@asynccontextmanager
async def served(handle: Callable[[BaseRequest], Awaitable[web.Response]]) -> AsyncIterator[str]:
    """Serve HTTP on a free port, with its address."""
    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)  # 0 would wait for ever
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        host, port = runner.addresses[0][:2]
        yield f"{host}:{port}"
    finally:
        await runner.cleanup()


@asynccontextmanager
async def stranger(seen: list[str]) -> AsyncIterator[str]:
    """A server that records the tokens it gets."""

    async def note(request: BaseRequest) -> web.Response:
        seen.append(request.headers.get("X-Nomad-Token", ""))
        return web.Response(text='{"ClusterID": "another"}')

    async with served(note) as address:
        yield address


async def test_a_token_does_not_follow_a_redirect(members: MembersClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VOLSTORE_TOKEN", "the-token")
    seen: list[str] = []
    asked: list[str] = []
    async with stranger(seen) as elsewhere:

        async def member(request: BaseRequest) -> web.Response:
            asked.append(f"{request.method} {request.headers['X-Nomad-Token']}")
            # The first answer to each question sends the node elsewhere.
            if asked.count(asked[-1]) == 1:
                return web.Response(status=307, headers={"Location": f"http://{elsewhere}{request.path}"})
            return web.Response(text=OURS)

        async with served(member) as address:
            assert await learn_cluster([address], members) == "ours"
            asked.clear()
            await ask_to_be_added([address], PEER, lambda: len(asked) > 4, members, lambda _members: None, Obstacles())
    get, put = "GET the-token", "PUT the-token"
    assert asked == [get, get, put, get, put]
    assert seen == []


async def test_a_node_asks_one_member_after_the_other_until_it_is_added(members: MembersClient) -> None:
    bodies: list[object] = []
    introduced: list[object] = []

    async def refuse(request: BaseRequest) -> web.Response:
        return web.Response(status=503, text="No cluster leader")

    async def take(request: BaseRequest) -> web.Response:
        if request.method == "GET":
            return web.Response(text=OURS)
        # It must know the members before one connects to it.
        assert introduced == [{"s1": b"\x0a\xff", "s2": b""}]
        bodies.append(json.loads(await request.read()))
        return web.Response()

    async with served(refuse) as first, served(take) as second:
        await ask_to_be_added(
            ["127.0.0.1:1", first, second], PEER, lambda: bool(bodies), members, introduced.append, Obstacles()
        )
    assert bodies == [{"Address": "127.0.0.1:4647", "Incarnation": "01", "Learner": False, "Level": 1, "Name": "s4"}]


@pytest.mark.parametrize("answer", ["", "[]", "{}", "not JSON", '"text"'])
async def test_a_peer_that_is_no_member_is_not_believed(members: MembersClient, answer: str) -> None:
    asked: list[str] = []

    async def other(request: BaseRequest) -> web.Response:
        asked.append(request.path)
        return web.Response(text=answer)

    async def member(request: BaseRequest) -> web.Response:
        return web.Response(text='{"ClusterID": "ours"}')

    async with served(other) as first, served(member) as second:
        assert await learn_cluster([first, second], members) == "ours"
    assert asked == ["/v1/operator/raft/configuration"]


async def test_a_member_that_does_not_answer_in_time_is_called_so(members: MembersClient) -> None:
    async def silent(request: BaseRequest) -> web.Response:
        await asyncio.Event().wait()
        return web.Response()

    async with served(silent) as address:
        with pytest.raises(MemberUnreachable, match=r"no answer within 0\.1 s"):
            await members.ask(address, "/", seconds=0.1)


@pytest.mark.parametrize(("token", "why"), [("", "isn't set"), ("a-weak-one", "isn't one")])
async def test_a_node_without_a_management_token_is_told_so_and_ends(
    members: MembersClient, monkeypatch: pytest.MonkeyPatch, token: str, why: str
) -> None:
    monkeypatch.setenv("VOLSTORE_TOKEN", token)

    async def deny(request: BaseRequest) -> web.Response:
        return web.Response(status=403, text="Permission denied")

    async with served(deny) as address:
        with pytest.raises(LogError, match=f"Permission denied; VOLSTORE_TOKEN must be .* management token, and {why}"):
            await learn_cluster([address], members)
