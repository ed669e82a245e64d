"""When a request leaves its server, and when it must not. The servers are scripted, and the time is virtual."""

import asyncio
import itertools
import json
from contextlib import nullcontext
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.routes import API
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.client import Client, Connection, HttpError, Unreachable, Volume
from volstore.client.errors import refused, silent
from volstore.client.exchange import Answer
from volstore.client.members import MEMBERS, NEVER_REPEATED
from volstore.client.over_aiohttp import OverAiohttp
from volstore.protocol.probes import READY, SOCKET_HEADER
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.http.server.commit import TOO_MANY_OF_ONE

A, B, C, PROXY = (f"10.0.0.{number}" for number in (1, 2, 3, 9))
ALL = f"{A},{B},{C}"
SILENT, CUT_OFF, DEAD = "silent", "cut off", "dead"


class Cluster(OverAiohttp):
    """`faults` has the state of each sick server. A healthy server needs `takes` seconds for anything but a probe. The
    name `all` stands for the three servers, and PROXY passes requests on to them in turn."""

    def __init__(self, faults=(), *, takes=0.0, latency=0.001, product="volstore"):
        super().__init__(None)
        self.faults, self.takes, self.latency, self.product = dict(faults), takes, latency, product
        self.asked, self.probes, self.keys = [], [], set()
        self.indexes = dict.fromkeys((A, B, C), 5)
        self._turns = itertools.cycle((A, B, C))

    async def addresses_of(self, host):
        return [A, B, C] if host == "all" else []

    async def send(self, server, request):
        host = request.address or urlsplit(server).hostname
        host = next(self._turns) if host == PROXY else host
        if self.faults.get(host) == DEAD:
            raise refused(server, ConnectionRefusedError(111, "Connection refused"), sent=False)
        is_own = not request.target.startswith((READY, MEMBERS))
        (self.asked if is_own else self.probes).append(host)
        if request.method != "GET":
            self.keys.add(request.headers.get("Idempotency-Key"))
        try:
            async with asyncio.timeout(request.seconds):
                await asyncio.sleep(self.latency)
                status, text = await self._answer(host, request, is_own)
                while self.faults.get(host) == SILENT:  # noqa: ASYNC110  # Tests change the plain dictionary.
                    await asyncio.sleep(0.1)
        except TimeoutError:
            raise silent(server, request, sent=True) from None
        headers = {"Server": self.product, SOCKET_HEADER: f"{host}:4646", "X-Nomad-Index": str(self.indexes[host])}
        return Answer(server, status, headers, text.encode())

    async def _answer(self, host, request, is_own):
        if not is_own:
            return (403, "") if request.target != READY else (503 if self.faults.get(host) else 200, "")
        if self.faults.get(host) == CUT_OFF and not request.is_stale:
            await asyncio.sleep(5)
            return 503, "No cluster leader" + ("" if request.method == "GET" else ": the write was not applied")
        [index], until = parse_qs(urlsplit(request.target).query).get("index", [0]), self.now() + 60
        while self.indexes[host] <= int(index) and self.now() < until:  # noqa: ASYNC110  # As above.
            await asyncio.sleep(0.5)
        await asyncio.sleep(self.takes)
        return 200, json.dumps({"ID": "v", "ModifyIndex": self.indexes[host]})


def run(cluster, program, address=ALL, **options):
    """Return what `program` returns with a client, and the seconds that it took."""

    async def main():
        async with Client(Connection(address), transport=cluster, **options) as client:
            return await program(client), scheduler.now

    scheduler, errors = Scheduler(), []
    task = NodeLoop(scheduler, failed=errors.append).create_task(main())
    scheduler.run(600)
    assert errors == []
    return task.result()


def read(client):
    return client.read(Volume, "v")


def write(client):
    return client.deregister("v")


@pytest.mark.parametrize("patience", [0, 30])
@pytest.mark.parametrize("address", [ALL, "all", PROXY])
@pytest.mark.parametrize("fault", [SILENT, CUT_OFF])
@pytest.mark.parametrize("program", [read, write])
def test_a_request_leaves_a_sick_server_within_two_seconds_and_keeps_its_key(program, fault, address, patience):
    cluster = Cluster({A: fault})
    assert run(cluster, program, address, patience=patience)[1] < 2
    assert len(cluster.keys) == (program is write)
    assert None not in cluster.keys


@pytest.mark.parametrize("address", [ALL, "all", A])
@pytest.mark.parametrize("latency", [0.001, 0.7, 3])
def test_a_slow_request_is_sent_once_and_is_waited_for(address, latency):
    cluster = Cluster(takes=40, latency=latency)
    run(cluster, write, address)
    assert cluster.asked == [A]


def test_a_slow_request_behind_a_proxy_has_few_copies_and_none_if_it_is_meant_to_wait():
    cluster = Cluster(takes=40)
    assert run(cluster, write, PROXY)[1] < 41
    assert len(cluster.asked) == 4
    cluster = Cluster(takes=40)
    run(cluster, lambda client: client.request("PUT", "/v1/volume/csi/v/claim", {"wait": "1m"}), PROXY)
    assert len(cluster.asked) == 1


def test_a_silent_server_is_left_on_a_slow_network_too():
    assert run(Cluster({A: SILENT}, latency=1.5), read, patience=0)[1] < 15


def test_a_quick_request_causes_no_probe():
    cluster = Cluster()
    run(cluster, write, patience=0)
    assert cluster.probes == []


@pytest.mark.parametrize("fault", [SILENT, CUT_OFF])
def test_many_watches_go_on_within_five_seconds_with_the_probes_of_one(fault, monkeypatch):
    monkeypatch.setattr(
        "volstore.client.members.SPREAD_AFTER", 10**6
    )  # The watches must all stay at the faulty server.

    def probes_of(count):
        async def program(client):
            watches = [client.watch(Volume, "v") for _ in range(count)]
            await asyncio.gather(*map(anext, watches))
            changes = asyncio.gather(*map(anext, watches))
            await asyncio.sleep(10.1)
            cluster.faults[A], cluster.indexes = fault, {A: 5, B: 6, C: 6}
            assert {row.modify_index for row in await changes} == {6}
            await asyncio.gather(*(watch.aclose() for watch in watches))

        cluster = Cluster()
        assert run(cluster, program)[1] < 15
        return cluster.probes

    assert probes_of(200) == probes_of(1)


@pytest.mark.parametrize(
    ("product", "path"),
    [
        ("", "/v1/volume/csi/v"),
        ("volstore", "/v1/operator/raft/transfer-leadership"),
        ("volstore", "/v1/operator/snapshot"),
        ("volstore", "/v1/acl/token"),
    ],
)
def test_a_write_that_must_not_move_avoids_a_silent_server_and_then_stays(product, path):
    async def program(client):
        await read(client)
        cluster.faults[A], cluster.takes = SILENT, 5
        writing = asyncio.create_task(client.request("PUT", path))
        await asyncio.sleep(2)
        cluster.faults = {B: SILENT}
        await asyncio.sleep(20)
        cluster.faults = {}
        await writing

    cluster = Cluster(product=product)
    run(cluster, program)
    assert cluster.asked == [A, B]


def test_a_write_that_must_not_move_avoids_a_silent_server_on_a_slow_network_too():
    cluster = Cluster({A: SILENT}, latency=1.5)
    run(cluster, lambda client: client.request("PUT", "/v1/acl/token"), patience=0)
    assert cluster.asked in ([B], [C])


def test_a_write_is_not_repeated_at_a_nomad_that_has_never_answered():
    cluster = Cluster({A: SILENT}, product="")
    with pytest.raises(Unreachable, match="may still take effect"):
        run(cluster, write, patience=0)
    assert cluster.asked == [A]


def test_each_write_obeys_a_key_or_is_never_repeated_or_does_no_harm_twice():
    harmless = {
        *("/v1/node/{id}/heartbeat", "/v1/node/{id}/usage", "/v1/node/{id}/storage-report", "/v1/client/metadata"),
        *("/v1/class/{id}/plan", "/v1/volumes/parse", "/v1/operator/snapshot/preview", "/v1/acl/oidc/auth-url"),
        *("/v1/operator/autopilot/configuration", "/v1/search", "/v1/search/fuzzy", "/v1/volumes/plan"),
        "/v1/plan",
        "/v1/volume/csi/{id}/create",  # As a POST, this is only refused. The PUT obeys a key.
    }
    unprotected = {
        route.path
        for route in (*API, *operator_routes(OneNode()))
        for method, endpoint in route.endpoints.items()
        if method != "GET" and not endpoint.takes_key and not NEVER_REPEATED.match(route.path)
    }
    assert unprotected <= harmless


@pytest.mark.parametrize("order", list(itertools.permutations((A, B, C))))
@pytest.mark.parametrize("fault", [DEAD, SILENT])
@pytest.mark.parametrize("program", [read, write])
def test_without_a_majority_the_living_server_is_heard(program, fault, order):
    cluster = Cluster({A: CUT_OFF, B: fault, C: fault})

    async def fails(client):
        with pytest.raises(HttpError, match="No cluster leader") as caught:
            await program(client)
        return caught.value.text

    text, seconds = run(cluster, fails, ",".join(order), patience=0)
    assert seconds < 13
    assert ("may still take effect" in text) == (program is write and fault == SILENT)


@pytest.mark.parametrize("fault", [DEAD, SILENT])
def test_a_stale_read_finds_the_only_living_server(fault):
    cluster = Cluster({A: fault, B: fault, C: CUT_OFF})
    assert run(cluster, lambda client: client.read(Volume, "v", stale=True))[1] < 2


def test_a_stale_watch_never_goes_back_to_the_state_of_a_server_that_lags():
    async def program(client):
        watch = client.watch(Volume, "v")
        first = await anext(watch)
        cluster.faults, cluster.indexes = {A: DEAD}, {A: 5, B: 3, C: 3}
        asyncio.get_running_loop().call_later(100, cluster.indexes.update, {B: 6})
        second = await anext(watch)
        await watch.aclose()
        return first.modify_index, second.modify_index

    cluster = Cluster()
    assert run(cluster, program, stale=True)[0] == (5, 6)


@pytest.mark.parametrize(("fault", "patience", "is_sent"), [(None, 0, True), (None, 30, False), (SILENT, 0, False)])
def test_a_write_drops_its_key_only_without_patience_and_if_no_copy_may_be_waiting(fault, patience, is_sent):
    class Full(Cluster):
        async def send(self, server, request):
            answer = await super().send(server, request)
            if "Idempotency-Key" in request.headers:
                return answer._replace(status=429, body=TOO_MANY_OF_ONE.encode())
            return answer

    cluster = Full({A: fault})
    with nullcontext() if is_sent else pytest.raises(Unreachable if fault else HttpError):
        run(cluster, write, patience=patience)
    assert (None in cluster.keys) == is_sent
