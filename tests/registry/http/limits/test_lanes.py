"""An ordinary caller has little work in the log at a time, however many short requests it sends."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api, stub, volume
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, served, with_token
from volstore.registry.core.store.outcomes import Outcome
from volstore.registry.http.auth.caller import hash_secret
from volstore.registry.http.errors import ApiError, NoLeader
from volstore.registry.http.limits.capacity import Lanes
from volstore.registry.http.limits.table import COST_IN_LOG, WRITTEN_A_SECOND

WRITES = 'namespace "*" { policy = "write" }\nplugin { policy = "read" }'
LARGE = {f"k{key}": "x" * 60 for key in range(900)}
"""Four such volumes fill a lane."""
IDS = "abcde"
CLAIM = {"AllocationID": "alloc-default", "Mode": "write"}
NODE = {"Name": "n1", "SecretID": NODE_SECRET, "ManagesVolumes": True}
PLUGINS = {f"plugin-id{number}": {"Healthy": True, "NodeInfo": {"ID": "n"}} for number in range(100)}
MOUNTS = {"BootID": "b", "WorkIndex": 1, "Attachments": [{"PluginID": "p", "ExternalID": "x", "Staged": True}] * 300}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served(deadline=0.05):
        await done(one, "node/n1", {**NODE, "CSINodePlugins": PLUGINS})
        for id in IDS:
            await done(one, "volumes", volume(id, Context=LARGE))
            await done(one, f"volume/csi/{id}/claim", CLAIM)
        yield one


def is_empty(lanes: Lanes) -> bool:
    return not lanes.of_callers and not lanes._queues


async def done(api: Api, path: str, body: Any, secret: str = MANAGEMENT) -> None:
    status, _, answer = await api.do("PUT", f"/v1/{path}", json=body, **with_token(secret))
    assert status == 200, answer


@pytest.mark.parametrize(
    ("who", "method", "path", "body", "passing"),
    [
        ("token", "PUT", "volumes", volume("small"), 32),
        ("token", "PUT", "volumes", volume("a"), 4),
        ("token", "PUT", "volumes", {"Volumes": [volume(id) for id in IDS]}, 1),
        ("token", "PUT", "volumes", {"Volumes": [volume(f"new{number}") for number in range(70)]}, 1),
        ("token", "PUT", "volume/csi/a/claim", CLAIM, 4),
        ("token", "PUT", "volume/csi/a/claim", {**CLAIM, "Mode": "release"}, 4),
        ("node", "PUT", "allocation/alloc-default", stub("alloc-default", NodeID="n1"), 1),
        ("node", "DELETE", "allocation/alloc-default", None, 1),
        ("node", "PUT", "node/n1", NODE, 1),
        ("node", "PUT", "node/n1/status", {"Status": "down"}, 1),
        ("node", "PUT", "node/n1/attachments", MOUNTS, 1),
    ],
)
async def test_a_caller_has_little_work_in_the_log_and_others_pass(
    api: Api, monkeypatch: pytest.MonkeyPatch, who: str, method: str, path: str, body: Any, passing: int
) -> None:
    secret = client(api, 1, WRITES) if who == "token" else NODE_SECRET
    submit, held, go_on = api.registry.submit, [], asyncio.Event()

    async def slowly(*arguments: Any) -> Outcome:
        held.append(arguments)
        await go_on.wait()
        return await submit(*arguments)

    monkeypatch.setattr(api.registry, "submit", slowly)
    requests = [api.do(method, f"/v1/{path}", json=body, **with_token(secret)) for _ in range(passing + 2)]
    sent = list(map(asyncio.create_task, requests))
    try:
        await until(lambda: len(held) + sum(one.done() for one in sent) == len(sent))
        assert len(held) == passing
        assert [(one.result()[0], one.result()[1]["Retry-After"]) for one in sent if one.done()] == [(429, "1")] * 2
        monkeypatch.undo()
        await done(api, "volumes", volume("other"), client(api, 2, WRITES))
    finally:
        go_on.set()
        await asyncio.wait(sent)
    assert is_empty(api.server._service.lanes)


async def test_a_report_without_a_token_counts_for_the_node_whose_secret_it_has(api: Api) -> None:
    """Otherwise each further address would give that node another lane."""
    api.server._service.lanes._rate.take(f"node {hash_secret(NODE_SECRET).hex()}", 600 * WRITTEN_A_SECOND)
    assert (await api.do("PUT", "/v1/node/n1", json=NODE))[0] == 429


async def test_a_write_is_weighed_after_those_before_it() -> None:
    lanes, cost = Lanes(asyncio.get_running_loop().time), COST_IN_LOG
    leave = await lanes.enter("a", lambda: cost, 0)
    cost = 1
    second, third = (asyncio.create_task(lanes.enter("a", lambda: cost, 600)) for _ in range(2))
    await asyncio.sleep(0)
    cost = COST_IN_LOG
    leave()
    leave = await second
    await asyncio.sleep(0)
    assert lanes.of("a") == COST_IN_LOG
    leave()
    (await third)()


async def test_a_caller_that_hangs_up_still_pays_for_its_cost() -> None:
    now = 0.0
    lanes = Lanes(lambda: now)
    (await lanes.enter("a", lambda: WRITTEN_A_SECOND, 0))()
    now = 0.9
    with pytest.raises(ApiError, match="send fewer at once"):
        await lanes.enter("a", lambda: 1, 0)
    now = 1.0
    (await lanes.enter("a", lambda: 1, 0))()
    assert is_empty(lanes)


async def test_without_a_leader_a_waiting_write_does_not_blame_its_caller(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    secret, proposed, go_on = client(api, 1, WRITES), asyncio.Event(), asyncio.Event()

    async def in_vain(*arguments: Any) -> Outcome:
        proposed.set()
        await go_on.wait()
        raise NoLeader(may_happen=True)

    monkeypatch.setattr(api.registry, "submit", in_vain)
    write = partial(api.do, "PUT", "/v1/volumes", json={"Volumes": [volume(id) for id in IDS]}, **with_token(secret))
    first = asyncio.create_task(write())
    await proposed.wait()
    api.registry.cut_off = True
    status, _, text = await write()
    go_on.set()
    await first
    assert (status, text) == (503, "No cluster leader: the write was not applied")
    assert is_empty(api.server._service.lanes)
