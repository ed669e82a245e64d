"""What an owner reads about a volume: who holds it in words, in the search, the overviews and the history."""

import pytest
from msgspec.structs import replace

from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.registry.api.search import volumes
from volstore.registry.core.lifecycle.rows import Disk
from volstore.registry.core.nodes.commands import SetNodeStatus

HOLD = f"8ca83f60-0000-0000-0000{HOLD_SUFFIX}"


def container(name):
    return {"Kind": "container", "Name": name, "Path": ""}


async def report(api, allocation_id=HOLD, **members):
    stub = {"ID": allocation_id, "NodeID": "node-1", "JobID": "mount", "ClientStatus": "running"}
    stub |= {"DesiredStatus": "run", **members}
    status, _, answer = await api.do("PUT", "/v1/allocations", json={"Allocations": [stub]})
    assert status == 200, answer


async def read(api, path):
    status, _, answer = await api.get(path)
    assert status == 200, answer
    return answer


async def held(api, allocation_id=HOLD, **members):
    await api.report_node()
    await api.register("db", RequestedCapacityMin=5)
    protected = await api.do("PUT", "/v1/volume/csi/db/facts", json={"Protected": True})  # begins level 10
    assert protected[0] == 200, protected
    await report(api, allocation_id, **members)
    assert (await api.claim("db", allocation_id, "write"))[0] == 200


AT_A_PATH = {"TaskGroups": [{"Tasks": [{"Name": "mount", "VolumeMounts": [{"Destination": "/srv/db"}]}]}]}


@pytest.mark.parametrize(
    ("allocation_id", "members", "words"),
    [
        (HOLD, {"UsedBy": [container("pg")]}, "container pg"),
        (HOLD, {"UsedBy": [container("")]}, "a container"),
        (HOLD, {"UsedBy": [container(name) for name in "abcd"]}, "container a, container b, container c and 1 more"),
        (HOLD, {"UsedBy": [{"Kind": "service", "Name": "pg.service", "Path": "/srv"}]}, "service pg"),
        (HOLD, {}, "a container, service or mount"),
        ("a1", {"Job": AT_A_PATH}, "mount /srv/db"),
        ("a1", {"JobID": "web"}, "job web"),
        ("a1", {"JobID": "web", "UsedBy": [7, {"Kind": None}]}, "job web"),
        ("a1", {"JobID": "web", "UsedBy": "everybody"}, "job web"),
    ],
)
async def test_each_answer_names_the_holder(api, allocation_id, members, words):
    await held(api, allocation_id, **members)
    expected = f"{words} on node-1"
    alone = await read(api, "/v1/volume/csi/db/overview")
    assert [(holder["Words"], holder["Writes"]) for holder in alone["Holders"]] == [(expected, True)]
    assert (alone["Overview"]["Holder"], alone["Overview"]["Size"]) == (expected, 5)
    assert (await read(api, "/v1/volumes/find"))["Volumes"][0]["Overview"] == alone["Overview"]
    assert await read(api, "/v1/volumes/overview") == [alone["Overview"]]
    assert (await read(api, "/v1/volume/csi/db/history"))[-1]["Holder"] == expected


async def test_overviews_come_in_pages_that_begin_at_any_id(api):
    await api.report_node()
    for name in "abc":
        await api.register(name)
    _, headers, page = await api.get("/v1/volumes/overview?per_page=2")
    assert ([row["ID"] for row in page], headers["X-Nomad-NextToken"]) == (["a", "b"], "c")
    for first, expected in (("b", ["b", "c"]), ("bb", ["c"]), ("d", [])):
        assert [row["ID"] for row in await read(api, f"/v1/volumes/overview?next_token={first}")] == expected


async def test_the_history_keeps_the_users_of_each_time(api):
    await held(api, UsedBy=[container("pg")])
    await report(api, UsedBy=[container("pg")], DesiredStatus="stop")
    await report(api, UsedBy=[container("pg"), container("dump")])
    await report(api, UsedBy=[container("dump")])
    await api.claim("db", HOLD, "release")
    await report(api, UsedBy=[container("later")], ClientStatus="complete")
    changes = (await read(api, "/v1/volume/csi/db/history"))[2:]
    assert [change["PlainSummary"] for change in changes] == [
        "claimed to write by container pg on node-1",
        "used by container pg, container dump on node-1",
        "released by container dump on node-1",
    ]
    assert [change["Summary"] for change in changes] == [
        "claimed to write by alloc 8ca83f60 (job mount)",
        "new users of alloc 8ca83f60",
        "released by alloc 8ca83f60 (job mount)",
    ]
    assert all(field["Name"] != "users" for change in changes for field in change["Fields"])
    assert list((await read(api, f"/v1/volume/csi/db?as_of={changes[0]['Index']}"))["WriteAllocs"]) == [HOLD]


async def test_a_search_filters_by_class_and_by_trouble(api):
    await held(api)
    await api.report_node("node-2")
    await api.register("local", ExternalID="disk-2", Topologies=[{"Segments": {"dir.csi.volstore/node": "node-2"}}])
    state = api.registry.state
    disk = Disk(plugin_id="plugin-id1", external_id="disk-2", namespace="default", volume_id="local")
    state.lifecycle.put_disk(replace(disk, class_name="fast", home="node-2"))

    async def found(query, fact):
        answer = await read(api, f"/v1/volumes/find?{query}")
        assert answer["Total"] == len(answer["Volumes"])
        return {row["ID"]: row["Overview"][fact] for row in answer["Volumes"]}

    assert await found("class=fast", "LocalTo") == {"local": "node-2"}
    assert await found("class=fas", "Class") == await found("trouble=stuck", "Stuck") == {}
    for node_id in ("node-1", "node-2"):
        assert api.registry.apply(SetNodeStatus(node_id, "down")).status == 200
    assert await found("trouble=stuck", "Stuck") == {
        "db": "node-1 is down and keeps it",
        "local": "node-2, which has its disk, is down",
    }
    assert (await api.get("/v1/volumes/find?trouble=any"))[0] == 400


async def test_a_search_for_trouble_asks_only_the_volumes_that_can_have_it(api, monkeypatch):
    await held(api)
    await api.register("idle", ExternalID="disk-2")
    assert api.registry.apply(SetNodeStatus("node-1", "down")).status == 200
    asked = []
    monkeypatch.setattr(volumes, "why_stuck", lambda state, volume: asked.append(volume.id))
    monkeypatch.setattr(volumes, "usage_of", lambda state, board, volume: asked.append(volume.id))
    for trouble in ("stuck", "full"):
        await read(api, f"/v1/volumes/find?trouble={trouble}")
    assert asked == ["db"]  # A scheduler's claim has no attachment, and so no usage.
