"""A client that follows a list by its changes has the same list as one that reads all of it."""

import asyncio
import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.registry.core.machine import node, put_managed_node
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import EVERYWHERE, MANAGEMENT, SEES_PROD, make_token, served, with_token
from tests.registry.http.registry import InProcessRegistry
from tests.registry.http.watch.changes import BEGINNING, STEPS, Restore
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.api.volumes import lists as volume_changes
from volstore.registry.api.volumes.endpoints import LIST
from volstore.registry.core.acl.commands import PutAclPolicy
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.store import tombstones
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.http.json.parameters import Parameters
from volstore.registry.http.limits.capacity import WaitersOfCallers
from volstore.registry.http.server.call import Call, Service
from volstore.registry.http.server.pipeline import Pipeline
from volstore.registry.http.server.settings import HttpSettings

LISTS = [
    "type=csi",
    "type=csi&namespace=*",
    "type=csi&prefix=a",
    "type=csi&plugin_id=p",
    "type=csi&node_id=n1",
    "type=csi&node_id=n1&plugin_id=p",
    "type=csi&filter=Schedulable+==+true",
]
Kept = dict[tuple[str, str], Any]


@given(st.lists(STEPS, min_size=1, max_size=12), st.integers(1, 4))
@settings(max_examples=60, deadline=None)
def test_changes_make_the_list_that_is_read_whole(steps: list[Command | Restore], every: int) -> None:
    asyncio.run(_follow(steps, every))


async def _follow(steps: list[Command | Restore], every: int) -> None:
    """Ask for the changes of `every` so many steps."""
    registry = InProcessRegistry()
    service = Service(registry, HttpSettings())
    pipeline = Pipeline(lambda: 0.0, WaitersOfCallers(0))

    async def ask(query: str) -> tuple[int, Any]:
        reply = await pipeline.run(LIST, Call(service, Parameters(query)))
        assert reply.json is not None
        return int(reply.headers["X-Nomad-Index"]), json.loads(reply.json.raw)

    for command in BEGINNING:
        registry.apply(command)
    index = registry.state.index
    kept = [_by_key((await ask(query))[1]) for query in LISTS]
    for number, step in enumerate(steps, 1):
        if isinstance(step, Restore):
            registry.restore()
        else:
            registry.apply(step)
        if number % every:
            continue
        for query, mine in zip(LISTS, kept, strict=True):
            _, changes = await ask(f"{query}&changes=true&index={index}&wait=1ns")
            for gone in changes["Removed"]:
                mine.pop((gone["Namespace"], gone["ID"]), None)
            mine.update(_by_key(changes["Changed"]))
            assert mine == _by_key((await ask(query))[1]), (query, step)
        index = registry.state.index


def _by_key(items: list[Any]) -> Kept:
    return {(item["Namespace"], item["ID"]): item for item in items}


async def test_only_what_moved_is_sent(api: Api) -> None:
    await api.report_node()
    index = await api.register("a", "b", "c")
    await api.register("b", Context={"tier": "gold"})
    await api.do("DELETE", "/v1/volume/csi/c")
    path = "/v1/volumes?type=csi&changes=true"
    status, headers, changes = await api.get(f"{path}&index={index}")
    assert (status, [item["ID"] for item in changes["Changed"]]) == (200, ["b"])
    assert changes["Removed"] == [{"ID": "c", "Namespace": "default"}]
    now = headers["X-Nomad-Index"]
    assert (await api.get(f"{path}&index={now}&wait=1ms"))[2] == {"Changed": [], "Removed": []}


async def test_a_change_that_comes_while_changes_are_collected_is_left_to_the_next_answer(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volume_changes, "COMPARED", 1)
    await api.report_node()
    index = await api.register("a", "b", "c")
    collecting = asyncio.create_task(volume_changes.moved(api.registry.state, VolumeQuery(), None, index - 1))
    await asyncio.sleep(0)  # it took its rows, and has others' turn
    assert not collecting.done()
    api.registry.apply(SetNodeStatus("node-1", "down"))
    found = await collecting
    plugin = found.plugins["plugin-id1"]
    assert plugin is not None
    assert (len(found.volumes), plugin.schedulable) == (3, True)


@pytest.mark.parametrize(
    "more", ["", "&index=0", "&index=5&per_page=1", "&index=5&reverse=true", "&index=5&next_token=a"]
)
async def test_a_parameter_that_makes_no_sense_with_changes_is_refused(api: Api, more: str) -> None:
    status, _, text = await api.get(f"/v1/volumes?type=csi&changes=true{more}")
    assert status == 400, text
    assert (await api.get("/v1/volumes?type=host&changes=true&index=5"))[0] == 400


async def test_an_index_that_is_forgotten_is_a_410(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tombstones, "KEPT", 2)
    await api.report_node()
    index = await api.register(*"abcd")
    for id in "abc":
        await api.do("DELETE", f"/v1/volume/csi/{id}")
    status, _, text = await api.get(f"/v1/volumes?type=csi&changes=true&index={index}")
    assert (status, text) == (
        410,
        f"changes are known from index {index + 1} on, not from {index}: read the whole list again",
    )
    assert (await api.get(f"/v1/volumes?type=csi&changes=true&index={index + 1}"))[0] == 200


async def test_changes_show_what_the_list_shows_and_rights_that_changed_are_a_410() -> None:
    secret = "33333333-3333-3333-3333-333333333333"
    async for api in served():
        make_token(api, secret, SEES_PROD)
        index = api.registry.state.index
        for namespace in ("default", "prod", "test"):
            path = f"/v1/volume/csi/of-{namespace}?namespace={namespace}"
            assert (await api.do("DELETE", path, **with_token(MANAGEMENT)))[0] == 200
        path = f"{EVERYWHERE}&changes=true&index={index}"
        _, _, seen = await api.get(path, **with_token(secret))
        assert seen == {"Changed": [], "Removed": [{"ID": "of-prod", "Namespace": "prod"}]}
        assert len((await api.get(path, **with_token(MANAGEMENT)))[2]["Removed"]) == 3
        now = 'namespace "test" { capabilities = ["csi-list-volume"] }'
        api.registry.apply(PutAclPolicy(f"p-{secret[:8]}", "", now, parse_policy(now)))
        assert (await api.get(path, **with_token(secret)))[0] == 410


@pytest.mark.parametrize(("query", "status"), [("changes=true", 410), ("changes=false", 200)])
async def test_a_client_with_an_index_that_a_recovery_lost_learns_of_it_at_once(
    api: Api, query: str, status: int
) -> None:
    api.registry.apply(put_managed_node(node()))
    lost = api.registry.state.index + 100
    api.registry.apply(NoteRecovery())
    async with asyncio.timeout(10):
        assert (await api.get(f"/v1/volumes?type=csi&{query}&index={lost}"))[0] == status
    assert (await api.get(f"/v1/volumes?type=csi&{query}&index={api.registry.state.index}&wait=1ms"))[0] == 200
