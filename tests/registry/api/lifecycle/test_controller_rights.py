"""A call with secrets goes only to a node that may mount in their namespace."""

import pytest

from tests.registry.api.lifecycle.agent import ABLE, Agent
from tests.registry.api.lifecycle.helpers import body
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.rows import Allocation
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.store import levels
from volstore.registry.health.nodes.controller_rights import of_controllers
from volstore.registry.health.nodes.problems import of_mounts
from volstore.registry.health.volumes import operations


@pytest.fixture
async def stranger(agent):
    """A controller with the lowest ID, which may mount nowhere and answers no call."""
    other = Agent(agent.api, "a0", "44444444-4444-4444-4444-444444444444")
    await other.may_mount_in()
    await other.runs("p", ABLE | {"SupportsAttachDetach": True, "SupportsListVolumes": False})
    return other


def pass_time(agent):
    agent.api.registry.apply(AdvanceTime(agent.api.registry.state.log_time, 6 * 10**9))


async def test_each_call_with_secrets_passes_a_stranger_by(agent, stranger):
    secrets = {"X-Nomad-CSI-Secrets": "key=hush"}
    for method, path, given in (
        ("PUT", "volume/csi/v/create", body()),
        ("PUT", "volume/csi/f/create", body("f", Secrets=None, MountOptions={"MountFlags": ["password=hush"]})),
        ("PUT", "volume/csi/v", body(RequestedCapacityMin=2**31)),
        ("PUT", "volumes/snapshot", {"Snapshots": [{"SourceVolumeID": "v", "Name": "s", "PluginID": "p"}]}),
        ("GET", "volumes/snapshot?plugin_id=p", None),
    ):
        status, answer = await agent.admin(method, f"/v1/{path}", given, headers=secrets if method == "GET" else None)
        assert (status, "isn't checked" in str(answer)) == (200, False), answer
        assert (await stranger.work())["Operations"] == []


async def test_a_call_without_secrets_needs_no_right_to_mount(agent):
    assert (await agent.admin("PUT", "/v1/volume/csi/v/create?namespace=other", body(Secrets=None)))[0] == 200


async def test_an_operation_says_why_it_waits_and_goes_on_with_the_right(agent):
    path, state = "/v1/volume/csi/v/create?namespace=other", agent.api.registry.state
    status, answer = await agent.admin("PUT", path, body())
    assert (status, "may not mount there" in answer) == (503, True), answer
    (problem,) = operations.of_all(state)
    assert "volstore acl policy apply node-n1 -" in problem.text
    await agent.may_mount_in("*")
    pass_time(agent)
    assert (await agent.admin("PUT", path, body()))[0] == 200


async def test_a_list_and_a_register_name_the_cure(agent):
    path, headers = "/v1/volumes/snapshot?plugin_id=p&namespace=other", {"X-Nomad-CSI-Secrets": "key=hush"}
    status, answer = await agent.admin("GET", path, headers=headers)
    assert (status, "may not mount there" in answer) == (409, True)
    status, answer = await agent.admin("PUT", "/v1/volume/csi/v?namespace=other", body(ExternalID="disk"))
    assert (status, "may not mount there" in answer["Warnings"]) == (200, True)
    assert [(it.node_id, it.namespace) for it in of_controllers(agent.api.registry.state)] == [("n1", "other")]


async def test_before_the_rule_a_stranger_is_named_and_still_called(agent, stranger, monkeypatch):
    assert (await agent.admin("PUT", "/v1/volume/csi/v/create", body()))[0] == 200
    assert list(of_controllers(agent.api.registry.state)) == []
    monkeypatch.setattr(levels, "SECRETS_GO_TO_MOUNTERS", levels.LEVEL + 1)
    assert [it.node_id for it in of_controllers(agent.api.registry.state)] == ["a0"]
    await agent.admin("PUT", "/v1/volume/csi/w/create?wait=1ms", body("w"))
    assert "hush" in str(await stranger.work())
    monkeypatch.undo()
    assert (await stranger.work())["Operations"] == []


async def test_an_attach_waits_for_the_right_and_holds_up_no_other(agent, stranger):
    state = agent.api.registry.state
    await stranger.may_mount_in("*")
    for id, secrets in (("v", {"key": "hush"}), ("plain", None)):
        stranger.controllers, kept = {}, stranger.controllers
        await stranger.report()
        assert (await agent.admin("PUT", f"/v1/volume/csi/{id}/create", body(id, Secrets=secrets)))[0] == 200
        stranger.controllers = kept
    await stranger.may_mount_in()
    await stranger.report()
    for id in ("v", "plain"):
        allocation = Allocation(
            id=f"of-{id}",
            namespace="default",
            node_id="n1",
            job_id="j",
            client_status="running",
            desired_status="run",
            stub={},
        )
        assert agent.api.registry.apply(PutAllocationsAnywhere((allocation,))).status == 200
        claim = {"AllocationID": f"of-{id}", "Mode": "write"}
        status, answer = await agent.admin("PUT", f"/v1/volume/csi/{id}/claim", claim)
        assert status == 200, answer
    assert [it["Secrets"] for it in (await stranger.work())["Operations"]] == [{}]
    assert any("may not mount there" in problem.text for problem in of_mounts(state, 0))
    await stranger.may_mount_in("*")
    pass_time(agent)
    assert "hush" in str(await stranger.work())
