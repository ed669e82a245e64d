"""The short road and the long road give the same bytes, and every rule holds on a connection that is known."""

import asyncio
import contextlib
import json
import random
import re
from dataclasses import replace

import pytest

from tests.process.agents import until
from tests.registry.core.machine import put_volumes
from tests.registry.http.conftest import SETTINGS
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, make_token, served, waiting, with_token
from tests.registry.http.routes import API
from tests.registry.http.wire.helpers import PARSERS, all_of, answer, connect, request, use_parser
from volstore.client import Client, Connection, SyncClient
from volstore.client import Volume as ClientVolume
from volstore.protocol.probes import CLUSTER_HEADER, MEMBERS_HEADER, Lineage
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http.auth.audit import AuditLog
from volstore.registry.http.server.exchange import Exchange
from volstore.registry.http.server.succession import Standing
from volstore.registry.http.wire import roads

READS = 'namespace "default" { policy = "read" }\nnode { policy = "read" }'
ONE, LIST = "/v1/volume/csi/of-default", "/v1/volumes?type=csi"
OWN = Lineage("first", "first", 0, False)
MOVING = ("/v1/metrics", "/v1/client/stats")
"""The bodies of these routes change by themselves."""
IDS = ("of-default", "alloc-default", "n1", "plugin-id1", "default", "none", "a%2Fb", "%ff", "404")
QUERIES = (
    *("", "type=csi", "stale", "stale=maybe", "max_stale=1s", "namespace=prod", "namespace=*&type=csi", "pretty"),
    *("type=csi&per_page=2", "index=1&wait=1ms", "wait=never", "region=mars", "unknown=1", "filter=%28", "a=1&a=2"),
)
HEADERS = (
    *("Accept-Encoding: gzip", "X-Request-Id: r-1", "X-Request-Id: no id", "Origin: http://elsewhere", "Cookie: a=b"),
    *(f"{MEMBERS_HEADER}: ?", f"{CLUSTER_HEADER}: {Lineage('second', 'first', 1, False).header()}"),
    *("Content-Length: 0", "User-Agent: Go-http-client/1.1", "X-Forwarded-For: 192.0.2.1", "Connection: keep-alive"),
)


@pytest.fixture
async def api():
    async for one in served():
        one.server.succession.standing = lambda: Standing(OWN, OWN.header())
        yield one


@pytest.fixture
async def connection(api):
    opened = []

    async def open_one():
        opened.append(await connect(api))
        return opened[-1]

    yield open_one
    for _, writer in opened:
        writer.transport.abort()


def get(target, secret=MANAGEMENT, *more):
    return request(
        "GET", target, headers="".join(f"{line}\r\n" for line in (f"X-Nomad-Token: {secret}", *more)).encode()
    )


def status(answered):
    return int(answered[9:12])


def at_aiohttp(api):
    """How many requests have taken the long road or were handed over."""
    return api.server._runner.server.requests_count


async def known(connection, secret=MANAGEMENT):
    """A connection whose next read with this token needs no parser."""
    connected = await connection()
    assert status(await answer(connected, get(ONE, secret))) == 200
    return connected


def fill(api, count):
    modes = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}
    rows = (Volume(id=f"v{n}", external_id=f"d{n}", plugin_id="plugin-id1", **modes) for n in range(count))
    assert api.registry.apply(put_volumes("default", tuple(rows))).status == 200


def head_of(answered):
    return answered.partition(b"\r\n\r\n")[0]


def undated(answered):
    return re.sub(rb"\r\nDate: [^\r]+ GMT", b"\r\nDate", answered)


async def by_long_road(api, connected, sent, monkeypatch):
    before = at_aiohttp(api)
    with monkeypatch.context() as patch:
        patch.setattr(roads, "SHORT_METHODS", ())
        answered = await answer(connected, sent)
    assert at_aiohttp(api) == before + 1
    return undated(answered)


@pytest.mark.parametrize("parser", PARSERS)
async def test_every_reading_route_gives_the_same_bytes_on_both_roads(api, connection, parser, monkeypatch):
    use_parser(parser, monkeypatch)
    fill(api, 150)
    chance, secrets = random.Random(parser), (MANAGEMENT, client(api, 1, READS), NODE_SECRET, "unknown", "")
    short, long, statuses, count, handed_over = await connection(), await connection(), set(), 0, 0
    for route in (route for route in API if "GET" in route.endpoints):
        for secret in (MANAGEMENT, chance.choice(secrets)):
            headers = chance.sample(HEADERS, chance.choice((0, 1, 2)))
            for query in ("type=csi", *chance.sample(QUERIES, 2)):  # Only the first needs the parser.
                sent = get(f"{route.path.replace('{id}', chance.choice(IDS))}?{query}", secret, *headers)
                expected, before = await by_long_road(api, long, sent, monkeypatch), at_aiohttp(api)
                found = undated(await answer(short, sent))
                count, handed_over = count + 1, handed_over + at_aiohttp(api) - before
                if route.path in MOVING and status(expected) == 200:
                    found, expected = (re.findall(rb"(?m)^(HTTP.*|[\w-]+:)", head_of(one)) for one in (found, expected))
                else:
                    statuses.add(status(found))
                assert found == expected, sent
    assert statuses >= {200, 400, 403, 404, 503}
    assert 0 < handed_over < count / 10


@pytest.mark.parametrize("parser", PARSERS)
async def test_any_byte_in_the_target_of_a_known_connection_means_what_it_means_to_the_parser(
    api, connection, parser, monkeypatch
):
    use_parser(parser, monkeypatch)
    for byte in range(256):
        sent = get(f"{ONE}@?namespace=a@").replace(b"@", bytes([byte]))
        expected = await by_long_road(api, await connection(), sent, monkeypatch)
        assert undated(await answer(await known(connection), sent)) == expected, sent


@pytest.mark.parametrize("target", [ONE, f"{ONE}?stale", f"{LIST}&per_page=20", "/v1/volume/csi/none"])
async def test_a_repeated_read_needs_neither_the_parser_nor_the_task_of_aiohttp(api, connection, target):
    before, connected = at_aiohttp(api), await known(connection)
    ours = api.server._runner.server.connections[-1]
    await answer(connected, get(target))
    assert (at_aiohttp(api), ours._request_count) == (before, 1)


async def test_the_python_clients_take_the_short_road(api):
    def read_twice():
        with SyncClient(settings) as blocking:
            return [blocking.read(ClientVolume, "of-default", stale=stale).id for stale in (False, True)]

    before, settings = at_aiohttp(api), Connection(api.url, token=MANAGEMENT)
    async with Client(settings) as waiting_client:
        for stale in (False, True):
            await waiting_client.read(ClientVolume, "of-default", stale=stale)
        assert len(await waiting_client.find(ClientVolume, per_page="1")) == 1
    assert (await asyncio.to_thread(read_twice), at_aiohttp(api)) == (["of-default"] * 2, before)


async def test_an_answer_without_a_body_is_handed_over(api, connection):
    """The fuzzer of raw requests relies on this request."""
    before, (reader, writer) = at_aiohttp(api), await known(connection)
    writer.write(get("/"))
    assert (status(await reader.readline()) // 100, at_aiohttp(api)) == (3, before + 1)


async def test_a_connection_that_a_proxy_shares_gives_each_caller_its_own_rights(api, connection):
    before, connected, reader = at_aiohttp(api), await connection(), client(api, 1, READS)
    for secret in (MANAGEMENT, reader, reader, MANAGEMENT, MANAGEMENT, "", MANAGEMENT, "unknown"):
        answered = await answer(connected, get("/v1/volume/csi/of-prod?namespace=prod", secret))
        assert status(answered) == (200 if secret == MANAGEMENT else 403)
    assert at_aiohttp(api) == before


async def test_a_narrowed_policy_and_a_deleted_token_hold_at_the_next_read(api, connection):
    secret = client(api, 1, READS)
    connected = await known(connection, secret)
    narrow = {"Name": f"p-{secret[:8]}", "Rules": 'node { policy = "read" }'}
    assert (await api.do("PUT", f"/v1/acl/policy/{narrow['Name']}", json=narrow, **with_token(MANAGEMENT)))[0] == 200
    assert b"Permission denied" in await answer(connected, get(ONE, secret))
    assert (await api.do("DELETE", f"/v1/acl/token/accessor-of-{secret[:8]}", **with_token(MANAGEMENT)))[0] == 200
    assert (await answer(connected, get(ONE, secret))).endswith(b"ACL token not found")


async def test_new_settings_and_a_new_audit_log_hold_at_the_next_read(api, connection, tmp_path):
    secret = client(api, 1, READS)
    connected = await known(connection, secret)
    api.server.audit = AuditLog(file := tmp_path / "audit.jsonl", enforce=False)
    assert status(await answer(connected, get(f"{ONE}?namespace=prod", secret))) == 403
    await until(lambda: file.exists() and file.read_text())
    assert json.loads(file.read_text())["action"] == "readVolume"
    await api.server.audit.close()
    api.server.audit = None
    api.server.use(replace(SETTINGS, requests_per_second=0.001))
    assert [status(await answer(connected, get(ONE, secret))) for _ in range(2)] == [200, 429]


async def test_a_retired_server_refuses_the_next_read(api, connection):
    connected = await known(connection)
    api.server.succession.standing = lambda: Standing(OWN, "retired", "another cluster has taken over")
    answered = await answer(connected, get(ONE))
    assert (status(answered), f"{CLUSTER_HEADER}: retired".encode() in answered) == (503, True)


@pytest.mark.parametrize(
    ("target", "expected", "handed_over"),
    [(ONE, 200, 0), ("/v1/volume/csi/none", 404, 0), (f"{ONE}?namespace=prod", 403, 0), (LIST, 200, 1)],
)
async def test_a_read_passes_one_barrier_and_counts_once(api, connection, target, expected, handed_over):
    fill(api, 150)
    secret = client(api, 1, READS)
    connected = await known(connection, secret)
    api.server.use(replace(SETTINGS, requests_per_second=0.001))  # This allows one request.

    def counts():
        return api.registry.barriers, sum(api.server.requests.counts.values()), at_aiohttp(api)

    barriers, answers, long = counts()
    assert status(await answer(connected, get(target, secret))) == expected
    assert counts() == (barriers + 1, answers + 1, long + handed_over)
    assert status(await answer(connected, get(ONE, secret))) == 429


async def test_a_known_connection_gets_no_answer_without_a_leader(api, connection):
    connected = await known(connection)
    api.registry.cut_off, barriers = True, api.registry.barriers
    assert (status(await answer(connected, get(ONE))), api.registry.barriers) == (503, barriers + 1)
    assert status(await answer(connected, get(f"{ONE}?stale"))) == 200


async def test_a_defect_outside_the_endpoint_is_handed_over(api, connection, monkeypatch):
    connected = await known(connection)
    monkeypatch.delattr(Exchange, "_complete")
    assert status(await all_of(connected, get(ONE))) == 500


async def test_a_hang_up_ends_a_wait_on_the_short_road(api, connection):
    _, writer = await known(connection)
    writer.write(get(f"{ONE}?index={api.registry.state.index}"))
    await waiting(api)
    writer.transport.abort()
    await until(lambda: not len(api.registry.watch))


async def test_a_wait_on_the_short_road_is_not_idle_and_the_time_after_it_is(api, connection):
    api.server.use(replace(SETTINGS, idle_timeout=0.1))
    sent = get(f"{ONE}?index={api.registry.state.index}&wait=300ms")
    assert status(await all_of(await connection(), sent)) == 200


@pytest.mark.parametrize("target", [f"{ONE}?stale", LIST], ids=["small", "handed over"])
async def test_a_server_that_stops_answers_the_waits_on_the_short_road(api, connection, target):
    fill(api, 150)
    connected = await known(connection)
    connected[1].write(get(f"{target}&index={api.registry.state.index}"))
    await waiting(api)
    answered, _ = await asyncio.gather(all_of(connected), api.server.stop())
    assert status(answered) == 200
    assert b"of-default" in answered


async def test_a_stream_is_closed_if_its_client_leaves_during_the_hand_over(api, connection, monkeypatch):
    make_token(api, secret := "33333333-3333-3333-3333-333333333333")
    api.server.use(replace(SETTINGS, waiters_per_token=1))
    hand_over = roads.Roads._hand_over

    def lost_meanwhile(self, *arguments):
        self.transport.abort()
        hand_over(self, *arguments)

    with monkeypatch.context() as patch, contextlib.suppress(ConnectionError):
        patch.setattr(roads.Roads, "_hand_over", lost_meanwhile)
        await all_of(await connection(), get("/v1/event/stream", secret))
    reader, writer = await connection()
    writer.write(get("/v1/event/stream", secret))
    assert status(await reader.readline()) == 200
