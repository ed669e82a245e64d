"""The routes of standbys: who may join, move and read, and how each learns of a change."""

import asyncio

from tests.registry.api.attachments.helpers import OTHER_SECRET, fleet, put, work
from tests.registry.api.events.listening import listen
from tests.registry.api.helpers import JOINING, READS, join, prepare
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, waiting, with_token
from volstore.protocol.phrases import LACKS_FILE

__all__ = ["fleet"]

MOVE = "/v1/volume/csi/of-default/move"


async def listed(api, query="", secret=MANAGEMENT):
    status, _, rows = await api.get(f"/v1/standbys{query}", **with_token(secret))
    assert status == 200, rows
    return [(row["NodeID"], row["State"], row["HolderID"]) for row in rows]


async def test_only_the_node_itself_joins_and_only_where_it_may_mount(fleet):
    assert (await put(fleet, "/v1/node/n2/standby", JOINING, OTHER_SECRET))[0] == 403
    await prepare(fleet, "n2")
    assert (await put(fleet, "/v1/node/n2/standby", JOINING, NODE_SECRET))[0] == 403
    assert (await put(fleet, "/v1/node/n2/standby", {**JOINING, "RunID": ""}, OTHER_SECRET))[0] == 400
    assert (await put(fleet, "/v1/node/n2/standby", JOINING, OTHER_SECRET))[0] == 200
    leave = "/v1/node/n2/standby?volume_id=of-default&run_id=run"
    assert (await fleet.do("DELETE", leave, **with_token(NODE_SECRET)))[0] == 403
    assert await listed(fleet) == [("n2", "waiting", "n1")]
    assert (await fleet.do("DELETE", leave, **with_token(OTHER_SECRET)))[0] == 200
    assert await listed(fleet) == []


async def test_a_list_is_in_the_order_of_the_queue_for_those_who_may_read_the_volume(fleet):
    await join(fleet, "n1", "n2")
    assert await listed(fleet, secret=client(fleet, 1, READS)) == [("n1", "holding", ""), ("n2", "waiting", "n1")]
    assert await listed(fleet, "?namespace=*", client(fleet, 2, 'node { policy = "write" }')) == []
    assert await listed(fleet, "?node_id=n2&namespace=*") == [("n2", "waiting", "n1")]
    assert await listed(fleet, "?volume_id=another") == []
    assert (await put(fleet, MOVE, {"NodeID": "n2"}, MANAGEMENT))[0] == 200
    _, headers, (first,) = await fleet.get("/v1/standbys?per_page=1", **with_token(MANAGEMENT))
    assert first["NodeID"] == "n2"
    assert await listed(fleet, f"?next_token={headers['X-Nomad-NextToken']}") == [("n1", "waiting", "")]


async def test_a_move_needs_the_right_to_mount_and_wakes_the_holder_lists_and_streams(fleet):
    await join(fleet, "n1", "n2")
    for secret in (client(fleet, 1, READS), OTHER_SECRET):
        assert (await put(fleet, MOVE, {"NodeID": "n2"}, secret))[0] == 403
    assert (await put(fleet, MOVE, {}, MANAGEMENT))[0] == 400
    index = fleet.registry.state.index
    holder = asyncio.create_task(work(fleet, index=index))
    lists = asyncio.create_task(listed(fleet, f"?index={index}"))
    await waiting(fleet, 2)
    async with listen(fleet, "topic=Standby:n1", **with_token(MANAGEMENT)) as stream:
        assert (await put(fleet, MOVE, {"NodeID": "n2"}, MANAGEMENT))[0] == 200
        assert (await stream.summaries(1))[0][2] == "node n1 waits for volume of-default"
    told = await holder
    assert (told["Standbys"][0]["State"], told["Attachments"][0]["Claims"][0]["Released"]) == ("waiting", True)
    assert await lists == [("n2", "waiting", "n1"), ("n1", "waiting", "")]


async def test_a_move_and_a_drain_are_refused_while_the_standby_lacks_a_bound_file(fleet):
    await join(fleet, "n1", "n2")

    async def doubts(text):
        body = {"VolumeID": "of-default", "RunID": "run", "Doubt": text}
        assert (await put(fleet, "/v1/node/n2/inventory", body, OTHER_SECRET))[0] == 200

    await doubts(f"{LACKS_FILE} /etc/Caddyfile; copy that")
    for path, body in ((MOVE, {"NodeID": "n2"}), ("/v1/node/n1/drain", {"DrainSpec": {"Deadline": 0}})):
        status, *_, text = await put(fleet, path, body, MANAGEMENT)
        assert (status, "/etc/Caddyfile; copy that" in str(text)) == (409, True)
    assert (await put(fleet, "/v1/node/n1/drain", {"DrainSpec": None}, MANAGEMENT))[0] == 200
    assert await listed(fleet) == [("n1", "holding", ""), ("n2", "waiting", "n1")]
    await doubts("its images can't be checked")
    assert (await put(fleet, MOVE, {"NodeID": "n2"}, MANAGEMENT))[0] == 200
