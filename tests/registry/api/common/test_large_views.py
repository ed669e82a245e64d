"""An object that shows many other rows is rendered in slices, once for equal callers, and looks the same."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from tests.registry.core.machine import put_managed_node
from tests.registry.http.conftest import Api, stub, volume
from tests.registry.http.guarded import MANAGEMENT, client, served, with_token
from volstore.registry.api.common import large_views
from volstore.registry.core.nodes.rows import Fingerprint, Node
from volstore.registry.http import toolkit
from volstore.registry.http.limits.scheduler import next_slice

SHARED = volume("v", AccessMode="multi-node-multi-writer")


async def do(api: Api, path: str, body: object = None, secret: str = MANAGEMENT) -> Any:
    status, _, answer = await api.do("PUT" if body else "GET", f"/v1/{path}", json=body, **with_token(secret))
    assert status == 200, answer
    return answer


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        await do(one, "volumes", SHARED)
        for id, mode in zip("dbca", ("read", "write") * 2, strict=True):
            await do(one, f"allocation/{id}", stub(id, NodeID="n1", Other=["x" * 50_000] * 2))
            await do(one, "volume/csi/v/claim", {"AllocationID": id, "Mode": mode})
        yield one


@pytest.fixture
def slices() -> Iterator[AsyncMock]:
    with patch.object(toolkit, "next_slice", side_effect=next_slice) as counted:
        yield counted


async def test_a_crowded_volume_is_rendered_in_slices_once_until_it_changes(api: Api, slices: AsyncMock) -> None:
    first, second = await asyncio.gather(do(api, "volume/csi/v"), do(api, "volume/csi/v"))
    await do(api, "volumes", volume("other"))
    assert first == second == await do(api, "volume/csi/v")
    assert slices.call_count == 4
    with patch.object(large_views, "AT_ONCE_BYTES", 10**9):
        assert repr(await do(api, "volume/csi/v")) == repr(first)
    await do(api, "allocation/a", stub("a", NodeID="n1", Other="new"))
    assert (await do(api, "volume/csi/v"))["Allocations"][2]["Other"] == "new"


async def test_a_shared_answer_shows_no_allocations_to_a_caller_without_the_right(api: Api) -> None:
    reader = client(api, 1, 'namespace "default" { capabilities = ["csi-read-volume"] }')
    assert len((await do(api, "volume/csi/v"))["Allocations"]) == 4
    seen = await do(api, "volume/csi/v", secret=reader)
    assert (seen["Allocations"], list(seen["ReadClaims"])) == ([], ["c", "d"])


async def test_a_short_register_gets_no_huge_answer_and_is_told_so(api: Api) -> None:
    answer = await do(api, "volumes", {"Volumes": [SHARED]})
    assert [(one["Allocations"], one["AccessMode"]) for one in answer["Volumes"]] == [([], SHARED["AccessMode"])]
    assert "no room for claims" in answer["Warnings"]


async def test_a_plugins_instances_are_rendered_in_slices(api: Api, slices: AsyncMock) -> None:
    for id in "cab":
        api.registry.apply(put_managed_node(Node(id=id, node_plugins={"p": Fingerprint(healthy=True, alloc_id=id)})))
    answer = await do(api, "plugin/csi/p")
    assert list(answer["Nodes"]) == [one["ID"] for one in answer["Allocations"]] == list("abc")
    assert slices.call_count == 3
