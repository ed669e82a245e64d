"""`claim_as` leaves no claim behind, and never ends another holder's claim."""

import asyncio
import json

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.conftest import api as api
from volstore.client import Client, Connection, HttpError, SyncClient, Unreachable, Volume
from volstore.client.over_aiohttp import OverAiohttp


@pytest.fixture
async def client(api: Api):
    await api.do("PUT", "/v1/plugin/csi/plugin-id1")
    await api.register("v", AccessMode="single-node-writer")
    await api.register("shared")
    async with Client(Connection(api.url)) as one:
        yield one


async def writers(client, id="v"):
    return [(claim.holder, claim.number) for claim in (await client.read(Volume, id)).write_claims.values()]


class Mishap(OverAiohttp):
    """Calls `happen` in the first request with this mode, before or after the server has executed the request."""

    def __init__(self, mode, happen, *, executed):
        super().__init__(None)
        self.mode, self.happen, self.executed = mode, happen, executed

    async def send(self, server, request):
        if not request.body or json.loads(request.body).get("Mode") != self.mode:
            return await super().send(server, request)
        self.mode = ""
        answer = await super().send(server, request) if self.executed else None
        await self.happen()
        return answer


async def test_a_block_holds_the_volume_also_against_a_copy_of_its_program(client):
    async with client.claim_as("v", "web") as claim:
        assert (claim.holder, claim.number, claim.volume.external_id) == ("web", 1, "v")
        with pytest.raises(HttpError) as refused:
            async with client.claim_as("v", "web"):
                pytest.fail("it holds nothing")
        assert refused.value.reason == "taken"
        assert await writers(client) == [("web", 1)]
    assert await writers(client) == []


async def test_a_holder_learns_of_a_takeover_and_leaves_its_successor_alone(client):
    earlier = client.claim_as("v", "web", on_lost=lambda: None)
    await earlier.__aenter__()
    async with client.claim_as("v", "web", take_over=True):
        with pytest.raises(HttpError, match="taken away") as lost:
            await earlier.__aexit__(None, None, None)
        assert (lost.value.status, hasattr(lost.value, "__notes__")) == (404, False)
        assert await writers(client) == [("web", 2)]


@pytest.mark.parametrize("patience", [0, 30])
@pytest.mark.parametrize("executed", [False, True])
@pytest.mark.parametrize("during", ["write", "block", "release"])
async def test_a_cancellation_leaves_no_claim(api, client, during, executed, patience):
    reached = asyncio.Event()

    async def hang():
        reached.set()
        await asyncio.Event().wait()

    async def hold():
        async with slow.claim_as("shared", "web"):
            if during == "block":
                await hang()

    async with Client(
        Connection(api.url), patience=patience, transport=Mishap(during, hang, executed=executed)
    ) as slow:
        await slow.read(Volume, "shared")
        holding = asyncio.create_task(hold())
        await reached.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
    assert await writers(client, "shared") == []


@pytest.mark.parametrize("mode", ["write", "release"])
async def test_a_lost_answer_changes_nothing(api, client, mode):
    async def lose():
        raise Unreachable("the answer was lost")

    async with Client(Connection(api.url), transport=Mishap(mode, lose, executed=True)) as lossy:
        async with lossy.claim_as("v", "web") as claim:
            assert claim.number == 1
        assert await writers(client) == []


async def test_no_block_begins_with_a_claim_that_was_taken_away_before_its_answer(api, client):
    async def take_and_lose():
        await client.take_away("v", "web", 1)
        raise Unreachable("the answer was lost")

    async with Client(Connection(api.url), transport=Mishap("write", take_and_lose, executed=True)) as lossy:
        with pytest.raises(HttpError, match="taken away at once"):
            async with lossy.claim_as("v", "web"):
                pytest.fail("it holds nothing")


async def test_an_error_says_if_the_claim_stays(api, client):
    async def lose_the_server():
        async with Client(Connection(api.url), patience=0) as hasty, hasty.claim_as("v", "web"):
            await api.server.stop()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError) as caught:
        await lose_the_server()
    assert caught.value.__notes__[0].startswith("v may still be claimed by web: ")


async def test_the_blocking_client_does_the_same(api, client):
    def interrupted():
        with SyncClient(Connection(api.url)) as plain, plain.claim_as("v", "web") as claim:
            assert list(plain.read(Volume, "v").write_claims) == [f"web/{claim.number}"]
            raise ZeroDivisionError

    def taken_away():
        with SyncClient(Connection(api.url)) as plain, plain.claim_as("v", "web", "read") as claim:
            plain.take_away("v", "web", claim.number)

    with pytest.raises(ZeroDivisionError):
        await asyncio.to_thread(interrupted)
    assert await writers(client) == []
    with pytest.raises(HttpError, match="no claim web/2"):
        await asyncio.to_thread(taken_away)
