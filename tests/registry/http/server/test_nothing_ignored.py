"""No part of a request is ignored in silence: it is named in a warning, or refused where ignoring it could harm."""

import json
from typing import Any

import pytest

from tests.registry.http.conftest import Api, stub, volume
from volstore.registry.http.json.replies import WARNING

PAYLOAD = {**volume("db"), "Namespace": "default", "Topologies": [{"foo": "bar"}]}


@pytest.fixture(autouse=True)
async def plugin(api: Api) -> None:
    await api.report_node()


@pytest.mark.parametrize("query", ["prefix=a&prefix=b", "type=csi&filter=ID+%3D%3D+a&filter=ID+%3D%3D+b"])
async def test_a_parameter_with_two_values_is_refused(api: Api, query: str) -> None:
    status, _, text = await api.get(f"/v1/volumes?{query}")
    assert (status, text.startswith("validation: the parameter"), text.endswith("is there twice")) == (400, True, True)


async def test_the_same_value_twice_is_one(api: Api) -> None:
    assert (await api.get("/v1/volumes?type=csi&type=csi"))[0] == 200


@pytest.mark.parametrize("chunked", [False, True])
async def test_a_body_where_none_is_taken_is_refused(api: Api, chunked: bool) -> None:
    """`{"DryRun": true}` would be done in earnest."""
    await api.register("db")
    headers = {"Expect": "100-continue"} if chunked else {}  # which goes the way of aiohttp's parser
    for method, path in (("PUT", "/v1/node/node-1/heartbeat"), ("DELETE", "/v1/volume/csi/db")):
        status, _, text = await api.do(method, path, data=b'{"DryRun": true}', headers=headers)
        assert (status, text) == (400, 'validation: this takes no body, and can\'t ignore its "DryRun"')
    assert (await api.get("/v1/volume/csi/db"))[0] == 200
    for nothing in (b"", b"null", b"{}"):
        assert (await api.do("PUT", "/v1/node/node-1/heartbeat", data=nothing))[0] == 200


@pytest.mark.parametrize("headers", [{}, {"Expect": "100-continue"}], ids=["plain", "aiohttp"])
async def test_a_delete_may_have_the_volume_as_its_body(api: Api, headers: dict[str, str]) -> None:
    await api.register("db")
    _, _, read = await api.get("/v1/volume/csi/db")
    for body in (PAYLOAD, {"Volumes": [PAYLOAD]}, read, {"VolumeIDs": ["db"], "Force": False}, "text"):
        await api.register("db")
        status, said, _ = await api.do("DELETE", "/v1/volume/csi/db", data=json.dumps(body), headers=headers)
        assert (status, said[WARNING]) == (200, "this takes no body, so the body is ignored")
        assert (await api.get("/v1/volume/csi/db"))[0] == 404


@pytest.mark.parametrize(
    ("body", "fault"),
    [
        ('{"ID": "other"}', 'the path names volume "db" and the body "other"'),
        ('{"Volumes": [{"ID": "db"}, {"id": "other"}]}', 'the body "other"'),
        ('{"VolumeIDs": ["other"]}', 'the body "other"'),
        ('{"ID": "db", "Namespace": "prod"}', 'for namespace "default" and its body names "prod"'),
        ('{"ID": "db", "dry_run": 1}', '"dry_run"'),
        ('{"CheckIndex": 7}', '"CheckIndex"'),
        ("dry-run=true", '"dry-run"'),
        ('{"DryRun": tr', "not JSON"),
    ],
)
async def test_a_delete_whose_body_means_something_else_is_refused(api: Api, body: str, fault: str) -> None:
    async def in_chunks() -> Any:
        yield body.encode()

    await api.register("db")
    for data in (body.encode(), in_chunks()):
        status, _, text = await api.do("DELETE", "/v1/volume/csi/db", data=data)
        assert (status, fault in text) == (400, True), text
    assert (await api.get("/v1/volume/csi/db"))[0] == 200


async def test_a_heartbeat_may_name_its_own_node(api: Api) -> None:
    assert (await api.do("PUT", "/v1/node/node-1/heartbeat", json={"NodeID": "node-1"}))[0] == 200
    assert (await api.do("PUT", "/v1/node/node-1/heartbeat", json={"NodeID": "node-2"}))[0] == 400


async def test_a_detach_is_not_widened_from_one_allocation_to_its_node(api: Api) -> None:
    status, _, text = await api.do("DELETE", "/v1/volume/csi/db/detach?node=n", json={"AllocationID": "a"})
    assert (status, "all claims on the node" in text) == (400, True)


async def test_register_and_delete_take_index_and_wait(api: Api) -> None:
    for method in ("PUT", "DELETE"):
        body = PAYLOAD if method == "PUT" else None
        status, said, _ = await api.do(method, "/v1/volume/csi/db?index=900&wait=5m", json=body)
        assert (status, WARNING in said) == (200, False)


@pytest.mark.parametrize("count", [1, 900], ids=["small", "read in turns"])
async def test_unknown_fields_of_volumes_are_named_in_the_warnings(api: Api, count: int) -> None:
    volumes = [volume(f"v{number}", Owner="ana", Größe=1) for number in range(count)]
    status, said, answer = await api.do("PUT", "/v1/volumes?_=1", json={"Volumes": volumes})
    assert (status, len(answer["Volumes"])) == (200, count)
    assert answer["Warnings"].splitlines()[:4] == [
        "2 warning(s):",
        "",
        '* the query parameter "_" means nothing here, and is ignored',
        '* the field "Owner", "Größe" is unknown, and is ignored',
    ]
    assert said[WARNING].endswith('; the field "Owner", "Gr\\xf6\\xdfe" is unknown, and is ignored')
    assert WARNING not in (await api.do("PUT", "/v1/volumes", json=volume("next")))[1]


async def test_an_answer_without_warnings_has_the_header(api: Api) -> None:
    status, said, answer = await api.do("PUT", "/v1/node/n", json={"Name": "n", "Rack": "r1", "a\r\nb": 1})
    assert (status, "Warnings" in answer) == (200, False)
    assert said[WARNING] == 'the field "Rack", "a\\r\\nb" is unknown, and is ignored'


@pytest.mark.parametrize(
    "name", ["access_mode", "Secrts", "Paramters", "Capabilities", "Mode", "DryRun", "ReadOnly", "IfAbsent", "CAS"]
)
async def test_a_near_miss_or_a_condition_in_a_volume_is_refused(api: Api, name: str) -> None:
    status, _, text = await api.do("PUT", "/v1/volume/csi/db", json=volume("db", **{name: "x"}))
    assert (status, text.startswith(f"validation: {name}: unknown field")) == (400, True)


async def test_unknown_fields_are_bounded(api: Api) -> None:
    status, _, text = await api.do("PUT", "/v1/volumes", json=volume("db", **{f"x{n}": 1 for n in range(101)}))
    assert (status, "more than 100 unknown fields" in text) == (400, True)


@pytest.mark.parametrize(
    ("target", "status"),
    [
        ("GET /v1/volume/csi/db?type=csi", 200),
        ("GET /v1/volume/csi/db?prefix=a&per_page=2&filter=x&next_token=t&reverse=true", 200),
        ("GET /v1/volumes?type=csi&_=1", 200),
        ("GET /v1/status/leader?index=900&wait=5m", 200),
        ("DELETE /v1/volume/csi/db?stale=true&reason=old", 200),
        ("GET /v1/volumes?type=csi&plugin=ebs", 400),
        ("GET /v1/volumes?type=csi&job_id=web", 400),
        ("GET /v1/volume/csi/db?Namespace=prod", 400),
        ("GET /v1/nodes?as_of=3", 400),
        ("DELETE /v1/volume/csi/db?dry_run=true", 400),
        ("DELETE /v1/volume/csi/db/delete?cas=3", 400),
        ("DELETE /v1/volume/csi/db?namespce=prod", 400),
        ("DELETE /v1/volume/csi/db?plugin_id=ebs", 400),
    ],
)
async def test_a_parameter_is_ignored_unless_that_widens_or_it_is_a_slip(api: Api, target: str, status: int) -> None:
    await api.register("db")
    got, said, text = await api.do(*target.split())
    assert (got, "means nothing here" in (said[WARNING] if got == 200 else text)) == (status, True)


@pytest.mark.parametrize(
    ("query", "outer", "inner", "placed", "warns"),
    [
        ("", "prod", "", "prod", False),
        ("", "default", "", "default", False),
        ("", "prod", "default", "default", False),
        ("?namespace=prod", "prod", "", "prod", False),
        ("?namespace=prod", "default", "", "prod", True),
    ],
)
async def test_a_namespace_beside_the_volumes_counts_unless_the_query_has_one(
    api: Api, query: str, outer: str, inner: str, placed: str, warns: bool
) -> None:
    await api.do("PUT", "/v1/namespace/prod", json={"Name": "prod"})
    for count in (1, 900):
        body = {"Volumes": [volume(f"v{n}", Namespace=inner) for n in range(count)], "Namespace": outer}
        _, said, answer = await api.do("PUT", f"/v1/volumes{query}", json=body)
        assert ({one["Namespace"] for one in answer["Volumes"]}, WARNING in said) == ({placed}, warns)


async def test_a_namespace_that_is_not_read_must_not_send_a_write_elsewhere(api: Api) -> None:
    status, _, text = await api.do("PUT", "/v1/allocations", json={"Allocations": [stub("a")], "Namespace": "prod"})
    assert (status, "?namespace=NAME" in text) == (400, True)
    assert (await api.do("PUT", "/v1/node/n", json={"Name": "n", "Namespace": "prod"}))[0] == 200
