"""A node agent's routes: its work and who sees it, its reports, outcomes, fences and drains."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.process.agents import until
from tests.registry.api.acl.helpers import Behind
from tests.registry.api.attachments.helpers import OTHER_SECRET, fleet, put, work
from tests.registry.core.machine import put_managed_node
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import DENIED, MANAGEMENT, NODE_SECRET, client, waiting, with_token
from volstore.registry.core.nodes.rows import Node, reported

__all__ = ["fleet"]


async def test_work_is_all_that_a_node_needs_and_for_it_alone(fleet: Api) -> None:
    found = await work(fleet)
    (one,) = found["Attachments"]
    assert (one["State"], one["AccessMode"], one["Secrets"]) == ("attaching", "single-node-writer", {"key": "hush"})
    assert (one["MountFlags"], one["VolumeContext"], one["PublishContext"]) == ([], {}, {})
    (claim,) = one["Claims"]
    assert claim == {
        "AllocationID": "alloc-default",
        "Namespace": "default",
        "VolumeID": "of-default",
        "Mode": "write",
        "Path": "/srv/v",
        "Released": False,
        "Reported": False,
        "Force": False,
        "JobID": "web",
    }
    (operation,) = found["Operations"]
    assert (operation["Kind"], operation["Attempt"], operation["Secrets"]) == ("attach", 1, {"key": "hush"})
    assert operation["Args"]["node_id"] == "storage-n1"
    assert 80e9 < operation["LeaseNs"] <= 150e9
    assert (await work(fleet, "n2", OTHER_SECRET))["Attachments"] == []
    may_all_but_that = client(fleet, 9, 'node { policy = "write" } operator { policy = "write" }')
    for secret in (OTHER_SECRET, may_all_but_that, ""):
        status, _, text = await fleet.get("/v1/node/n1/work", **with_token(secret))
        assert (status, text) == DENIED


async def test_a_caller_that_may_read_nodes_learns_of_others_volumes_only_that_they_are_there(fleet: Api) -> None:
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    disk = {"ID": "db", "ExternalID": "disk-9", "PluginID": "plugin-id1", "RequestedCapabilities": [modes]}
    assert (await put(fleet, "/v1/volumes", {"Volumes": [disk]}, MANAGEMENT))[0] == 200
    claim = {"AllocationID": "alloc-default", "Mode": "write", "Path": "/srv/db"}
    assert (await put(fleet, "/v1/volume/csi/db/claim", claim))[0] == 200
    for number, namespaces, seen in ((5, ("prod",), False), (6, ("prod", "default"), True)):
        rules = "".join(f'namespace "{name}" {{ policy = "read" }}\n' for name in namespaces)
        reader = client(fleet, number, rules + 'node { policy = "read" }')
        status, _, found = await fleet.get("/v1/node/n1/volumes", **with_token(reader))
        assert (status, len(found["Attachments"]), len(found["Operations"])) == (200, 2, 2)
        assert {word in str(found) for word in ("disk-9", "alloc-default", "of-default", "/srv/db")} == {seen}
        _, _, listed = await fleet.get("/v1/operations", **with_token(reader))
        assert (listed["Operations"], listed["Total"], list(listed["NodeNames"])) == (found["Operations"], 2, ["n1"])
    stranger = client(fleet, 7, 'namespace "*" { policy = "write" }')
    assert (await fleet.get("/v1/operations", **with_token(stranger)))[0] == 403


async def test_a_host_gets_no_secrets_by_saying_that_it_has_a_controller(fleet: Api) -> None:
    """`a0` would be asked first, as the least ID. Until a policy of its own allows it, it gets no call."""
    secret = "44444444-2222-2222-2222-222222222222"
    body = {"Type": "client", "NodeID": "a0"}
    token = (await fleet.do("POST", "/v1/acl/token", json=body, **with_token(MANAGEMENT)))[2]["SecretID"]
    controller = {"Healthy": True, "RequiresControllerPlugin": True, "ControllerInfo": {"SupportsAttachDetach": True}}
    report = {"SecretID": secret, "ManagesVolumes": True, "CSIControllerPlugins": {"plugin-id1": controller}}

    async def reported(by: str) -> tuple[bool, str, list[str]]:
        assert (await put(fleet, "/v1/node/a0", report, by))[0] == 200
        _, _, plugin = await fleet.get("/v1/plugin/csi/plugin-id1", **with_token(MANAGEMENT))
        seen = plugin["Controllers"]["a0"]
        row = fleet.registry.state.attachments
        return seen["Healthy"], seen["HealthDescription"], [call.executor for call in row.calls]

    for by in (token, secret, MANAGEMENT):
        healthy, why, executors = await reported(by)
        assert (healthy, executors) == (False, ["n1"])
        assert "in the policy node-a0" in why
    policy = {"Name": "node-a0", "Rules": 'plugin { policy = "write" }'}
    assert (await put(fleet, "/v1/acl/policy/node-a0", policy, MANAGEMENT))[0] == 200
    assert (await reported(secret))[0]
    assert (await fleet.do("DELETE", "/v1/acl/policy/node-a0", **with_token(MANAGEMENT)))[0] == 200
    assert not (await reported(secret))[0]


async def test_a_volume_waits_for_a_controller_that_is_allowed(fleet: Api) -> None:
    """Otherwise its node would mount a disk that isn't attached."""
    assert (await fleet.do("DELETE", "/v1/acl/policy/node-n1", **with_token(MANAGEMENT)))[0] == 200
    plugins = {"p2": {"Healthy": True, "ControllerInfo": {"SupportsAttachDetach": True}}}
    report = {"CSINodePlugins": {"p2": {"Healthy": True}}, "CSIControllerPlugins": plugins, "SecretID": NODE_SECRET}
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": "db", "ExternalID": "disk-db", "PluginID": "p2", "RequestedCapabilities": [modes]}
    claim = {"AllocationID": "alloc-default", "Mode": "write", "Path": "/srv/db"}
    assert (await put(fleet, "/v1/node/n1", report))[0] == 200
    assert (await put(fleet, "/v1/volumes", {"Volumes": [volume]}, MANAGEMENT))[0] == 200
    assert (await put(fleet, "/v1/volume/csi/db/claim", claim))[0] == 200
    states = {one["PluginID"]: one["State"] for one in (await work(fleet))["Attachments"]}
    assert states["p2"] == "attaching"


async def test_a_poll_waits_for_the_nodes_own_work(fleet: Api) -> None:
    found = await work(fleet)
    mine = asyncio.create_task(work(fleet, index=found["Index"], wait="20s"))
    await waiting(fleet, 1)
    other = await work(fleet, "n2", OTHER_SECRET)
    others = asyncio.create_task(work(fleet, "n2", OTHER_SECRET, index=other["Index"], wait="20s"))
    await waiting(fleet, 2)
    operation = found["Operations"][0]
    outcome = {"Attempt": 1, "Code": "OK", "Result": {"publish_context": {"device": "/dev/x"}}}
    assert (await put(fleet, f"/v1/operation/{operation['ID']}/outcome", outcome))[0] == 200
    moved = await mine
    assert moved["Attachments"][0]["PublishContext"] == {"device": "/dev/x"}
    assert moved["HeldNs"] > 0
    assert moved["Operations"] == []
    assert not others.done()
    others.cancel()


async def test_an_index_that_the_registry_has_not_reached_is_answered_at_once(fleet: Api) -> None:
    assert (await work(fleet, index=10**6, wait="20s"))["Index"] < 10**6


async def test_a_report_that_says_nothing_new_costs_no_entry(fleet: Api) -> None:
    index = (await work(fleet))["Index"]
    report = {"BootID": "b", "WorkIndex": index, "Attachments": [], "Unexpected": [{"Path": "/x"}]}
    assert (await put(fleet, "/v1/node/n1/attachments", report))[0] == 200
    before = fleet.registry.state.index
    assert await put(fleet, "/v1/node/n1/attachments", report) == (200, {"Index": before})
    assert fleet.registry.state.index == before
    status, _, shown = await fleet.get("/v1/node/n1/volumes", **with_token(MANAGEMENT))
    assert status == 200
    assert shown["Unexpected"][0]["Path"] == "/x"
    assert "hush" not in str(shown)


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"{", "validation: Input data was truncated"),
        (b'{"BootID": "b"}', "missing required field `WorkIndex`"),
        (b'{"BootID": "b", "WorkIndex": 1, "Attachments": [{"PluginID": 3}]}', "$.Attachments[0].PluginID"),
        (
            b'{"BootID": "b", "WorkIndex": 1, "Attachments": [{"PluginID": "p", "ExternalID": "e", "Staged": true, '
            b'"Targets": [{"AllocationID": "a", "State": "up"}]}]}',
            'unknown target state "up", one of: waiting, publishing, published, unpublishing',
        ),
    ],
)
async def test_a_malformed_report_is_refused_by_its_place(fleet: Api, body: bytes, text: str) -> None:
    before = fleet.registry.state.index
    status, _, answer = await fleet.do("PUT", "/v1/node/n1/attachments", data=body, **with_token(NODE_SECRET))
    assert status == 400
    assert text in answer
    assert fleet.registry.state.index == before


async def test_a_node_reports_only_itself_and_what_it_was_given(fleet: Api) -> None:
    index = (await work(fleet))["Index"]
    report = {"BootID": "b", "WorkIndex": index}
    assert await put(fleet, "/v1/node/n1/attachments", report, OTHER_SECRET) == DENIED
    operation = (await work(fleet))["Operations"][0]
    outcome = {"Attempt": 1, "Code": "OK"}
    assert await put(fleet, f"/v1/operation/{operation['ID']}/outcome", outcome, OTHER_SECRET) == DENIED
    status, text = await put(fleet, "/v1/operation/op-none/outcome", outcome, OTHER_SECRET)
    assert status == 409
    assert "drop its outcome" in text


async def test_fences_are_managements(fleet: Api) -> None:
    writes = client(fleet, 8, 'node { policy = "write" }')
    for method in ("PUT", "DELETE"):
        for secret in (NODE_SECRET, writes):
            status, _, text = await fleet.do(method, "/v1/node/n1/fence", **with_token(secret))
            assert (status, text) == DENIED
    status, text = await put(fleet, "/v1/node/n1/fence", {"Reason": "off"}, MANAGEMENT)
    assert status == 409
    assert "a fence says that the host is off" in text
    assert (await put(fleet, "/v1/node/n1/fence", {"Reason": "off", "Force": True}, MANAGEMENT))[0] == 200
    found = await work(fleet)
    assert found["Revoked"] == [{"PluginID": "plugin-id1", "ExternalID": "disk-default"}]
    assert found["Attachments"][0]["Secrets"] == {}


async def test_an_agents_node_is_drained_by_whoever_may_write_nodes(fleet: Api) -> None:
    """As in Nomad; a node doesn't drain itself. Its drain is over when its agent has reported that nothing is left."""
    writes, drain = client(fleet, 8, 'node { policy = "write" }'), {"DrainSpec": {"Deadline": 3_600_000_000_000}}
    assert await put(fleet, "/v1/node/n1/drain", drain) == DENIED
    status, answer = await put(fleet, "/v1/node/n1/drain", drain, writes)
    assert (status, answer["EvalIDs"]) == (200, [])
    assert (await work(fleet))["Attachments"][0]["Claims"][0]["Released"]
    _, _, node = await fleet.get("/v1/node/n1", **with_token(MANAGEMENT))
    assert (node["Drain"], node["SchedulingEligibility"]) == (True, "ineligible")
    _, _, history = await fleet.get("/v1/volume/csi/of-default/history", **with_token(MANAGEMENT))
    assert "(its node is drained)" in str(history)
    assert node["DrainStrategy"]["Deadline"] == 3_600_000_000_000
    index = (await work(fleet))["Index"]
    assert (await put(fleet, "/v1/node/n1/attachments", {"BootID": "b", "WorkIndex": index}))[0] == 200
    _, _, node = await fleet.get("/v1/node/n1", **with_token(MANAGEMENT))
    assert (node["Drain"], node["DrainStrategy"], node["LastDrain"]["Status"]) == (False, None, "complete")
    assert node["SchedulingEligibility"] == "ineligible"


async def test_a_node_without_an_agent_has_no_work(fleet: Api) -> None:
    fleet.registry.apply(put_managed_node(Node(id="n3")))
    status, _, _ = await fleet.get("/v1/node/n3/work", **with_token(MANAGEMENT))
    assert status == 200
    status, _, text = await fleet.get("/v1/node/n4/work", **with_token(MANAGEMENT))
    assert status == 404
    assert "none that manages its volumes" in text


@pytest.mark.parametrize("number", [2**63, 2**64, 10**30, -1])
@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/operation/o1/outcome", '{"Attempt": %d, "Code": "OK"}'),
        ("/v1/node/n1/attachments", '{"BootID": "b", "WorkIndex": %d}'),
    ],
)
async def test_a_number_that_no_command_holds_is_refused(api: Api, path: str, body: str, number: int) -> None:
    """Beyond 64 bits it was answered with 500."""
    status, _, text = await api.do("PUT", path, data=(body % number).encode())
    assert (status, "int" in text) == (400, True), text


async def test_work_waits_at_a_server_that_gets_the_index_of_the_query_a_moment_later(fleet: Api) -> None:
    Behind(fleet, lambda: client(fleet, 9, 'node { policy = "read" }'))
    assert (await work(fleet, index=fleet.registry.state.index + 1, wait="500ms"))["HeldNs"] > 0.49e9


async def test_work_that_was_woken_asks_the_leader_again_as_its_leases_count_from_the_answer(fleet: Api) -> None:
    task = asyncio.create_task(work(fleet, index=fleet.registry.state.index, wait="1m"))
    await until(lambda: len(fleet.registry.watch) == 1)
    rounds = fleet.registry.new_rounds
    fleet.registry.restore()
    await until(lambda: fleet.registry.new_rounds == rounds + 1, 20)
    fleet.registry.watch.close()
    await task


async def test_the_work_of_a_node_with_an_old_agent_can_be_read_but_not_polled(fleet: Api) -> None:
    old = replace(reported(fleet.registry.state.node("n1")), attributes={"volstore.version": "0.6.0"})
    fleet.registry.apply(put_managed_node(old))
    found = await work(fleet)
    assert len(found["Attachments"]) == 1
    status, _, text = await fleet.get(f"/v1/node/n1/work?index={found['Index']}&wait=1ms", **with_token(NODE_SECRET))
    assert (status, "this node agent is volstore 0.6.0" in text) == (403, True)
