"""Properties of all routes: methods, headers, regions, layout, and that the served routes are the documented ones."""

import asyncio
import gzip
import json
from dataclasses import replace
from typing import Any

import pytest

from tests.registry.http.conftest import Api, serve
from tests.registry.http.routes import API, ENDLESS
from tests.registry.http.server.bodies import ALL_OPERATIONS, BODIES, HOST_VOLUME
from volstore.registry.core.host_volumes.commands import PutHostVolume
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.http.auth.rights import nothing
from volstore.registry.http.json.replies import Reply
from volstore.registry.http.server import openapi
from volstore.registry.http.server.declaration import Admin, Endpoint, Local, Read, Write
from volstore.registry.http.server.openapi import document, statuses
from volstore.registry.http.server.router import Route, routes_of

DOCUMENT = "/v1/openapi.json"
PATHS = [*(route.path.replace("{id}", "v") for route in API), DOCUMENT]
INDEX_ONLY = ("/v1/acl/", "/v1/namespace", "/v1/node/pool", "/v1/operator/history", "/v1/plugin/")
"""Writes at these paths answer with the index alone, as in Nomad."""
FRESHNESS = ("X-Nomad-Index", "X-Nomad-KnownLeader", "X-Nomad-LastContact")

# With access control off, as it is here, its own routes do nothing: test_acl.py has them.
OPERATIONS = [one for one in ALL_OPERATIONS if not one[0].path.startswith("/v1/acl")]
NOWHERE = "resource not found: GET /v1/openapi.json lists what is there"
REFUSED = {
    "readFence": 404,
    "waitForTurn": 409,
    "deregisterPlugin": 409,
    "reportFenceCheck": 409,
    "requestPowerOff": 409,
    "reportFenceOutcome": 409,
    "confirmHosts": 409,
    "reportOutcome": 409,
    "cancelOperation": 404,
    "deleteGroupClaim": 404,
    "readVolumeOperation": 404,
    "renewLease": 409,
    "forgetSnapshot": 404,
    "forgetServiceVolume": 404,
    "acceptServiceData": 404,
    **dict.fromkeys(("deleteKeptVolume", "emptyBin", "forgetKeptVolume", "revertVolume"), 404),
    **dict.fromkeys(("readVolumeCopies", "replaceVolumeCopy", "useVolumeCopy", "compareVolumeCopies"), 404),
    **dict.fromkeys(("askAboutCopy", "recallCopies"), 404),
    "putSnapshotSchedule": 501,
    **dict.fromkeys(("readBackupTarget", "readBackupPassword", "removeBackupTarget"), 404),
    **dict.fromkeys(("setUpBackups", "scheduleBackups", "backUpVolume", "checkVolumeBackups"), 409),
    **dict.fromkeys(("restoreVolumeBackup", "moveVolumeByCopy"), 409),
    "deleteVolumeBackups": 400,
    **dict.fromkeys(("createVolume", "expandVolume", "deleteVolume"), 501),
    **dict.fromkeys(("createSnapshot", "listSnapshots", "deleteSnapshot"), 501),
}
"""There is no operation that these could be of, the plugin has no controller, and no node can run a job."""


async def prepare(api: Api) -> None:
    attributes = {"plugins.host_volume.mkdir.version": "1"}
    assert (await api.do("PUT", "/v1/node/host", json={"Status": "ready", "Attributes": attributes}))[0] == 200
    api.registry.apply(PutHostVolume(HostVolume(id=HOST_VOLUME, name="h", node_id="host")))
    await api.report_node()
    assert (await api.do("PUT", "/v1/node/v", json={"ManagesVolumes": True, **BODIES["reportNode"]}))[0] == 200
    await api.register("v")
    await api.allocate("v")
    assert (await api.do("PUT", "/v1/node/v/fence-device", json=BODIES["putFenceDevice"]))[0] == 200
    assert (await api.do("PUT", "/v1/namespace/v", json={}))[0] == 200
    assert (await api.do("PUT", "/v1/class/v", json={"PluginID": "p"}))[0] == 200
    assert (await api.do("PUT", "/v1/node/pool/v", json={"Name": "v"}))[0] == 200


def path_of(route: Route, endpoint: Endpoint) -> str:
    if endpoint.name == "reportHostVolume":
        return "/v1/node/host/host-volume"
    if route.path.startswith("/v1/volume/host/"):
        return route.path.replace("{id}", HOST_VOLUME)
    path = route.path.replace("{id}", "plugin-id1" if "plugin" in route.path else "v")
    query = {
        "listVolumes": "?type=csi",
        "listPlugins": "?type=csi",
        "listExternalVolumes": "?plugin_id=plugin-id1",
        "listSnapshots": "?plugin_id=plugin-id1",
        "deleteSnapshot": "?plugin_id=plugin-id1&snapshot_id=s",
        "detachVolume": "?node=gone",
        "leaveQueue": "?volume_id=v&run_id=r",
        "returnTicket": "?ticket_id=t",
        "readNamedClaim": "?holder=h&number=1",
        "waitForTurn": "?holder=h",
        "readNodeMeta": "?node_id=v",
    }
    return path + query.get(endpoint.name, "")


@pytest.mark.parametrize(("route", "method", "endpoint"), OPERATIONS)
async def test_every_operation_answers_as_documented(api: Api, route: Route, method: str, endpoint: Endpoint) -> None:
    await prepare(api)
    if endpoint.name == "detachVolume":  # one that frees nothing is refused
        await api.allocate("w", NodeID="gone")
        assert (await api.claim("v", "w"))[0] == 200
    if endpoint.name in ("joinQueue", "moveVolume", "readVolumeService", "setServiceState"):
        for what, name in (("status", "setNodeStatus"), ("attachments", "reportAttachments"), ("standby", "joinQueue")):
            assert (await api.do("PUT", f"/v1/node/v/{what}", json=BODIES[name]))[0] == 200
    async with api.request(method, path_of(route, endpoint), json=BODIES.get(endpoint.name)) as response:
        text = await response.text()
        if endpoint.name in REFUSED:
            assert response.status == REFUSED[endpoint.name]
            assert response.status in statuses(endpoint)
            return
        is_unsupported = 501 in statuses(endpoint) and endpoint.name not in ("listExternalVolumes", "createAtFirstUse")
        assert response.status == (501 if is_unsupported else 200), text
        fresh = [name in response.headers for name in FRESHNESS]
        if isinstance(endpoint, Write) and route.path.startswith(INDEX_ONLY):
            assert fresh == [True, False, False]
        else:
            assert all(fresh) if isinstance(endpoint, Read | Write) else not any(fresh)
        assert response.headers["Server"] == "volstore"
        if response.status != 200:
            assert response.headers["Content-Type"] == "text/plain; charset=utf-8"
        elif endpoint.answer is None:
            assert (text, "Content-Type" in response.headers) == ("", False)
        else:
            assert response.headers["Content-Type"] == "application/json"
            assert response.headers["Vary"] == "Accept-Encoding"
            assert text == json.dumps(json.loads(text), sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    if all(fresh):
        assert response.headers["X-Nomad-KnownLeader"] == "true"
        assert response.headers["X-Nomad-LastContact"] == "0"
    if any(fresh):
        after = 1 if endpoint.name == "drainNode" else 0  # a second command of its own
        assert response.headers["X-Nomad-Index"] == str(api.registry.state.index - after)


@pytest.mark.parametrize("path", PATHS)
async def test_a_wrong_method_is_405_and_names_the_right_ones(api: Api, path: str) -> None:
    status, headers, text = await api.do("OPTIONS", path)
    allowed = headers["Allow"].split(", ")
    assert (status, text) == (204, "")
    for method in ("GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "TRACE"):
        if method not in allowed:
            status, headers, text = await api.do(method, path)
            assert (status, headers["Allow"]) == (405, ", ".join(allowed)), method
            assert text == ("" if method == "HEAD" else "Invalid method")
            assert not any(name in headers for name in FRESHNESS)


@pytest.mark.parametrize("path", [*PATHS, "/v1/volume/csi/none", "/v1/volumes?type=csi&index=x"])
async def test_head_answers_as_get_without_the_body(api: Api, path: str) -> None:
    await prepare(api)
    async with api.request("GET", path) as got, api.request("HEAD", path) as head:
        assert head.status == got.status
        assert await head.read() == b""
        varies = {"Date": ""}
        if path.endswith("/work"):  # It says how long it was held, in as many digits as that takes.
            assert int(head.headers["Content-Length"]) > 0
            varies["Content-Length"] = ""
        assert {**head.headers, **varies} == {**got.headers, **varies}


@pytest.mark.parametrize("path", PATHS)
async def test_another_region_is_refused_and_the_own_one_is_not(api: Api, path: str) -> None:
    _, headers, _ = await api.do("OPTIONS", path)
    method = next(method for method in headers["Allow"].split(", ") if method != "OPTIONS")
    status, _, text = await api.do(method, f"{path}?region=mars")
    assert (status, text[:17]) == (400, "No path to region")
    for region in ("", "global"):
        _, _, text = await api.do(method, f"{path}?region={region}")
        assert "No path to region" not in str(text)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/v1", NOWHERE),
        ("/v1/", NOWHERE),
        ("/v1/nothing", NOWHERE),
        ("/v1/volumes/", NOWHERE),
        ("/v1/volumes/x", NOWHERE),
        ("/v2/volumes", NOWHERE),
        ("//v1/volumes", NOWHERE),
        ("/v1/job/x", "volstore has nothing here: it has no jobs: a scheduler runs them, and reports its allocations"),
        ("/v1/node/x/evaluate", "volstore has nothing here: it has no sched"),
        ("/v1/allocation/x/stop", "volstore has nothing here: it stops no allocations"),
        ("/v1/evaluations/count", "volstore has nothing here: it has no evaluations"),
        ("/v1/operator/license", "volstore has nothing here: it is free software"),
        ("/v1/agent/join", "volstore has nothing here: a server joins when it is started with --join"),
        ("/v1/volume/csi", "resource not found"),
        ("/v1/node", "resource not found"),
        ("/v1/volume/csi/v/x", "resource not found"),
        ("/v1/volume/csi/v/x/y", "resource not found"),
        ("/v1/volume/csi/v/create/y", "resource not found"),
        ("/v1/plugin/csi/p/x", "resource not found"),
        ("/v1/node/n/x", "resource not found"),
    ],
)
async def test_an_unknown_path_is_404(api: Api, path: str, text: str) -> None:
    for method in ("GET", "PUT", "DELETE", "OPTIONS"):
        status, headers, answer = await api.do(method, path)
        assert (status, answer[: len(text)]) == (404, text)
        assert (answer == text) == (text in ("resource not found", NOWHERE))
        assert headers["Content-Type"] == "text/plain; charset=utf-8"


@pytest.mark.parametrize(
    "path", ["/v1/volume/csi/{id}", "/v1/volume/csi/%7Bid%7D", "/v1/node/{id}", "/v1/plugin/csi/%00"]
)
async def test_no_id_is_special(api: Api, path: str) -> None:
    status, _, text = await api.get(path)
    assert (status, text.endswith(" not found")) == (404, True)


@pytest.mark.parametrize("path", ["/v1/volume/csi/%FF", "/v1/node/a%C3", "/v1/volumes?type=csi&prefix=%FF"])
async def test_input_that_is_not_utf8_in_a_path_or_query_is_refused(api: Api, path: str) -> None:
    status, _, text = await api.get(path)
    assert (status, text.endswith("is not UTF-8")) == (400, True)


async def test_pretty_indents_by_four_and_ends_the_line(api: Api) -> None:
    await prepare(api)
    for path, separator in (("/v1/volume/csi/v", "?"), ("/v1/volumes?type=csi", "&"), ("/v1/regions", "?")):
        _, _, value = await api.get(path)
        for query, pretty in (("pretty", True), ("pretty=1", True), ("pretty=false", True), ("pretty=0", False)):
            async with api.request("GET", f"{path}{separator}{query}") as response:
                layout: Any = {"indent": 4} if pretty else {"separators": (",", ":")}
                assert await response.text() == json.dumps(value, **layout) + ("\n" if pretty else "")


@pytest.mark.parametrize(
    ("accept", "packed"),
    [
        ("gzip", True),
        ("deflate, gzip;q=0.5", True),
        ("GZIP", True),
        ("", False),
        ("identity", False),
        ("gzip;q=0", False),
        ("gzip; q=0.0", False),
        ("br", False),
    ],
)
async def test_a_large_answer_is_packed_for_who_takes_it(api: Api, accept: str, packed: bool) -> None:
    await api.report_node()
    await api.register(*(f"v{number}" for number in range(300)))
    for path in ("/v1/volumes?type=csi", "/v1/volumes?type=csi&pretty", DOCUMENT):
        async with api.session.get(api.url + path, headers={"Accept-Encoding": accept}) as response:
            assert response.headers.get("Content-Encoding") == ("gzip" if packed else None)
            assert response.headers["Vary"] == "Accept-Encoding"
            assert await response.json()
    async with api.session.get(api.url + "/v1/regions", headers={"Accept-Encoding": accept}) as response:
        assert "Content-Encoding" not in response.headers


async def test_a_packed_answer_is_the_same_answer(api: Api) -> None:
    await prepare(api)
    host, port = api.url.removeprefix("http://").split(":")
    async with api.session.get(api.url + DOCUMENT, headers={"Accept-Encoding": "identity"}) as response:
        plain = await response.read()
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(f"GET {DOCUMENT} HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n".encode())
    head, _, packed = (await reader.read()).partition(b"\r\n\r\n")
    writer.close()
    assert f"Content-Length: {len(packed)}".encode() in head
    assert gzip.decompress(packed) == plain


async def test_the_served_document_is_valid_and_names_every_route_and_status(api: Api) -> None:
    from openapi_spec_validator import validate  # not above: each worker would spend 0.4 s on it

    _, _, document = await api.get(DOCUMENT)
    validate(document)
    served = {
        (route.path, method.lower()): endpoint
        for route in (*API, *ENDLESS)
        for method, endpoint in route.endpoints.items()
    }
    documented = {
        (path, method): operation
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    }
    assert documented.keys() == served.keys() | {(DOCUMENT, "get")}
    for key, endpoint in served.items():
        assert set(documented[key]["responses"]) == {str(status) for status in statuses(endpoint)}
        assert ("requestBody" in documented[key]) == bool(endpoint.body or endpoint.largest_body)
    names = [operation["operationId"] for operation in documented.values()]
    assert len(names) == len(set(names))


async def test_the_document_is_made_once_and_only_when_somebody_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Making it would take most of a server's start."""
    made: list[str] = []

    def make(routes: tuple[Route, ...], version: str) -> dict[str, Any]:
        made.append(version)
        return document(routes, version)

    monkeypatch.setattr(openapi, "document", make)
    async for api in serve():
        assert (await api.get("/v1/regions"))[0] == 200
        assert made == []
        answers = await asyncio.gather(*(api.get(DOCUMENT) for _ in range(5)))
        assert [status for status, _, _ in answers] == [200] * 5
        assert len(made) == 1


def test_every_endpoint_is_of_a_kind_that_has_a_pipeline() -> None:
    assert all(isinstance(endpoint, Read | Write | Local | Admin) for _, _, endpoint in ALL_OPERATIONS)


async def test_the_document_is_indented_once_for_all_who_ask(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("volstore.registry.http.wire.answers.indented")  # It would indent each answer by itself.
    for _ in range(2):
        async with api.request("GET", f"{DOCUMENT}?pretty") as response:
            assert (await response.text()).startswith('{\n    "')
            assert await response.json() == (await api.get(DOCUMENT))[2]


def test_two_endpoints_for_one_method_and_path_are_refused() -> None:
    put = Local(route="PUT /v1/x", name="put", summary="", need=nothing, reply=lambda call: Reply())
    post = replace(put, route="POST /v1/x", name="post")
    with pytest.raises(ValueError, match="put and post are both declared for POST /v1/x"):
        routes_of((put, post))
    assert routes_of((replace(put, by_post=False), post))[0].allow == ("OPTIONS", "POST", "PUT")
