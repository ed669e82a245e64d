"""The two forms of a volume, with top-level modes and with capabilities; registers that only create; large batches."""

import json
import re
from dataclasses import replace
from io import BytesIO

import pytest

from tests.registry.http.conftest import SETTINGS, Api, serve, stub, volume
from tests.registry.http.guarded import MANAGEMENT, client, served, with_token
from volstore.registry.core.namespaces.commands import PutNamespace

V = "/v1/volume/csi/v"
MODES = {"AccessMode": "multi-node-multi-writer", "AttachmentMode": "file-system"}
OFFERED = {"AccessMode": "", "AttachmentMode": "", "RequestedCapabilities": [MODES]}
ZONE_A, ZONE_B = [{"Segments": {"zone": "a"}}], [{"Segments": {"zone": "b"}}]
ONLY_NEW = {"If-None-Match": "*"}


@pytest.fixture
async def ready(api: Api):
    await api.report_node()
    await api.allocate("a1")
    return api


@pytest.fixture
async def guarded():
    async for api in served():
        yield api


async def read(api: Api):
    return (await api.get(V))[2]


async def warnings(api: Api, given, query=""):
    status, _, answer = await api.do(
        "PUT", f"/v1/volumes{query}", json=given if "Volumes" in given else {"Volumes": [given]}
    )
    assert status == 200, answer
    return answer["Warnings"]


@pytest.mark.parametrize(("form", "mode"), [({}, MODES["AccessMode"]), (OFFERED, "")])
async def test_an_unused_volume_shows_top_level_modes_alone(ready: Api, form, mode):
    await ready.register("v", **form)
    for _ in range(2):
        _, _, (listed,) = await ready.get(f'/v1/volumes?type=csi&filter=AccessMode=="{mode}"')
        assert (listed["AccessMode"], (await read(ready))["AccessMode"]) == (mode, mode)
        assert (await ready.claim("v", "a1"))[1]["AccessMode"] == MODES["AccessMode"]
        assert (await ready.claim("v", "a1", "release"))[1]["AccessMode"] == mode
        ready.registry.restore()


CHANGES = {
    "Name": ("old", "new"),
    "Parameters": ({"a": "1"}, {"b": "2"}),
    "SnapshotID": ("s1", "s2"),
    "CloneID": ("c1", "c2"),
    "RequestedTopologies": ({"Required": ZONE_A, "Preferred": []}, {"Required": ZONE_B, "Preferred": []}),
}


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        *((name, *values) for name, values in CHANGES.items()),
        ("Topologies", ZONE_A, ZONE_B),
        ("Topologies", ZONE_A, []),
        ("Context", {"a": "1"}, {}),
        ("Parameters", {"a": "1"}, {}),
        ("AccessMode", "single-node-writer", "multi-node-reader-only"),
    ],
)
@pytest.mark.parametrize("sent_back", [False, True])
async def test_an_unused_volume_with_top_level_modes_takes_what_is_given(ready: Api, name, old, new, sent_back):
    await ready.register("v", **{name: old})
    again = {**(await read(ready) if sent_back else volume("v")), name: new}
    assert await warnings(ready, again) == ""
    shown = await read(ready)
    assert (shown[name], bool(shown["AccessMode"])) == (new, True)
    assert shown["RequestedCapabilities"] == [{mode: shown[mode] for mode in MODES}]


@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.parametrize("in_use", [False, True])
async def test_these_fields_stay_with_capabilities_and_in_use(ready: Api, name, in_use):
    (old, new), form = CHANGES[name], {} if in_use else OFFERED
    await ready.register("v", **form, **{name: old})
    if in_use:
        await ready.claim("v", "a1")
    assert (await ready.do("PUT", V, json=volume("v", **form, **{name: new})))[0] == 409
    assert (await read(ready))[name] == old


async def test_the_disk_of_a_volume_never_changes(ready: Api):
    await ready.register("v")
    assert (await ready.do("PUT", V, json=volume("v", ExternalID="other")))[0] == 409


async def test_topologies_follow_a_new_request(ready: Api):
    for zone in (ZONE_A, ZONE_B):
        await ready.register("v", RequestedTopologies={"Required": zone})
        assert (await read(ready))["Topologies"] == zone


@pytest.mark.parametrize(
    ("name", "given", "shown"),
    [
        ("RequestedTopologies", {"Required": []}, {"Required": [], "Preferred": None}),
        ("RequestedTopologies", {"required": ZONE_A, "preferred": []}, {"Required": ZONE_A, "Preferred": []}),
        ("RequestedTopologies", {"Required": ZONE_A}, {"Required": ZONE_A, "Preferred": None}),
        ("MountOptions", {"MountFlags": []}, {"FSType": "", "MountFlags": []}),
        ("MountOptions", {"FSType": "xfs", "MountFlags": []}, {"FSType": "xfs", "MountFlags": []}),
        ("MountOptions", {"FSType": "xfs"}, {"FSType": "xfs", "MountFlags": None}),
    ],
)
async def test_an_empty_list_reads_back_as_one(ready: Api, name, given, shown):
    for _ in range(2):
        await ready.register("v", **OFFERED, **{name: given})
        ready.registry.restore()
        assert (await read(ready))[name] == shown


async def test_a_volume_with_top_level_modes_has_both_lists_of_its_request(ready: Api):
    await ready.register("v", RequestedTopologies={"Required": ZONE_A})
    assert (await read(ready))["RequestedTopologies"] == {"Required": ZONE_A, "Preferred": []}


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"ID": "-v"}, "its ID begins with a dash"),
        ({"SnapshotID": "s", "CloneID": "c"}, "both SnapshotID and CloneID"),
        ({"ExternalID": "é" * 65}, "ExternalID has 130 bytes, and CSI allows 128"),
        ({"Secrets": {"key": "x" * 6000}}, "Secrets has 6003 bytes, and CSI allows 4096"),
        ({"Context": {"k": "x" * 4096}}, "Context has 4097 bytes"),
        ({"MountOptions": {"MountFlags": ["x" * 3000] * 2}}, "MountFlags has 6000 bytes"),
        ({"Secrets": {"bad key!": "x"}}, "a key of its Secrets"),
    ],
)
async def test_a_register_warns_of_what_may_fail_later(ready: Api, fields, text):
    said = await warnings(ready, volume("v", **fields))
    assert (said.startswith("1 warning"), text in said, "bad key" in said) == (True, True, False)


async def test_a_register_warns_where_the_first_release_did_otherwise(ready: Api):
    ready.registry.apply(PutNamespace("prod"))
    said = await warnings(ready, volume("v", Namespace="default", Context={"a": "b"}), "?namespace=prod")
    assert 'it is in namespace "default", which it names itself, and not in "prod"' in said
    assert "keeps what wasn't given: Context" in await warnings(ready, volume("v"))
    _, headers, _ = await ready.do("PUT", "/v1/allocations", json={"Allocations": [stub("a2"), stub("")]})
    assert headers["X-Volstore-Warning"] == "1 allocation(s) of this report were not stored: see Refused"


@pytest.mark.parametrize("path", ["volumes", "plugins"])
async def test_an_unknown_type_has_no_rows(ready: Api, path):
    await ready.register("v")
    status, headers, listed = await ready.get(f"/v1/{path}?type=other")
    assert (status, listed, 'of type "other"' in headers["X-Volstore-Warning"]) == (200, [], True)


async def test_a_register_that_must_only_create_changes_nothing_that_exists(ready: Api):
    assert (await ready.do("PUT", V, json=volume("v"), headers=ONLY_NEW))[0] == 200
    batch = {"Volumes": [volume("w"), volume("v", Name="other")]}
    status, _, text = await ready.do("PUT", "/v1/volumes", json=batch, headers=ONLY_NEW)
    assert (status, text.startswith("volume v already exists")) == (412, True)
    assert [(row["ID"], row["Name"]) for row in (await ready.get("/v1/volumes?type=csi"))[2]] == [("v", "v")]


async def test_a_repeated_request_is_not_refused_for_the_volume_that_it_made(ready: Api):
    headers = {**ONLY_NEW, "Idempotency-Key": "k"}
    assert [(await ready.do("PUT", V, json=volume("v"), headers=headers))[0] for _ in range(2)] == [200, 200]


async def test_a_strict_server_refuses_every_existing_id():
    async for api in serve(replace(SETTINGS, strict_register=True)):
        await api.report_node()
        asked = [("", {}), ("", {}), ("?keep_secrets=true", {}), ("", ONLY_NEW)]
        answers = [await api.do("PUT", V + query, json=volume("v"), headers=headers) for query, headers in asked]
        assert [status for status, _, _ in answers] == [200, 409, 409, 412]


async def put_many(api: Api, name, rows, **options):
    body = BytesIO(json.dumps({name: rows}).encode())
    return (await api.do("PUT", f"/v1/{name.lower()}", data=body, **options))[::2]


@pytest.mark.parametrize(("count", "context", "refused"), [(1001, {}, 400), (800, {"a": "x" * 1500}, 413)])
async def test_a_batch_that_is_too_large_for_one_write_is_refused(ready: Api, count, context, refused):
    rows = [{"ID": f"v{n}", "PluginID": "plugin-id1", **MODES, "Context": context} for n in range(count)]
    status, text = await put_many(ready, "Volumes", rows)
    assert (status, ready.registry.state.volume_count()) == (refused, 0)
    most = int(re.search(r"(\d+) (are taken|at once)", text)[1])
    index = ready.registry.state.index
    assert (await put_many(ready, "Volumes", rows[:most]))[0] == 200
    assert (ready.registry.state.index, ready.registry.state.volume_count()) == (index + 1, most)


@pytest.mark.usefixtures("no_wait_for_a_leader")
async def test_a_large_batch_that_stops_says_how_far_it_came(ready: Api, monkeypatch):
    submit = ready.registry.submit

    async def once(*arguments):
        outcome = await submit(*arguments)
        ready.registry.cut_off = True
        return outcome

    monkeypatch.setattr(ready.registry, "submit", once)
    status, text = await put_many(ready, "Allocations", [stub(f"b{n}") for n in range(1001)])
    stored = len(list(ready.registry.state.allocations("b")))
    assert (status, f"its first {stored} rows are done" in text) == (503, True)


async def test_a_large_report_stores_all_sound_allocations(ready: Api):
    await ready.register("v")
    await ready.claim("v", "a1")
    rows = [stub(f"b{n}") for n in range(1001)]
    status, answer = await put_many(
        ready, "Allocations", [stub("odd", ClientStatus="odd"), *rows, stub("a1", JobID="x")]
    )
    assert (status, answer["Stored"]) == (200, [row["ID"] for row in rows])
    assert [one["ID"] for one in answer["Refused"]] == ["odd", "a1"]


async def test_not_even_management_sends_more_volumes_than_one_write_takes(guarded: Api):
    rows = [volume(f"v{n}") for n in range(1001)]
    assert (await put_many(guarded, "Volumes", rows, **with_token(MANAGEMENT)))[0] == 400


async def test_no_other_error_of_a_read_looks_like_a_404(guarded: Api):
    blind = with_token(client(guarded, 1, 'plugin { policy = "read" }'))
    for query, refused in (("namespace=team-404", 403), ("index=x404", 400)):
        status, _, text = await guarded.get(f"{V}?{query}", **blind)
        assert (status, "404" in text) == (refused, False)


async def test_a_controller_that_attaches_nothing_shows_and_no_mount_needs_it(api: Api):
    seen = {"Healthy": True, "RequiresControllerPlugin": True}
    node = {"CSINodePlugins": {"plugin-id1": seen}, "CSIControllerPlugins": {"plugin-id1": {**seen, "Healthy": False}}}
    assert (await api.do("PUT", "/v1/node/node-1", json=node))[0] == 200
    await api.register("v")
    api.registry.restore()
    (plugin,), (listed,) = (await api.get("/v1/plugins?type=csi"))[2], (await api.get("/v1/volumes?type=csi"))[2]
    for shown in (plugin, (await api.get("/v1/plugin/csi/plugin-id1"))[2], listed, await read(api)):
        assert (shown["ControllerRequired"], shown["Schedulable"]) == (True, True)


@pytest.mark.parametrize("order", [1, -1])
async def test_a_top_level_mode_that_other_capabilities_widen_is_warned_of(ready: Api, order):
    single = MODES | {"AccessMode": "single-node-writer"}
    given = volume("v", **single, RequestedCapabilities=[MODES, single][::order])
    assert 'mode "single-node-writer" is ignored' in await warnings(ready, given)
    assert await warnings(ready, volume("w", **single, RequestedCapabilities=[single])) == ""
    assert (await ready.do("PUT", f"{V}/claim", json={"AllocationID": "a1", "Mode": "write"}))[0] == 200
    assert await warnings(ready, await read(ready)) == ""


@pytest.mark.parametrize("ids", [["v"], ["v", "w"]])
async def test_a_volume_without_modes_is_told_of_the_capability_block(api: Api, ids):
    """Nomad's command line sends this for a file that has `access_mode` at its top."""
    volumes = [{"ID": id, "PluginID": "plugin-id1", "AccessMode": "", "AttachmentMode": ""} for id in ids]
    status, _, text = await api.do("PUT", "/v1/volume/csi/v", json={"Volumes": volumes})
    assert status == 400
    assert text.startswith("validation: missing access mode, missing attachment mode; ")
    assert text.count("into a capability block") == 1
