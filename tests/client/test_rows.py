"""The client's types have the fields of the API's answers, and a volume can be registered again."""

from copy import replace

import pytest
from msgspec import structs

from tests.registry.http.conftest import api as api
from tests.registry.http.conftest import volume
from volstore.client import Client, Connection, Event, EventLine, FieldChange, Missed, Planned, Volume
from volstore.registry.api.events import lines
from volstore.registry.api.volumes import planning, views

CAPABLE = {
    "AccessMode": "",
    "AttachmentMode": "",
    "RequestedCapabilities": [
        {"AccessMode": mode, "AttachmentMode": "file-system"}
        for mode in ("multi-node-multi-writer", "single-node-writer")
    ],
}
RICH = CAPABLE | {
    "Secrets": {"key": "k"},
    "MountOptions": {"FSType": "ext4", "MountFlags": ["password=p"]},
    "Parameters": {"a": "b"},
    "Context": {"c": "d"},
    "Meta": {"owner": "shop"},
    "RequestedCapacityMin": 10,
    "RequestedCapacityMax": 20,
    "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}]},
    "SnapshotID": "s",
}


@pytest.fixture
async def client(api):
    await api.do("PUT", "/v1/plugin/csi/plugin-id1")
    async with Client(Connection(api.url)) as one:
        yield one


def names(view):
    return {field.encode_name for field in structs.fields(view)}


@pytest.mark.parametrize(
    ("shape", "view"),
    [
        (Event, lines.EventView),
        (EventLine, lines.LineView),
        (Missed, lines.MissedView),
        (Planned, planning.PlannedView),
        (FieldChange, planning.ChangedFieldView),
    ],
)
def test_a_type_has_the_fields_of_its_answer(shape, view):
    assert shape.__annotations__.keys() == names(view)


def test_a_volume_lacks_only_the_fields_that_repeat_others_or_are_constant():
    left_out = {"Allocations", "ReadAllocs", "WriteAllocs", "Version", "ResourceExhausted"}
    assert (names(views.AttachedVolumeView) | names(views.VolumeItem)) - names(Volume) == left_out


@pytest.mark.parametrize("fields", [{}, CAPABLE, RICH])
async def test_a_volume_that_is_registered_again_stays_as_it_is(api, client, fields):
    index = (await client.register(volume("v", **fields))).index
    stored, read = api.registry.state.volume("default", "v"), await client.read(Volume, "v")
    await client.register(read, cas=index)
    assert api.registry.state.volume("default", "v") == stored
    async with client.claim_as("v", "web") as claim:
        assert [row["Action"] for row in await client.plan(claim.volume)] == ["none"]
    await client.register(replace(read, meta={"new": "label"}))
    changed = api.registry.state.volume("default", "v")
    assert (changed.meta, changed.secrets, changed.mount_options) == (
        {"new": "label"},
        stored.secrets,
        stored.mount_options,
    )


async def test_the_row_of_a_list_is_not_registered(client):
    await client.register(volume("v", **CAPABLE))
    with pytest.raises(ValueError, match=r"use read\(Volume, 'v'\)"):
        await client.register(*await client.find(Volume))


async def test_warnings_reach_the_caller(api, client):
    await client.register(volume("v"))
    heard = []
    async with Client(Connection(api.url), warn=heard.append) as warned:
        done = await warned.register(volume("w", ExternalID="v", Owner="ana"))
    assert heard == done.warnings
    assert [("the same disk" in text, '"Owner"' in text) for text in heard] == [(False, True), (True, False)]


async def test_events_go_on_where_a_list_ends(client):
    await client.register(volume("a"), volume("b"))
    rows = await client.find(Volume, per_page="1")
    await client.deregister("a")
    stream = client.events("CSIVolume", index=rows.events_from)
    (event,) = (await anext(stream))["Events"]
    await stream.aclose()
    assert (event["Type"], Volume.read(event["Payload"]["Volume"]).id) == ("CSIVolumeDeregistered", "a")
