"""The agent's requests find a member that answers."""

from __future__ import annotations

import asyncio

import pytest

from volstore.client import Answer, Unreachable
from volstore.client.exchange import Request
from volstore.client.over_streams import OverStreams
from volstore.node.identity import Identity
from volstore.node.registry import Registry


@pytest.mark.parametrize("status", [0, 429, 503])
async def test_requests_that_fail_together_skip_no_member(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    async def send(self: OverStreams, server: str, request: Request) -> Answer:
        await asyncio.sleep(0)
        if server == "http://a:1" and not status:
            raise Unreachable("it may have arrived")
        return Answer(server, status if server == "http://a:1" else 200, {}, b"")

    monkeypatch.setattr(OverStreams, "send", send)
    async with Registry(
        ("http://a:1", "http://b:1"), Identity(id="n", secret="s"), tls=None, token_file=None
    ) as registry:
        answers = await asyncio.gather(registry.ask("PUT", "/"), registry.ask("PUT", "/"))
    assert [one.server for one in answers] == ["http://b:1"] * 2
