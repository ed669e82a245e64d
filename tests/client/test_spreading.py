"""Clients that read much spread over the ready voters that they were given."""

import asyncio
import random

import pytest

from volstore.client import Client, Connection, members
from volstore.client.exchange import Answer
from volstore.client.over_aiohttp import OverAiohttp
from volstore.protocol.probes import CLUSTER_HEADER, READY, Lineage

A, B, C = (f"http://127.0.0.{number}:4646" for number in (1, 2, 3))


class Servers(OverAiohttp):
    """Answers every request itself, and notes the server of the last read."""

    def __init__(self, learners=(), unready=()):
        super().__init__(None)
        self._learners, self._unready, self.last = learners, unready, ""

    async def send(self, server, request):
        await asyncio.sleep(0)
        if request.target.startswith("/v1/regions"):
            self.last = server
        status = 403 if request.target.startswith(members.MEMBERS) else 200
        if request.target == READY and server in self._unready:
            status = 503
        lineage = Lineage("c", "c", 0, server in self._learners)
        return Answer(server, status, {"Server": "volstore", CLUSTER_HEADER: lineage.header()}, b"[]")


async def ends_of_clients(reads=10, patience=30, parameters=frozendict(), **kinds):
    found = set()
    for _ in range(15):
        servers = Servers(**kinds)
        async with Client(Connection(f"{A},{B},{C}"), patience=patience, transport=servers) as client:
            for _ in range(reads):
                await client.request("GET", "/v1/regions", dict(parameters))
        found.add(servers.last)
    return found


@pytest.mark.parametrize(
    ("case", "ends"),
    [
        ({}, {A, B, C}),
        ({"learners": [B]}, {A, C}),
        ({"unready": [C]}, {A, B}),
        ({"learners": [A, B, C]}, {A}),
        ({"reads": 4}, {A}),
        ({"patience": 0}, {A}),
        ({"parameters": {"stale": "true"}}, {A}),
    ],
)
async def test_where_clients_end_up(case, ends, monkeypatch):
    monkeypatch.setattr(members, "SPREAD_AFTER", 5)
    monkeypatch.setattr(members, "random", random.Random(1))
    assert await ends_of_clients(**case) == ends
