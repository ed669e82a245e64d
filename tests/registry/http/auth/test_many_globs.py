"""Many globs meet many namespaces once, and in slices, whatever the route."""

import asyncio
from collections import Counter

import pytest

from tests.process.agents import until
from tests.registry.api.events.listening import listen
from tests.registry.http.guarded import EVERYWHERE, make_token, served, with_token
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import PutAclPolicy
from volstore.registry.core.acl.globs import Globs
from volstore.registry.core.namespaces.commands import PutNamespace

SECRET = "33333333-3333-3333-3333-333333333333"
NAMESPACES = 1100
RULES = "".join(f'namespace "*m{n}-*" {{ policy = "read" }}\n' for n in range(990, 1000))


@pytest.fixture
async def api():
    async for one in served():
        for number in range(NAMESPACES):
            one.registry.apply(PutNamespace(f"team{number}-prod"))
        make_token(one, SECRET, RULES)
        yield one


@pytest.fixture
async def matches(monkeypatch):
    """The names that were matched in each turn of the loop, with the shortest slices."""
    monkeypatch.setattr("volstore.registry.http.auth.rights.SLICE", 0.0)
    monkeypatch.setattr("volstore.registry.http.limits.scheduler.FairQueue.wait", lambda *_: asyncio.sleep(0))
    counted, turn, matching = Counter(), [0], Globs.matching

    def next_turn():
        turn[0] += 1

    def count(self, name):
        counted[turn[0]] += 1
        asyncio.get_running_loop().call_soon(next_turn)
        return matching(self, name)

    monkeypatch.setattr(Globs, "matching", count)
    return counted


def put_policy(api, name):
    assert api.registry.apply(PutAclPolicy(name, "", RULES, parse_policy(RULES))).status == 200


@pytest.mark.parametrize(
    ("path", "body"),
    [
        (EVERYWHERE, None),
        ("/v1/volumes?type=host&namespace=*", None),
        ("/v1/volumes/history?namespace=*", None),
        ("/v1/allocations?namespace=*", None),
        ("/v1/namespaces", None),
        ("/v1/search?namespace=*", {"Prefix": "t", "Context": "all"}),
        ("/v1/search/fuzzy?namespace=*", {"Text": "team", "Context": "all"}),
    ],
)
async def test_a_read_matches_each_namespace_once_and_lets_the_loop_go_on(api, matches, path, body):
    for _ in range(2):
        status, _, answer = await api.do("POST" if body else "GET", path, json=body, **with_token(SECRET))
        assert status == 200, answer
        put_policy(api, "of-others")
    assert NAMESPACES <= matches.total() <= NAMESPACES + 5
    assert max(matches.values()) <= 2


async def test_so_do_waiting_readers_after_a_change_of_their_policy(api, matches):
    waiting = asyncio.create_task(api.get(f"{EVERYWHERE}&index={api.registry.state.index}", **with_token(SECRET)))
    async with listen(api, "topic=Namespace&namespace=*", **with_token(SECRET)) as stream:
        await until(lambda: len(api.registry.watch))
        put_policy(api, f"p-{SECRET[:8]}")
        index = api.registry.apply(PutNamespace("team999-new")).index
        assert (await waiting)[0] == 200
        while (await stream.told())["Index"] != index:
            pass
    assert max(matches.values()) <= 2
