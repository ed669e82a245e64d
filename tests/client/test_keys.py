"""A busy program isn't stopped by its own Idempotency-Keys, nor by the length of its indexes."""

import asyncio
import os

import pytest

from tests.registry.http.conftest import api as api
from tests.registry.http.conftest import volume
from volstore.client import Client, Connection, HttpError, Volume
from volstore.client.keys import Key


@pytest.fixture
async def client(api):
    await api.do("PUT", "/v1/plugin/csi/plugin-id1")
    async with Client(Connection(api.url), patience=0.2) as one:
        yield one


async def test_writes_take_as_many_keys_as_are_under_way_at_once(api, client):
    async def write(id):
        for number in range(10):
            async with Client(Connection(api.url)) as own:
                await own.register(volume(id, Meta={"number": str(number)}))

    await asyncio.gather(*map(write, "abc"))
    assert len(api.registry.state.outcomes.table) <= 3
    assert [found.meta["number"] for found in await client.find(Volume)] == ["9"] * 3


async def test_a_release_is_not_refused_for_lack_of_keys(api, client, monkeypatch):
    await client.register(volume("v"))
    path, body = "/v1/volume/csi/v/claim", {"Holder": "web", "Mode": "write"}
    number = (await api.do("PUT", path, json=body))[2]["Number"]
    monkeypatch.setattr("volstore.registry.core.store.outcomes.CAPACITY", 0)
    assert (await api.do("PUT", path, json=body, headers={"Idempotency-Key": "a"}))[0] == 429
    release = body | {"Mode": "release", "Number": number}
    assert (await api.do("PUT", path, json=release, headers={"Idempotency-Key": "b"}))[0] == 200
    assert not (await client.read(Volume, "v")).write_claims


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_goes_on_with_no_series_of_its_parent():
    idle, busy = Key(), Key()
    idle.give_back()
    if not (child := os.fork()):
        busy.give_back()
        os._exit(Key().text.split(":")[1] in idle.text + busy.text)
    assert os.waitpid(child, 0)[1] == 0


async def test_a_thousand_volumes_take_cas_at_any_index(api, client):
    api.registry.state.index = 10**15
    volumes = [volume(f"v{number:04}") for number in range(1000)]
    await client.register(*volumes)
    indexes = [found.modify_index for found in await client.find(Volume)]
    labelled = [{**one, "Meta": {"a": "b"}} for one in volumes]
    with pytest.raises(HttpError) as refused:
        await client.register(*labelled, cas=[*indexes[:-1], 7])
    assert refused.value.reason == "changed"
    with pytest.raises(ValueError, match="expected 1000, got 999"):
        await client.register(*labelled, cas=indexes[1:])
    assert {row["Action"] for row in await client.plan(*labelled, cas=indexes)} == {"update"}
    await client.register(*labelled, cas=indexes)
    assert (await client.read(Volume, "v0999")).meta == {"a": "b"}


@pytest.mark.parametrize("index", [{}, {"ModifyIndex": "7"}, {"ModifyIndex": -1}, {"ModifyIndex": 2**64}])
async def test_cas_in_the_body_needs_every_index(api, client, index):
    status, _, text = await api.do("PUT", "/v1/volumes?cas=body", json={"Volumes": [volume("v", **index)]})
    assert (status, "each with a ModifyIndex" in text) == (400, True)
