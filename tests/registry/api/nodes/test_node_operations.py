"""Drains, eligibility and allocations of nodes, as Nomad's command line and client ask for them."""

import asyncio
from typing import Any

import pytest

from tests.registry.api.events.listening import listen
from tests.registry.http.conftest import Api

DRAIN = {"NodeID": "node-1", "DrainSpec": {"Deadline": 0, "IgnoreSystemJobs": True}, "MarkEligible": False}
END = {"NodeID": "node-1", "DrainSpec": None, "MarkEligible": True, "Meta": {"by": "me"}}


async def node(api: Api) -> Any:
    return (await api.get("/v1/node/node-1"))[2]


async def use(api: Api) -> None:
    """An allocation on node-1 holds a volume."""
    await api.report_node()
    await api.register("v")
    await api.allocate("a1")
    assert (await api.claim("v", "a1"))[0] == 200


async def test_a_drain_ends_with_the_last_claim_on_its_node(api: Api) -> None:
    await use(api)
    status, headers, answer = await api.do("PUT", "/v1/node/node-1/drain", json=DRAIN)
    assert (status, answer["NodeModifyIndex"]) == (200, answer["Index"])
    found = await node(api)
    assert (found["Drain"], found["SchedulingEligibility"], found["LastDrain"]["Status"]) == (
        True,
        "ineligible",
        "draining",
    )
    assert found["DrainStrategy"]["IgnoreSystemJobs"]
    assert found["DrainStrategy"]["ForceDeadline"] == "0001-01-01T00:00:00Z"  # no deadline, to Go
    waiting = asyncio.create_task(api.get(f"/v1/node/node-1?index={headers['X-Nomad-Index']}&wait=60s"))
    await api.allocate("a1", ClientStatus="complete")
    _, _, found = await waiting
    assert (found["DrainStrategy"], found["LastDrain"]["Status"]) == (None, "complete")
    assert found["SchedulingEligibility"] == "ineligible"


async def test_a_client_that_waits_for_the_end_of_an_empty_nodes_drain_sees_it(api: Api) -> None:
    """`nomad node drain -enable` waits for a change after the index of its own write."""
    await api.report_node()
    _, headers, _ = await api.do("PUT", "/v1/node/node-1/drain", json=DRAIN)
    _, _, found = await api.get(f"/v1/node/node-1?index={headers['X-Nomad-Index']}&wait=60s")
    assert (found["DrainStrategy"], found["LastDrain"]["Status"]) == (None, "complete")


async def test_a_drain_can_be_asked_for_as_python_nomad_does(api: Api) -> None:
    await api.report_node()
    await api.register("v")
    await api.allocate("a1")
    assert (await api.claim("v", "a1"))[0] == 200
    for on, eligibility in (("true", "ineligible"), ("false", "eligible")):
        status, _, _ = await api.do("PUT", f"/v1/node/node-1/drain?enable={on}")
        _, _, node = await api.get("/v1/node/node-1?stale=False")
        assert (status, str(node["Drain"]).lower(), node["SchedulingEligibility"]) == (200, on, eligibility)
    assert (await api.do("PUT", "/v1/node/node-1/drain?enable=maybe"))[0] == 400


async def test_a_drain_can_be_called_off(api: Api) -> None:
    await use(api)
    await api.do("PUT", "/v1/node/node-1/drain", json=DRAIN)
    status, _, text = await api.do("PUT", "/v1/node/node-1/eligibility", json={"Eligibility": "eligible"})
    assert (status, "while it is draining" in text) == (409, True)
    assert (await api.do("PUT", "/v1/node/node-1/drain", json=END))[0] == 200
    found = await node(api)
    assert (found["Drain"], found["SchedulingEligibility"]) == (False, "eligible")
    assert (found["LastDrain"]["Status"], found["LastDrain"]["Meta"]) == ("canceled", {"by": "me"})


async def test_an_operators_change_is_reported_and_is_no_sign_of_life(api: Api) -> None:
    await use(api)
    deadline = api.registry.heartbeats._deadlines["node-1"]
    async with listen(api, "topic=Node") as stream:
        for body in (DRAIN, END, {"DrainSpec": {"Deadline": 5}}):
            assert (await api.do("PUT", "/v1/node/node-1/drain", json=body))[0] == 200
        await api.allocate("a1", ClientStatus="complete")
        await api.do("PUT", "/v1/node/node-1/eligibility", json={"Eligibility": "eligible"})
        words = [told for _, _, told in (await stream.summaries(6))[1:]]
    assert words == [
        "drain begun",
        "drain ended, eligible",
        "drain begun",
        "drain ended, ineligible",
        "eligible",
    ]
    assert api.registry.heartbeats._deadlines["node-1"] == deadline


async def test_eligibility_outlives_reports(api: Api) -> None:
    await api.report_node()
    for word in ("ineligible", "eligible"):
        status, _, _ = await api.do(
            "PUT", "/v1/node/node-1/eligibility", json={"NodeID": "node-1", "Eligibility": word}
        )
        assert status == 200
        await api.report_node()
        assert (await node(api))["SchedulingEligibility"] == word


@pytest.mark.parametrize(
    ("path", "body", "fault"),
    [
        ("drain", {}, "missing DrainSpec"),
        ("drain", {"NodeID": "other", "DrainSpec": {}}, "other"),
        ("drain", {"DrainSpec": {"Deadline": "1h"}}, "DrainSpec.Deadline: expected a number"),
        ("eligibility", {}, 'invalid scheduling eligibility ""'),
        ("eligibility", {"Eligibility": "maybe"}, "one of: eligible, ineligible"),
    ],
)
async def test_a_word_that_says_nothing_changes_nothing(api: Api, path: str, body: Any, fault: str) -> None:
    await api.report_node()
    before = api.registry.state.index
    status, _, text = await api.do("PUT", f"/v1/node/node-1/{path}", json=body)
    assert (status, fault in text) == (400, True), text
    assert api.registry.state.index == before


async def test_operations_on_no_node_say_so(api: Api) -> None:
    for path, body in (("drain", {"DrainSpec": {}}), ("eligibility", {"Eligibility": "eligible"}), ("purge", None)):
        assert (await api.do("PUT", f"/v1/node/none/{path}", json=body))[::2] == (404, "node not found")


async def test_a_nodes_allocations_are_whole(api: Api) -> None:
    """`nomad node status ID` adds up resources and job versions without looking whether there are any."""
    await use(api)
    await api.allocate("b1", NodeID="other")
    status, _, (found,) = await api.get("/v1/node/node-1/allocations")
    assert (status, found["ID"], found["Job"]["Version"]) == (200, "a1", 0)
    assert found["Resources"] == {"CPU": 0, "MemoryMB": 0, "DiskMB": 0, "IOPS": 0}
    assert (await api.get("/v1/node/none/allocations"))[2] == []


async def test_a_purged_node_is_gone(api: Api) -> None:
    await api.report_node()
    status, _, answer = await api.do("PUT", "/v1/node/node-1/purge")
    assert (status, answer["EvalIDs"]) == (200, [])
    assert (await api.get("/v1/node/node-1"))[0] == 404
