"""A late copy of a request gets the status of the first copy and changes nothing, on every route that writes."""

import asyncio
import datetime
import random
from dataclasses import replace
from io import BytesIO
from json import dumps

import pytest

from tests.parts import nightly
from tests.registry.api.lifecycle.agent import Agent
from tests.registry.api.login.helpers import CONFIG, OIDC
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS, serve, stub, volume
from tests.registry.http.guarded import MANAGEMENT
from tests.registry.http.server.bodies import BODIES, HOST_VOLUME
from volstore.registry.api.joining import Handover, joining_routes
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import ROUTES
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READY_TO_FREE, WRITE
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.nodes.boots import IntroduceBoot
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.http.server.declaration import Write
from volstore.tls.authority import Authority
from volstore.tls.certificates import create_authority

V = "/v1/volume/csi/v"
UUID = "33333333-3333-4333-8333-333333333333"
NOT_FINAL = (403, 429, 502, 503, 504)
PLUGIN = {"PluginID": "plugin-id1"}
RULE = {"AuthMethod": "sso", "BindType": "policy", "BindName": "v"}
ROLE = {"Name": "v", "Policies": [{"Name": "v"}]}
TOKEN = {"Name": "v", "Type": "client", "Policies": ["v"]}
MORE_BODIES = {
    **dict.fromkeys(
        ("makeAuthMethod", "changeAuthMethod"), OIDC | {"Config": CONFIG | {"OIDCDiscoveryURL": "http://127.0.0.1:1"}}
    ),
    **dict.fromkeys(("makeBindingRule", "changeBindingRule"), RULE),
    **dict.fromkeys(("makeAclRole", "changeAclRole"), ROLE),
    **dict.fromkeys(("makeAclToken", "changeAclToken"), TOKEN),
    "putAclPolicy": {"Name": "v", "Rules": 'node { policy = "read" }'},
    "exchangeOneTimeToken": {"OneTimeSecretID": UUID},
    "makeJoinToken": {"Role": "node", "TTL": "1h"},
    "joinAsServer": {"Name": "v", "SecretID": UUID},
    "joinAsNode": {"Name": "v", "SecretID": UUID[:-1] + "4", "NodeID": UUID, "NodeSecretID": "s", "PublicKey": "k"},
    "putClass": PLUGIN | {"KeepDeleted": "24h"},
    "createAtFirstUse": {"Class": "v"},
    "reportNode": BODIES["reportNode"] | {"ManagesVolumes": True, "Status": "ready"},
    "reportAllocation": stub("v", NodeID="plain"),
    "reportAllocations": {"Allocations": [stub("v", NodeID="plain"), stub("vw", NodeID="plain")]},
    "setVolumeFailover": {"Failover": "manual"},
}
QUERIES = {
    "deleteSnapshot": "plugin_id=plugin-id1&snapshot_id={snapshot}",
    "forgetSnapshot": "plugin_id=plugin-id1&snapshot_id={snapshot}",
    "detachVolume": "node=plain",
    "leaveQueue": "volume_id=v&run_id=r",
    "returnTicket": "ticket_id=t",
    "deleteVolumeBackups": "all=true",
}
VARIANTS = [
    *(("PUT", f"{V}/claim", {"AllocationID": id, "Mode": mode}) for id in ("v", "vw") for mode in ("write", "release")),
    ("PUT", "/v1/allocation/v", stub("v", NodeID="plain", ClientStatus="complete")),
    ("PUT", "/v1/node/plain", {"Status": "ready", "CSINodePlugins": {"plugin-id1": {"Healthy": True}}}),
    ("PUT", f"{V}?cas={{index}}", volume("v", ExternalID="")),
    ("DELETE", f"{V}?cas={{index}}", None),
]


def last(rows, field, default=UUID):
    return max(((row.create_index, getattr(row, field)) for row in rows), default=(0, default))[1]


def request_to(route, method, endpoint, state):
    """Make a request for an object of the present state, if there is one."""
    ids = {
        "/v1/acl/auth-method/": "sso",
        "/v1/acl/binding-rule/": last(state.access.rules, "id"),
        "/v1/acl/role/": last(state.access.roles, "id"),
        "/v1/acl/token/": last([token for token in state.access.tokens if token.name == "v"], "accessor_id"),
        "/v1/volume/host/": last(state.host_volumes.volumes, "id", HOST_VOLUME),
        "/v1/plugin/": "v",
    }
    id = next((id for prefix, id in ids.items() if route.path.startswith(prefix)), "v")
    body = (BODIES | MORE_BODIES).get(endpoint.name)
    if endpoint.name in ("changeBindingRule", "changeAclRole", "changeAclToken"):
        body = body | {"AccessorID" if "Token" in endpoint.name else "ID": id}
    query = QUERIES.get(endpoint.name, "") or "wait=20ms" * ("detach" in endpoint.known)
    return method, f"{route.path.replace('{id}', id)}?{query}", body


@pytest.fixture
async def agent(tmp_path):
    made = create_authority(tmp_path, now=datetime.datetime.now(datetime.UTC))
    authority = Authority(made.certificate, None, "global", datetime.timedelta(days=1))
    joining = joining_routes(lambda: authority, lambda: bytes(32), lambda: Handover("", False, False, "", {}))
    more = (*operator_routes(OneNode()), *joining)
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=0.02), more=more):
        agent = Agent(api)
        agent.routes = (*ROUTES, *more)
        yield agent


async def send(agent, method, path, body, key):
    headers = {"X-Nomad-Token": MANAGEMENT, "Idempotency-Key": key}
    data = BytesIO(body if isinstance(body, bytes) else dumps(body).encode()) if body else None
    status, _, answer = await agent.api.do(method, path, data=data, headers=headers)
    assert status != 500, (method, path, answer)
    return status, answer


@pytest.fixture
def applied(monkeypatch):
    """The commands whose appliers have run. A remembered outcome runs no applier."""
    commands = []

    def noting(apply):
        return lambda state, command: commands.append(command) or apply(state, command)

    for declared in DECLARATIONS.values():
        monkeypatch.setattr(declared, "apply", noting(declared.apply))
    return commands


@pytest.mark.parametrize("seed", [0, 1, 5, *nightly([2, 3, 4, *range(6, 20)])])
async def test_every_writing_route_repeats_its_status_and_changes_nothing(agent, applied, seed):
    chance, registry, sent = random.Random(seed), agent.api.registry, []
    operations = [
        (route, method, endpoint)
        for route in agent.routes
        for method, endpoint in route.endpoints.items()
        if endpoint.takes_key and method != "POST" and endpoint.name != "restoreSnapshot"
    ]
    assert {endpoint.name for _, _, endpoint in operations} >= {
        endpoint.name for route in agent.routes for endpoint in route.endpoints.values() if isinstance(endpoint, Write)
    }
    async with agent.running():
        await agent.runs("plugin-id1")
        builders = [one for one in operations if one[2].name.startswith(("put", "make", "create", "setUp"))]
        # Each request comes twice, among enough of those that make objects, so that it often finds its object.
        choices = [*operations * 2, *builders * 4, *VARIANTS * 6]
        for choice in chance.sample(choices, len(choices)):
            method, path, body = choice if choice in VARIANTS else request_to(*choice, registry.state)
            row, snapshot = registry.state.volume("default", "v"), last(registry.state.lifecycle.snapshots, "id")
            request = method, path.format(index=row.modify_index if row else 0, snapshot=snapshot), body
            sent.append((request, f"key-{len(sent)}", *await send(agent, *request, f"key-{len(sent)}")))
    # From here on only the copies may write, and not the leader or a last request of the node agent.
    await registry.leading.stop()
    assert registry.apply(DeleteNode(agent.id)).status == 200

    final = [one for one in sent if one[2] not in NOT_FINAL]
    assert {status for _, _, status, _ in final} >= {200, 400, 404, 409}
    for request, key, status, answer in chance.sample(final, len(final)):
        applied.clear()
        again, later_answer = await send(agent, *request, key)
        assert (again, applied) == (status, []), (request, answer, later_answer)


def keyed(key):
    return {"headers": {"Idempotency-Key": key}}


async def claim(api, allocation_id, mode, **options):
    return (await api.do("PUT", f"{V}/claim", json={"AllocationID": allocation_id, "Mode": mode}, **options))[0]


def writers(api):
    return list(api.registry.state.volume("default", "v").write_claims)


@pytest.fixture
async def ready(api):
    await api.report_node()
    await api.register("v", AccessMode="single-node-writer")
    await api.allocate("a1")
    return api


async def test_a_late_copy_of_a_release_frees_no_later_claim(ready):
    assert await claim(ready, "a1", "release", **keyed("release")) == 200
    assert await claim(ready, "a1", "write") == 200
    assert await claim(ready, "a1", "release", **keyed("release")) == 200
    assert writers(ready) == ["a1"]


async def test_a_release_that_took_effect_is_not_answered_as_refused(ready):
    await claim(ready, "a1", "write")
    assert await claim(ready, "a1", "release", **keyed("release")) == 200
    assert (await ready.do("DELETE", V))[0] == 200
    release = {"AllocationID": "a1", "Mode": "release"}
    status, headers, answer = await ready.do("PUT", f"{V}/claim", json=release, **keyed("release"))
    assert (status, answer["ID"], "removed since" in headers["X-Volstore-Warning"]) == (200, "v", True)
    assert "X-Volstore-Reason" not in headers


async def test_a_late_copy_of_a_refused_claim_takes_no_volume(ready):
    assert await claim(ready, "a3", "write", **keyed("claim")) == 404
    await ready.allocate("a3")
    assert (await claim(ready, "a3", "write", **keyed("claim")), writers(ready)) == (404, [])


async def test_a_release_with_the_beginning_of_an_id_stays_a_404(ready):
    await claim(ready, "a1", "write")
    assert await claim(ready, "a", "release", **keyed("short")) == 404
    await claim(ready, "a1", "release")
    assert [await claim(ready, "a", "release", **options) for options in (keyed("short"), {})] == [404, 200]


async def test_the_copy_that_reaches_the_log_first_decides_for_both(ready, monkeypatch):
    """One server refuses its copy, but before that reaches the log, the other copy succeeds through another server."""
    submit, refused, go_on = ready.registry.submit, asyncio.Event(), asyncio.Event()

    async def paused_once(*arguments):
        monkeypatch.setattr(ready.registry, "submit", submit)
        refused.set()
        await go_on.wait()
        return await submit(*arguments)

    monkeypatch.setattr(ready.registry, "submit", paused_once)
    slow = asyncio.create_task(claim(ready, "a3", "write", **keyed("claim")))
    await asyncio.wait_for(refused.wait(), 60)
    await ready.allocate("a3")
    assert await claim(ready, "a3", "write", **keyed("claim")) == 200
    go_on.set()
    assert (await slow, writers(ready)) == (200, ["a3"])


@pytest.mark.parametrize("path", ["/v1/node/n", "/v1/node/n/agent-state"])
async def test_a_late_copy_of_a_report_that_names_no_boot_gets_the_first_answer(api, applied, path):
    node = MORE_BODIES["reportNode"]

    async def report(key):
        body = node if path == "/v1/node/n" else BODIES["reportAgentState"]
        return (await api.do("PUT", path, json=body, **keyed(key)))[0]

    assert (await api.do("PUT", "/v1/node/n", json=node))[0] == 200
    assert await report("before") == 200
    assert api.registry.apply(IntroduceBoot("n", "boot", "127.0.0.1")).status == 200
    applied.clear()
    assert (await report("before"), applied) == (200, [])
    assert await report("after") == 409
    assert api.registry.apply(DeleteNode("n")).status == 200
    applied.clear()
    assert (await report("after"), applied) == (409, [])


async def test_a_malformed_request_leaves_its_key_free(ready):
    assert await claim(ready, "a1", "wrote", **keyed("claim")) == 400
    assert await claim(ready, "a1", "write", **keyed("claim")) == 200


async def test_a_late_copy_of_a_refused_register_in_pieces_registers_nothing(ready):
    rows = [volume(f"r{number}", Namespace="later" if number else "default") for number in range(1001)]
    for _ in range(2):
        body = BytesIO(dumps({"Volumes": rows}).encode())
        assert (await ready.do("PUT", "/v1/volumes", data=body, **keyed("batch")))[0] == 400
        await ready.do("PUT", "/v1/namespace/later", json={})
    assert ready.registry.state.volume_count() == 1


@pytest.mark.parametrize(("claimed", "status"), [(1001, 400), (1000, 200)])
async def test_a_late_copy_of_a_report_in_pieces_stores_nothing_that_was_refused(ready, applied, claimed, status):
    async def report(node_id, **options):
        rows = [stub(f"r{number}", NodeID=node_id) for number in range(1001)]
        return (
            await ready.do("PUT", "/v1/allocations", data=BytesIO(dumps({"Allocations": rows}).encode()), **options)
        )[0]

    await ready.register("shared")
    await report("node-1")
    for number in range(claimed):  # An allocation with a claim can't move to another node.
        assert ready.registry.apply(ClaimVolume("default", "shared", f"r{number}", WRITE)).status == 200
    assert await report("node-2", **keyed("batch")) == status
    for number in range(claimed):
        ready.registry.apply(ReleaseClaim("default", "shared", f"r{number}", READY_TO_FREE))
    await ready.do("DELETE", "/v1/allocation/r1000")
    applied.clear()
    assert (await report("node-2", **keyed("batch")), applied) == (status, [])


async def test_a_late_copy_of_a_restore_undoes_no_later_write(agent):
    async with agent.running():
        await agent.runs("plugin-id1", None)
    async with agent.api.request("GET", "/v1/operator/snapshot", headers={"X-Nomad-Token": MANAGEMENT}) as answer:
        restore = "PUT", "/v1/operator/snapshot", await answer.read()
    assert (await send(agent, *restore, "restore"))[0] == 200
    assert (await send(agent, "PUT", V, volume("v"), "register"))[0] == 200
    assert (await send(agent, *restore, "restore"))[0] == 200
    assert agent.api.registry.state.volume("default", "v") is not None


async def test_a_write_that_cannot_wait_for_its_operation_is_not_answered_as_undone(agent):
    async with agent.running():
        await agent.runs("plugin-id1")
    agent.api.registry.watch._limit = 0
    status, text = await send(agent, "PUT", f"{V}/create", BODIES["createVolume"], "create")
    assert (status, "goes on" in text) == (503, True)
