"""The operator's routes: refusals, forwarding to the leader, and a server's own figures."""

from collections.abc import AsyncIterator
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cluster.sealing import Keyring, key_id_of, key_name
from tests.registry.api.operator.helpers import Node, serving
from tests.registry.core.machine import grant_token, put_node
from tests.registry.http.cluster_admin import NODE, cut_off
from volstore.registry.api.operator.cluster_admin import NewPeer
from volstore.registry.backup.archive import digest_header, pack, unpack
from volstore.registry.backup.sealed import BackupKeys
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.rows import Node as NodeRow
from volstore.registry.health import checks
from volstore.registry.health.nodes.problems import MOUNT_BROKEN, VOLUME_ABNORMAL
from volstore.registry.health.problem import Problem

NEW_PEER = {"Name": "s4", "Address": "127.0.0.1:4677", "Incarnation": "00ff"}


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async for one in serving():
        yield one


@pytest.fixture
async def leader() -> AsyncIterator[Node]:
    """Another node, which leads."""
    async for one in serving():
        yield one


async def test_a_member_is_named_by_id_name_or_address(node: Node) -> None:
    for name in ("id=0f0e0d0c", "id=server1", "address=127.0.0.1:4647"):
        assert await node.do("DELETE", f"/v1/operator/raft/peer?{name}") == (200, "")
        assert node.operations.done.pop() == ("remove", "server1")
        status, answer = await node.do("PUT", f"/v1/operator/raft/transfer-leadership?{name}")
        assert (status, answer["Leader"]) == (200, "server1")
    assert (await node.do("POST", "/v1/operator/raft/transfer-leadership"))[0] == 200
    assert node.operations.done[-1] == ("transfer", None)


@pytest.mark.parametrize(
    ("method", "path", "status", "text"),
    [
        ("DELETE", "peer", 400, "Must specify either ?id with the server's ID or ?address with IP:port"),
        ("DELETE", "peer?id=nope", 404, 'id "nope" was not found in the Raft configuration'),
        ("DELETE", "peer?address=127.0.0.1:9", 404, 'address "127.0.0.1:9" was not found in the Raft configuration'),
        ("PUT", "transfer-leadership?id=nope", 404, 'id "nope" was not found'),
    ],
)
async def test_a_member_that_is_not_there_is_not_changed(
    node: Node, method: str, path: str, status: int, text: str
) -> None:
    found, answer = await node.do(method, f"/v1/operator/raft/{path}")
    assert (found, answer[: len(text)]) == (status, text)
    assert node.operations.done == []


@pytest.mark.parametrize(("said", "level"), [({}, 1), ({"Level": None}, 1), ({"Level": 2}, 2)])
async def test_a_new_member_says_who_it_is(node: Node, said: dict[str, Any], level: int) -> None:
    assert await node.do("PUT", "/v1/operator/raft/peer", json=NEW_PEER | said) == (200, "")
    assert node.operations.done == [("add", NewPeer("s4", "127.0.0.1:4677", b"\x00\xff", level))]


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"Name": ""}, "Name must be given"),
        ({"Name": None, "Address": None}, "Name and Address must be given"),
        ({"Incarnation": "xyz"}, "Incarnation: expected hexadecimal digits"),
        ({"Address": "nonsense"}, "Address: 'nonsense' is not HOST:PORT"),
        ({"Name": "a\nb"}, "Name: control character"),
        ({"Address": 7}, "Address: expected a string"),
        ({"Level": 0}, "Level: 0 is out of range, expected 1 to 255"),
        ({"Level": "2"}, "Level: expected a number"),
    ],
)
async def test_a_new_member_that_cannot_be_one_is_refused(node: Node, changes: dict[str, Any], text: str) -> None:
    status, answer = await node.do("PUT", "/v1/operator/raft/peer", json=NEW_PEER | changes)
    assert status == 400
    assert text in answer
    assert node.operations.done == []


async def test_a_request_for_the_leader_is_forwarded_with_its_token(node: Node, leader: Node) -> None:
    node.registry.leads = leader.url.removeprefix("http://")
    headers = {"X-Nomad-Token": "secret", "X-Request-Id": "req-1"}
    async with node.session.put(f"{node.url}/v1/operator/raft/peer", json=NEW_PEER, headers=headers) as response:
        assert response.status == 200
    assert node.operations.done == []
    assert leader.operations.done == [("add", NewPeer("s4", "127.0.0.1:4677", b"\x00\xff"))]
    assert (await node.do("DELETE", "/v1/operator/raft/peer?id=a%26b"))[1] == (
        'id "a&b" was not found in the Raft configuration'
    )


async def test_nodes_that_take_each_other_for_the_leader_do_not_send_on_for_ever(node: Node, leader: Node) -> None:
    node.registry.leads = leader.url.removeprefix("http://")
    leader.registry.leads = node.url.removeprefix("http://")
    assert await node.do("DELETE", "/v1/operator/raft/peer?id=server1") == (
        503,
        "leadership is moving just now: try again",
    )


async def test_a_leader_that_cannot_be_reached_is_named(node: Node) -> None:
    node.registry.leads = "127.0.0.1:1"
    status, answer = await node.do("DELETE", "/v1/operator/raft/peer?id=server1")
    assert status == 503
    assert answer.startswith("the leader, server2 at 127.0.0.1:1, can't be reached: ")


async def test_without_a_leader_a_change_waits_and_then_says_so(node: Node) -> None:
    node.registry.cut_off = True
    assert await node.do("DELETE", "/v1/operator/raft/peer?id=server1") == (503, "No cluster leader")


async def test_health_checks_tell_alive_from_ready_from_leading(node: Node) -> None:
    async def codes() -> list[int]:
        return [(await node.do("GET", f"/v1/agent/health/{kind}"))[0] for kind in ("live", "ready", "leader")]

    assert await codes() == [200, 200, 200]
    node.operations.view = replace(NODE, role="follower", leader="server2")
    assert await codes() == [200, 200, 503]
    assert (await node.do("GET", "/v1/agent/health/leader"))[1] == "this server doesn't lead; server2 does"
    node.operations.view = cut_off()
    assert await codes() == [200, 503, 503]
    assert (await node.do("GET", "/v1/agent/health/ready"))[1] == "No cluster leader"
    known = next(peer.server.raft_address for peer in NODE.peers if peer.server.name == NODE.name)
    for view, reason in (
        (replace(NODE, fault="the disk is full"), "the disk is full"),
        (replace(cut_off(), advertised=known), "No cluster leader"),
        (
            replace(cut_off(), advertised="10.0.0.7:4647"),
            f"No cluster leader: the members look for {NODE.name} at {known}, and it is at 10.0.0.7:4647; run "
            f"`volstore operator move-peer -- {NODE.name} 10.0.0.7:4647` at another member",
        ),
        (replace(NODE, role="learner"), "this server has no vote: it is learner"),
        (
            replace(NODE, caught_up=False),
            f"this server catches up: it has applied the log up to index {NODE.applied_index}",
        ),
    ):
        node.operations.view = view
        assert await node.do("GET", "/v1/agent/health/ready") == (503, reason)


async def test_a_node_that_failed_says_that_it_does_not_live(node: Node) -> None:
    assert (await node.do("GET", "/v1/agent/health/live"))[0] == 200
    node.operations.failure = "a defect in a tick"
    assert await node.do("GET", "/v1/agent/health/live") == (503, "a defect in a tick")


async def test_autopilot_takes_its_settings_as_they_are_and_no_others(node: Node) -> None:
    path = "/v1/operator/autopilot/configuration"
    _, settings = await node.do("GET", path)
    assert await node.do("PUT", f"{path}?cas=1", json=settings) == (200, True)
    status, text = await node.do("PUT", path, json={**settings, "CleanupDeadServers": True})
    assert (status, text[:49]) == (400, "CleanupDeadServers is false, and can't be changed")


async def test_autopilots_health_is_429_when_it_is_bad(node: Node) -> None:
    status, answer = await node.do("GET", "/v1/operator/autopilot/health")
    assert (status, answer["Healthy"], answer["FailureTolerance"]) == (200, True, 0)
    assert answer["Servers"][0]["Name"] == "server1.global"
    (peer,) = NODE.peers
    node.operations.view = replace(NODE, peers=(replace(peer, lag=1000),))
    status, text = await node.do("GET", "/v1/operator/autopilot/health")
    assert status == 429
    assert '"Healthy":false' in text


async def test_the_members_are_shown_as_nomads_command_reads_them(node: Node) -> None:
    status, answer = await node.do("GET", "/v1/operator/raft/configuration")
    assert status == 200
    (server,) = answer["Servers"]
    assert server == {
        "Address": "127.0.0.1:4647",
        "ID": "0f0e0d0c",
        "Leader": True,
        "Name": "server1",
        "Node": "server1.global",
        "RaftProtocol": "3",
        "Voter": True,
    }


async def test_a_backup_is_given_and_taken_back(node: Node) -> None:
    async with node.session.get(f"{node.url}/v1/operator/snapshot") as response:
        saved = await response.read()
        assert response.headers["Digest"].startswith("sha-256=")
        assert response.content_type == "application/gzip"
        index = int(response.headers["X-Nomad-Index"])
    async with node.session.put(f"{node.url}/v1/operator/snapshot", data=saved) as response:
        assert response.status == 200, await response.text()
        assert int(response.headers["X-Nomad-Index"]) > index
    status, text = await node.do("PUT", "/v1/operator/snapshot", data=b"nonsense")
    assert status == 400
    assert text.startswith("validation: this is not a backup of volstore")


async def saved_by(node: Node) -> bytes:
    async with node.session.get(f"{node.url}/v1/operator/snapshot") as response:
        content = await response.read()
        assert response.headers["Digest"] == digest_header(content)
        return content


async def test_a_backup_is_sealed_where_there_is_a_key_and_restored_where_there_is_that_key() -> None:
    first, second = bytes(32), bytes([1]) * 32
    name = key_name(key_id_of(first))
    keyring = Keyring([first])
    keys = BackupKeys(keyring)
    async for node in serving(keys):
        node.registry.apply(put_node(NodeRow(id="n1", name="hush")))
        node.registry.apply(PutNamespace("prod"))
        sealed = await saved_by(node)
        meta, state = unpack(sealed)
        assert (meta.key, b"hush" in state) == (name, False)
        keyring.use([second, first])
        assert unpack(await saved_by(node))[0].key == key_name(key_id_of(second))
        node.registry.apply(DeleteNamespace("prod"))
        assert (await node.do("PUT", "/v1/operator/snapshot", data=sealed))[0] == 200
        assert node.registry.state.namespace("prod") is not None
    plain = pack(replace(meta, key="", version=1, size=len(opened := keys.opened(meta, state))), [opened])
    for has, known in ((), "none"), ((second,), f"only {key_name(key_id_of(second))}"):
        async for other in serving(BackupKeys(Keyring(has))):
            before = other.registry.state.index
            status, text = await other.do("PUT", "/v1/operator/snapshot", data=sealed)
            assert status == 400
            assert text.startswith(
                f"validation: the backup is sealed under backup key {name}, and this server has {known}"
            )
            assert other.registry.state.index == before
            status, text = await other.do("PUT", "/v1/operator/snapshot", data=plain)
            assert status == (400 if has else 200)
            if has:
                assert "isn't sealed, so anybody may have changed it" in text
                assert other.registry.state.index == before
                assert (await other.do("PUT", "/v1/operator/snapshot?allow_unsealed=true", data=plain))[0] == 200
            assert other.registry.state.node("n1") is not None


async def test_a_restore_leaves_no_cluster_open_to_whoever_bootstraps_first(node: Node) -> None:
    node.registry.apply(AdvanceTime(0, 0, 10**18))
    node.registry.apply(PutNamespace("prod"))
    without_tokens, path = await saved_by(node), "/v1/operator/snapshot"
    async for guarded in serving(acl_enabled=True):

        async def restored(query: str, secret: str = "mine", guarded: Node = guarded) -> tuple[int, Any]:
            headers = {"X-Nomad-Token": secret}
            return await guarded.do("PUT", f"{path}{query}", data=without_tokens, headers=headers)

        guarded.registry.apply(AdvanceTime(0, 0, 2 * 10**18))
        guarded.registry.apply(grant_token("a", sha256(b"mine").digest(), "a", "management"))
        assert (await restored("?keep_tokens=true&replace_tokens=true"))[0] == 400
        assert guarded.registry.state.namespace("prod") is None
        assert (await restored(""))[0] == 200
        assert guarded.registry.state.namespace("prod") is not None
        assert (await restored("?replace_tokens=true"))[0] == 200  # its token was kept until now
        assert (await restored(""))[0] == 403


async def test_metrics_count_requests_by_their_routes(node: Node) -> None:
    for path in ("/v1/volume/csi/a", "/v1/volume/csi/b", "/nowhere"):
        assert (await node.do("GET", path))[0] == 404
    assert (await node.do("PATCH", "/v1/volumes"))[0] == 405
    status, text = await node.do("GET", "/v1/metrics?format=prometheus")
    assert status == 200
    found = {
        (sample.name, *sorted(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }
    assert found["volstore_http_requests_total", "/v1/volume/csi/{id}", "404", "GET"] == 2
    assert found["volstore_http_requests_total", "404", "other", "unknown"] == 1
    assert found["volstore_http_requests_total", "/v1/volumes", "405", "other"] == 1
    assert found["volstore_http_request_seconds_count", "/v1/volume/csi/{id}", "GET"] == 2
    assert found["volstore_raft_is_leader",] == 1
    assert found["volstore_raft_peer_lag_entries", "server1"] == 0


@pytest.mark.parametrize(
    ("accept", "is_text"),
    [
        ("application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", True),
        ("text/plain; version=0.0.4", True),
        ("application/json, text/plain, */*", False),
        ("*/*", False),
    ],
)
async def test_a_scraper_gets_text_without_asking_for_a_format(node: Node, accept: str, is_text: bool) -> None:
    status, answer = await node.do("GET", "/v1/metrics", headers={"Accept": accept})
    assert status == 200
    assert ("# TYPE volstore_raft_term gauge" if is_text else "Gauges") in answer


async def test_metrics_have_nomads_shape_in_json(node: Node) -> None:
    await node.do("GET", "/v1/regions")
    status, answer = await node.do("GET", "/v1/metrics")
    assert status == 200
    assert set(answer) == {"Counters", "Gauges", "Points", "Samples", "Timestamp"}
    gauges = {(one["Name"], *one["Labels"].values()): one["Value"] for one in answer["Gauges"]}
    assert gauges["volstore.raft.term",] == 2
    assert gauges["volstore.fsm.objects", "namespaces"] == 1
    (sample,) = [one for one in answer["Samples"] if one["Labels"].get("route") == "/v1/regions"]
    assert sample["Count"] == 1
    assert 0 < sample["Min"] == sample["Max"] == sample["Sum"] == sample["Mean"] < 10
    assert (await node.do("GET", "/v1/metrics?format=xml"))[0] == 400


async def test_bounded_age_is_asked_as_a_duration(node: Node) -> None:
    assert (await node.do("GET", "/v1/volumes?type=csi&max_stale=2s"))[0] == 200
    status, text = await node.do("GET", "/v1/volumes?type=csi&max_stale=2")
    assert status == 400
    assert text.startswith("Invalid max_stale")


async def test_a_drivers_opinion_of_a_mount_is_only_a_warning(monkeypatch):
    problems = [Problem(VOLUME_ABNORMAL, "it looks odd")]
    monkeypatch.setattr(checks, "CHECKS", [checks.Check(lambda seen: problems)])
    async for node in serving():
        health = (await node.do("GET", "/v1/operator/health"))[1]
        assert (health["Healthy"], health["Problems"], health["Warnings"]) == (True, [], ["it looks odd"])
        problems.append(Problem(MOUNT_BROKEN, "it is broken"))
        health = (await node.do("GET", "/v1/operator/health"))[1]
        assert (health["Healthy"], health["Problems"]) == (False, ["it is broken"])
