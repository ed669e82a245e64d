"""Classes over HTTP: what is stored, what is hidden, and who may see and change them."""

import json

import pytest

from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, served, with_token
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import PutAclPolicy

FAST = {
    "PluginID": "plugin-id1",
    "Parameters": {"type": "ssd"},
    "Secrets": {"key": "hush"},
    "MountOptions": {"FSType": "ext4", "MountFlags": ["password=hush"]},
    "Topologies": {"Required": [{"Segments": {"zone": "a"}}]},
    "DefaultSize": 10,
    "MaxSize": 100,
    "Owner": "999",
    "Mode": "0750",
    "SnapshotSchedule": {"Every": "6h", "Keep": "7d"},
}


@pytest.fixture
async def guarded():
    async for api in served():
        yield api


async def test_a_class_is_made_read_and_removed_and_never_shows_a_secret(api):
    assert (await api.do("PUT", "/v1/class/fast", json=FAST))[0] == 200
    read, listed = (await api.get("/v1/class/fast"))[2], (await api.get("/v1/classes"))[2]
    assert listed == [read]
    assert "hush" not in json.dumps(read) + repr(api.registry.state.classes.get("fast"))
    assert read["SecretKeys"] == ["key"]
    assert read["Capabilities"] == [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
    assert read["SnapshotSchedule"] == {"Every": "6h0m0s", "Keep": "168h0m0s"}
    assert (await api.do("DELETE", "/v1/class/fast"))[0] == 200
    assert (await api.get("/v1/class/fast"))[0] == (await api.do("DELETE", "/v1/class/fast"))[0] == 404


async def test_a_put_with_cas_is_refused_if_the_class_has_changed_or_gone_since(api):
    await api.do("PUT", "/v1/class/fast", json=FAST)
    path = f"/v1/class/fast?cas={(await api.get('/v1/class/fast'))[2]['ModifyIndex']}"
    assert (await api.do("PUT", path, json=FAST | {"MaxSize": 200}))[0] == 200
    assert (await api.do("PUT", path, json=FAST | {"MaxSize": 300}))[0] == 409
    assert (await api.get("/v1/class/fast"))[2]["MaxSize"] == 200
    await api.do("DELETE", "/v1/class/fast")
    assert (await api.do("PUT", path, json=FAST))[0] == 409
    assert (await api.do("PUT", "/v1/class/fast?cas=soon", json=FAST))[0] == 400


async def test_what_was_read_can_be_written_back_and_changes_nothing(api):
    await api.do("PUT", "/v1/class/fast", json=FAST)
    before = api.registry.state.classes.get("fast")
    assert (await api.do("PUT", "/v1/class/fast", json=(await api.get("/v1/class/fast"))[2]))[0] == 200
    assert api.registry.state.classes.get("fast") == before
    assert (await api.do("PUT", "/v1/class/fast", json={**FAST, "Secrets": {}}))[0] == 200
    assert api.registry.state.classes.get("fast").secrets == {}


async def test_secrets_serve_only_the_default_namespace_unless_the_class_names_others(api):
    for name, body in (("open", {"PluginID": "p"}), ("secret", FAST), ("teams", {**FAST, "Namespaces": ["team-*"]})):
        await api.do("PUT", f"/v1/class/{name}", json=body)
    for namespace, names in (("default", ["open", "secret"]), ("team-a", ["open", "teams"]), ("prod", ["open"])):
        assert [one["Name"] for one in (await api.get(f"/v1/classes?namespace={namespace}"))[2]] == names


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        ({"PluginID": ""}, "missing plugin id"),
        ({"Name": "other"}, "not the one in the path"),
        ({"DefaultSize": 101}, "above the largest"),
        ({"MaxSize": -1}, "out of range"),
        ({"Owner": "a b"}, 'invalid owner "a b"'),
        ({"Group": "4294967295"}, "invalid group"),
        ({"Mode": "0790"}, "invalid mode"),
        ({"Failover": "auto"}, "one of: manual, automatic"),
        ({"Prefix": "a/b"}, "invalid prefix"),
        ({"Namespaces": ["a b"]}, "invalid namespace"),
        ({"Capabilities": [{"AccessMode": "rw", "AttachmentMode": "file-system"}]}, 'unknown access mode "rw"'),
        ({"Capabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "block-device"}]}, "file system's"),
        ({"Topologies": {"Required": [{}]}}, "missing its segments"),
        ({"MountOptions": {"MountFlags": ["[REDACTED]"]}}, "give the flags themselves"),
        ({"SnapshotSchedule": {"Every": "6h"}}, "(keep)"),
        ({"SnapshotSchedule": {"Keep": "6h"}}, "(every)"),
        ({"SnapshotSchedule": {"Every": "1m", "Keep": "7d"}}, "more than 1000"),
        ({"Secret": {"a": "b"}}, "Secret"),
    ],
)
async def test_a_bad_class_is_refused_with_its_fault(api, change, fault):
    status, _, text = await api.do("PUT", "/v1/class/fast", json=FAST | change)
    assert (status, fault in text, "hush" in text) == (400, True, False), text
    assert not api.registry.state.classes


async def test_no_name_has_the_prefixes_of_two_classes(api):
    async def put(name, prefix):
        return (await api.do("PUT", f"/v1/class/{name}", json={"PluginID": "p", "Prefix": prefix}))[0]

    assert [await put("a", "db-"), await put("a", "db"), await put("b", "db-x"), await put("b", "d")] == [
        200,
        200,
        409,
        409,
    ]
    assert [await put("b", "web"), await put("c", "")] == [200, 200]


async def test_callers_and_nodes_see_the_classes_of_their_namespaces_and_change_none(guarded):
    async def seen(secret):
        status, _, listed = await guarded.get("/v1/classes", **with_token(secret))
        return [one["Name"] for one in listed] if status == 200 else status

    for name in ("prod", "test"):
        await guarded.do("PUT", f"/v1/class/{name}", json={**FAST, "Namespaces": [name]}, **with_token(MANAGEMENT))
    writer = client(guarded, 1, 'namespace "prod" { policy = "write" }\nplugin { policy = "write" }')
    assert await seen(MANAGEMENT) == ["prod", "test"]
    assert await seen(writer) == ["prod"]
    assert await seen(client(guarded, 2, 'node { policy = "read" }')) == 403
    assert [(await guarded.get(f"/v1/class/{name}", **with_token(writer)))[0] for name in ("prod", "test")] == [
        200,
        403,
    ]
    assert (await guarded.do("PUT", "/v1/class/prod", json=FAST, **with_token(writer)))[0] == 403
    assert (await guarded.do("DELETE", "/v1/class/prod", **with_token(writer)))[0] == 403
    assert await seen(NODE_SECRET) == []
    rules = 'namespace "test" { capabilities = ["csi-mount-volume"] }'
    guarded.registry.apply(PutAclPolicy("node-n1", "", rules, parse_policy(rules)))
    assert await seen(NODE_SECRET) == ["test"]
