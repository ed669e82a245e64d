"""A replicated volume from its create to its first promotion, as node agents see it over HTTP with access control."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.registry.api.attachments.helpers import put, work
from tests.registry.core.acl.access import hashed
from tests.registry.core.replicas.cluster import GIB, creation, host
from tests.registry.http.guarded import MANAGEMENT, served, with_token
from volstore.protocol.replicas import IN_STEP, CopiesReport, CopyReport, Granted, Recall
from volstore.protocol.work import Work
from volstore.registry.core.joining.storage_class import AddStorageClass
from volstore.registry.core.restores.commands import NoteRecovery

SECRETS = {name: f"{name * 8}-2222-2222-2222-222222222222" for name in "abc"}
NAMED = {"PluginID": "p", "ExternalID": "disk_v"}


async def done(api, command):
    outcome = await api.registry.submit(command, float("inf"))
    assert outcome.status == 200, outcome
    return outcome.text


async def tell(api, node, route, body):
    return await put(api, f"/v1/node/{node}/{route}", msgspec.to_builtins(body), SECRETS[node])


async def replicas(api, node):
    return msgspec.convert(await work(api, node, SECRETS[node]), Work).replicas


async def create(api, id):
    operation = await done(api, creation(id))
    made = {"volume_id": f"disk_{id}", "capacity_bytes": GIB, "volume_context": {"content": "xfs"}}
    body = {"Attempt": 1, "Code": "OK", "Result": {"volume": made}}
    assert (await put(api, f"/v1/operation/{operation}/outcome", body, SECRETS["a"]))[0] == 200


@pytest.fixture
async def api():
    """Node a runs the calls, and may not mount in the volume's namespace."""
    async for api in served():
        for name, secret in SECRETS.items():
            namespace = "prod" if name == "a" else "default"
            rules = f'plugin {{ policy = "write" }}\nnamespace "{namespace}" {{ capabilities = ["csi-mount-volume"] }}'
            await put(api, f"/v1/acl/policy/node-{name}", {"Name": f"node-{name}", "Rules": rules}, MANAGEMENT)
            await done(api, replace(host(name), node=replace(host(name).node, secret_hash=hashed(secret))))
        await done(api, AddStorageClass("p"))
        await create(api, "v")
        yield api


async def test_only_the_two_hosts_learn_a_disks_secret(api):
    await create(api, "w")
    (first, second), others = await replicas(api, "b"), await replicas(api, "c")
    assert (first.content, first.size, first.minor, first.orders.pair.blank) == ("xfs", GIB, first.port, True)
    assert first.secret == others[0].secret != second.secret
    assert await replicas(api, "a") == []
    for path in ("volume/csi/v", "volume/csi/v/history", "operations", "node/b/volumes"):
        status, _, answer = await api.get(f"/v1/{path}", **with_token(MANAGEMENT))
        assert (status, first.secret in str(answer)) == (200, False)


async def test_a_request_is_granted_once_and_only_to_the_host_of_the_copy(api):
    pair = (await replicas(api, "b"))[0].orders.pair
    body = NAMED | {"CopyID": pair.sides("b")[0].id, "Epoch": pair.epoch, "Request": IN_STEP}
    assert (await put(api, "/v1/node/b/copy-request", body, SECRETS["a"]))[0] == 403
    assert (await tell(api, "a", "copy-request", body))[0] == 404
    granted = msgspec.convert((await tell(api, "b", "copy-request", body))[1], Granted)
    assert [granted.replica] == await replicas(api, "b")
    assert granted.epoch == granted.replica.orders.pair.epoch > pair.epoch
    assert (await tell(api, "b", "copy-request", body))[0] == 412


async def test_hosts_recall_their_pairs_after_a_recovery(api):
    stored = replace((await replicas(api, "b"))[0].orders.pair, epoch=999, blank=False)
    await done(api, NoteRecovery())
    for node in "bc":
        since = (await replicas(api, node))[0].orders.doubted_since
        body = Recall(plugin_id="p", external_id="disk_v", pair=stored, since=since)
        status, answer = await tell(api, node, "copy-recall", body)
        assert status == 200, answer
    orders = (await replicas(api, "b"))[0].orders
    assert (orders.doubted_since, orders.pair.blank) == (0, False)


async def test_reports_are_bounded_and_enter_the_log_only_if_they_are_news(api):
    state = api.registry.state
    seen = CopyReport(plugin_id="p", external_id="other", copy_id="x", fault="unlisted", detail="y" * 3000)
    index = state.index
    for free in (5000, 4990):
        assert (await tell(api, "b", "copies", CopiesReport(copies=[seen])))[0] == 200
        storage = {"PluginID": "p", "Limits": [{"Kind": "space", "Used": 10000 - free, "Available": free}]}
        assert (await tell(api, "b", "storage-report", storage))[0] == 200
    for copies in ([replace(seen, detail="")] * 2001, [replace(seen, percent=101)], [replace(seen, disk="z" * 257)]):
        assert (await tell(api, "b", "copies", CopiesReport(copies=copies)))[0] == 400
    assert (state.index, state.replicas.pools.get(("p", "b")).free) == (index + 2, 5000)
    assert len(state.replicas.reports.get("b").copies["x"].detail) == 512


async def test_a_host_learns_its_highest_mark_from_the_answer_and_from_its_work(api):
    id = (await replicas(api, "b"))[0].orders.pair.sides("b")[0].id
    for mark in (7, 5):
        answer = await tell(api, "b", "copy-checks", {"Checks": [{"CopyID": id, "Mark": mark}]})
        assert answer == (200, {"Marks": {id: 7}})
    for checks in ([{"CopyID": id, "Mark": 2**62}], [{"CopyID": id}] * 101):
        assert (await tell(api, "b", "copy-checks", {"Checks": checks}))[0] == 400
    assert (await replicas(api, "b"))[0].checks.mark == 7
