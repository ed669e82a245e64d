"""A whole fleet's load on three real servers, in an open loop.

10,000 hosts send heartbeats, at the 50 a second that their TTLs allow. A plugin update rolls through them, as through
all in five minutes: each host reports its plugin as unhealthy, then as healthy at a new version. Of 100,000 volumes
5,000 have a blocking query each, and 500 an event stream. These volumes get 300 claims and releases a second. 20 lists
a second ask for a host's volumes or for a page of 100.

500 more hosts have node agents, which wait for their work. Each holds a volume and stands by for two others; two
standbys a second start again. They report usage as often as 5,000 hosts would. Three run the controller, for two
creates and two snapshots a second.

After a third of the run 100 hosts are drained at once. After two thirds the leader is killed and started again.
Latencies leave out the time from a second before the kill until it is ready again. A wake-up counts from the moment at
which its claim was sent.

The machine doesn't carry the load if a request is refused, a node is marked down, or one claim in a hundred takes more
than 300 times as long as the median claim before the load. The bench then fails, and says what happened on the servers.
"""

import asyncio
import gc
import json
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import aiohttp
import uvloop

from tests.bench.bulk import fill, volume_id
from tests.bench.connections import request, send_all
from tests.bench.installed import NODE_RULES, TOKEN, client_session, installed
from tests.bench.model_agents import ModelAgent, create, register, secret_of, snapshot
from tests.bench.open_loop import LOST, Client, Refused, percentiles
from tests.bench.options import Options
from tests.bench.processes import processor_seconds, resident_mib
from tests.bench.report import Row, short, table
from tests.process.agents import PLUGIN, Agent, digests_agree, get, leader, ready, until
from tests.registry.core.lifecycle.driver import Driver
from volstore.hosts.node.lifecycle.usage import ROUND_SECONDS

_CONTROLLERS = 3
_UPDATE_SECONDS = 300
_SLOWEST_CLAIMS = 300
"""The claims' p99 may be so many times the time of a claim without load. Beyond that, claims pile up in queues."""
_LOG_LINES = 40
_OTHER_KINDS = (
    *("wake-ups", "heartbeats", "lists", "plugin updates", "drains"),
    *("creates", "snapshots", "usage reports", "standbys"),
)


def _host(number: int) -> str:
    return f"{number:08x}-1111-4222-8333-000000000001"


def _allocation(number: int) -> str:
    return f"{number:08x}-aaaa-4222-8333-000000000002"


def _report(number: int, healthy: bool, version: str) -> bytes:
    plugin = {"PluginID": PLUGIN, "Healthy": healthy, "Provider": "ebs", "ProviderVersion": version}
    node = {"ID": _host(number), "Name": f"host-{number}", "Status": "ready", "CSINodePlugins": {PLUGIN: plugin}}
    return request("PUT", f"/v1/node/{_host(number)}", json.dumps(node))


def _placed(number: int) -> bytes:
    stub = {"NodeID": _host(number), "JobID": f"job-{number}", "ClientStatus": "running", "DesiredStatus": "run"}
    return request("PUT", f"/v1/allocation/{_allocation(number)}", json.dumps({"ID": _allocation(number), **stub}))


def _pid(node: Agent) -> list[int]:
    assert node.process is not None
    return [node.process.pid]


class Fleet:
    """Volume n is used by allocation n on host n."""

    def __init__(self, nodes: list[Agent], session: aiohttp.ClientSession, scale: float) -> None:
        self._nodes, self._session, self._scale = nodes, session, scale
        self._hosts, self._watched = self._scaled(10_000), self._scaled(5000)
        self._client = Client([node.http for node in nodes])
        driver = Driver(ids_are_names=True)
        self._agents = [
            ModelAgent(self._ask, number, driver if number < _CONTROLLERS else None)
            for number in range(max(self._scaled(500), 2 * _CONTROLLERS))
        ]
        self._claimed: set[int] = set()
        self._unseen: dict[int, float] = {}
        """When each change was sent that its volume's watcher hasn't seen yet."""
        self._processor: dict[str, float] = {}
        self._outage = (0.0, 0.0)
        self._longest = {"event_loop_delay_seconds": 0.0, "raft_sync_seconds": 0.0}
        """By metric: the longest time that any server has measured since its start."""

    def _scaled(self, number: float) -> int:
        return max(1, round(number * self._scale))

    async def run(self, seconds: float) -> dict[str, Any]:
        lead = await leader(self._session, self._nodes)
        await send_all(lead.http, (_report(n, True, "1") for n in range(self._hosts)))
        await send_all(lead.http, map(_placed, range(self._watched)))
        await fill(self._session, lead.url, 0, self._scaled(100_000))
        await self._start_agents()
        unloaded = await self._claims_without_load()
        async with asyncio.TaskGroup() as tasks:
            listening = [tasks.create_task(self._stream(n)) for n in range(self._scaled(500))]
            listening += [tasks.create_task(self._serve(agent)) for agent in self._agents]
            for number in range(self._watched):
                index, _ = await self._client.ask(request("GET", f"/v1/volume/csi/{volume_id(number)}"))
                listening.append(tasks.create_task(self._watch(number, index)))
            await digests_agree(self._session, self._nodes)
            gc.freeze()  # The generator's own pauses would count as latency.
            figures = await self._load(seconds)
            for task in listening:
                task.cancel()
        await digests_agree(self._session, self._nodes)
        return {**figures, "claims without load": unloaded}

    async def _claims_without_load(self) -> dict[str, float]:
        """Claim and release one volume a hundred times, one request after the other, and return the percentiles."""
        took = []
        for _ in range(200):
            began = time.monotonic()
            await self._claim(0)
            took.append(time.monotonic() - began)
        self._unseen.clear()  # Nobody watches yet.
        return percentiles(took)

    async def _start_agents(self) -> None:
        """Agent n holds the volume kept-n, and the next two stand by for it."""
        agents = self._agents
        for agent in agents:
            agent.as_itself = partial(self._ask, token=secret_of(agent.id))
            name = f"node-{agent.id}"
            await self._ask("PUT", f"/v1/acl/policy/{name}", {"Name": name, "Rules": NODE_RULES})
        await agents[-1].report()
        await register(self._ask, [f"kept-{number}" for number in range(len(agents))])
        await asyncio.gather(*(agent.report() for agent in agents[:-1]))

        async def hold(number: int) -> None:
            for place in range(3):
                await agents[(number + place) % len(agents)].stand_by(f"kept-{number}")
            await agents[number].allocate(allocation := _allocation(self._hosts + number))
            await agents[number].claim(f"kept-{number}", allocation)

        await asyncio.gather(*map(hold, range(len(agents))))

    async def _ask(self, method: str, target: str, body: object = None, token: str = TOKEN) -> Any:
        _, answer = await self._client.ask(request(method, target, "" if body is None else json.dumps(body), token))
        return json.loads(answer or "null")

    async def _serve(self, agent: ModelAgent) -> None:
        index = 0
        while True:
            try:
                work = await agent.work(index)
                index = work["Index"]
                await agent.execute(work)
            except Refused as refused:
                self._client.refused("node agents", refused)

    async def _load(self, seconds: float) -> dict[str, Any]:
        at_rate, first_term = self._client.at_rate, await self._read_metrics(self._nodes)
        began_at = time.strftime("%H:%M:%S UTC", time.gmtime())
        self._processor = {node.name: -processor_seconds(_pid(node)) for node in self._nodes}
        start, own = time.monotonic(), time.process_time()
        memory, *_ = await asyncio.gather(
            self._memory(seconds),
            at_rate("claims", self._scaled(300 * seconds), seconds, self._claim),
            at_rate("heartbeats", self._scaled(50 * seconds), seconds, self._heartbeat),
            at_rate("lists", self._scaled(20 * seconds), seconds, self._list),
            at_rate("heartbeats", round(len(self._agents) * seconds / 200), seconds, self._heartbeat_of_agent),
            at_rate("plugin updates", round(self._hosts * min(1, seconds / _UPDATE_SECONDS)), seconds, self._update),
            at_rate("usage reports", self._scaled(5000 * seconds / ROUND_SECONDS), seconds, self._report_usage),
            at_rate("standbys", self._scaled(2 * seconds), seconds, self._stand_by_again),
            self._create_and_snapshot(seconds),
            self._incidents(seconds),
        )
        took, (killed, back) = time.monotonic() - start, self._outage
        used = {node.name: self._processor[node.name] + processor_seconds(_pid(node)) for node in self._nodes}
        used["generator"] = time.process_time() - own
        terms = await self._read_metrics(self._nodes) - first_term
        heard = [start, *self._client.successes["heartbeats"], start + seconds]
        return {
            **{
                kind: percentiles([latency for due, latency in found if not killed - 1 <= due <= back])
                for kind, found in self._client.latencies.items()
            },
            "percent of a core": {name: round(100 * spent / took) for name, spent in used.items()},
            "MiB of the largest node, by tenths of the run": memory,
            "new terms": terms,
            "longest": self._longest,
            "seconds without a heartbeat": max(later - earlier for earlier, later in pairwise(sorted(heard))),
            "nodes marked down": sum(node.output().count("node_missed_heartbeat") for node in self._nodes),
            "refusals": [
                f"{len(times)} times from second {times[0] - start:.1f} to {times[-1] - start:.1f}: {text}"
                for text, times in self._client.refusals.items()
            ],
            "course": f"The load began at {began_at}. The leader was killed at second {killed - start:.1f}, "
            f"and was ready again at second {back - start:.1f}.",
            "logs": {node.name: node.output().splitlines()[-_LOG_LINES:] for node in self._nodes},
        }

    async def _read_metrics(self, nodes: list[Agent]) -> int:
        """Note the longest stall and the longest sync of these servers, and return their highest Raft term."""
        terms = []
        for node in nodes:
            _, metrics = await get(self._session, f"{node.url}/v1/metrics")
            named = {one["Name"].replace(".", "_"): one for one in (*metrics["Gauges"], *metrics["Samples"])}
            terms.append(int(named["volstore_raft_term"]["Value"]))
            for name, longest in self._longest.items():
                self._longest[name] = max(longest, named[f"volstore_{name}"]["Max"])
        return max(terms)

    async def _memory(self, seconds: float) -> list[int]:
        found = []
        for _ in range(10):
            await asyncio.sleep(seconds / 10)
            found.append(round(max(resident_mib(_pid(node)) for node in self._nodes)))
        return found

    async def _incidents(self, seconds: float) -> None:
        await asyncio.sleep(seconds / 3)
        await self._client.at_rate("drains", self._scaled(100), 0, self._drain)
        await asyncio.sleep(seconds / 3)
        victim = await leader(self._session, self._nodes)
        await self._read_metrics([victim])  # They are lost with its process.
        self._processor[victim.name] += processor_seconds(_pid(victim))
        self._client.addresses.remove(victim.http)
        killed = time.monotonic()
        victim.kill()
        victim.start()
        await until(partial(ready, self._session, victim), 600, "the killed leader's return")
        self._client.addresses.append(victim.http)
        self._outage = killed, time.monotonic()

    async def _claim(self, turn: int) -> None:
        number = turn % self._watched
        self._claimed ^= {number}
        body = {"AllocationID": _allocation(number), "Mode": "write" if number in self._claimed else "release"}
        self._unseen[number] = time.monotonic()
        await self._client.ask(request("PUT", f"/v1/volume/csi/{volume_id(number)}/claim", json.dumps(body)))

    async def _heartbeat(self, turn: int) -> None:
        await self._client.ask(request("PUT", f"/v1/node/{_host(turn % self._hosts)}/heartbeat", "{}"))

    async def _heartbeat_of_agent(self, turn: int) -> None:
        await self._agents[turn % len(self._agents)].heartbeat()

    async def _report_usage(self, turn: int) -> None:
        number = turn % len(self._agents)
        await self._agents[number].report_usage([f"kept-{number}"], turn)

    async def _stand_by_again(self, turn: int) -> None:
        number = turn % len(self._agents)
        await self._agents[number].stand_by(f"kept-{(number - 1) % len(self._agents)}", f"run-{turn}")

    async def _create_and_snapshot(self, seconds: float) -> None:
        async def both(turn: int) -> None:
            began = time.monotonic()
            await create(self._ask, f"made-{turn}")
            self._client.note("creates", began)
            began = time.monotonic()
            await snapshot(self._ask, f"made-{turn}", f"of-{turn}")
            self._client.note("snapshots", began)

        await self._client.at_rate("creates with snapshots", self._scaled(2 * seconds), seconds, both)

    async def _list(self, turn: int) -> None:
        which = f"node_id={_host(turn % self._watched)}" if turn % 2 else "per_page=100"
        await self._client.ask(request("GET", f"/v1/volumes?type=csi&{which}"))

    async def _update(self, number: int) -> None:
        await self._client.ask(_report(number, False, "1"))
        await self._client.ask(_report(number, True, "2"))

    async def _drain(self, number: int) -> None:
        body = json.dumps({"DrainSpec": {"Deadline": 3600 * 10**9}})
        await self._client.ask(request("PUT", f"/v1/node/{_host(number)}/drain", body))

    async def _watch(self, number: int, index: int) -> None:
        path, holder = f"/v1/volume/csi/{volume_id(number)}", f'"WriteAllocs":{{"{_allocation(number)}'.encode()
        while True:
            try:
                index, body = await self._client.ask(request("GET", f"{path}?index={index}"))
            except Refused as refused:
                self._client.refused("blocking queries", refused)
                continue
            if number in self._unseen and (holder in body) == (number in self._claimed):
                self._client.note("wake-ups", self._unseen.pop(number))

    async def _stream(self, number: int) -> None:
        while True:
            with suppress(*LOST):  # The stream goes on at another node.
                reader, writer = await self._client.connect(self._client.next_address())
                with closing(writer):
                    writer.write(request("GET", f"/v1/event/stream?topic=CSIVolume:{volume_id(number)}"))
                    if not (status := await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 200 "):
                        self._client.refused("event streams", Refused(status[9:].decode().strip()))
                        return
                    while await reader.read(1 << 16):
                        pass


async def run(seconds: float, scale: float) -> dict[str, Any]:
    # No host may time out while the others are still being loaded.
    with tempfile.TemporaryDirectory() as folder, installed(Path(folder), 3, "--min-heartbeat-ttl=10m") as nodes:
        async with client_session() as session, asyncio.timeout(2 * seconds + 900):
            return await Fleet(nodes, session, scale).run(seconds)


def rows(options: Options) -> Iterator[Row]:
    found = uvloop.run(run(options.fleet_seconds, options.scale))
    figures = list(_rows(found, options))
    slowdown = found["claims"]["p99_ms"] / found["claims without load"]["p50_ms"]
    figures.append(Row("claims' p99 against a claim without load", slowdown, " times", most=_SLOWEST_CLAIMS))
    if found["refusals"] or found["nodes marked down"] or slowdown > _SLOWEST_CLAIMS:
        lines = ["This machine didn't carry the load.", found["course"], *found["refusals"]]
        lines += [f"{found['nodes marked down']} nodes were marked down.", "", table(figures, "")]
        for name, log in found["logs"].items():
            lines += [f"The end of the log of {name}:", *log, ""]
        raise RuntimeError("\n".join(lines))
    yield from figures


def _rows(found: dict[str, Any], options: Options) -> Iterator[Row]:
    yield Row("claims without load, p50", found["claims without load"]["p50_ms"], " ms")
    for share in ("p50", "p99", "p99.9"):
        yield Row(f"claims, {share}", found["claims"][f"{share}_ms"], " ms")
    for kind in _OTHER_KINDS:
        if kind in found and (figures := found[kind])["count"]:  # A kind is missing if all were refused.
            note = f"p50 {short(figures['p50_ms'])} ms"
            yield Row(f"{kind}, p99", figures["p99_ms"], " ms", note=note)
    terms = f"changes of Raft's term: {found['new terms']}"
    yield Row("longest time without any heartbeat", found["seconds without a heartbeat"], " s", note=terms)
    stall, sync = (1000 * seconds for seconds in found["longest"].values())
    yield Row("longest stall of a server", stall, " ms", note=f"longest sync {short(sync)} ms")
    *cores, generator = found["percent of a core"].values()
    yield Row("processor use of the busiest server", max(cores), "% of a core", note=f"the clients use {generator}%")
    memory = found["MiB of the largest node, by tenths of the run"]
    note = f"{memory[0]} MiB after a tenth of the {options.fleet_seconds:,} s"
    yield Row("memory of the largest server", max(memory), " MiB", note=note)
