"""A whole fleet's load on three real nodes, in an open loop.

    python -m tests.bench.fleet [--seconds 300] [--scale 1] [--write]

10,000 hosts send heartbeats, at the 50 a second that their TTLs allow. A plugin update rolls through all of them within
the run: each host reports its plugin as unhealthy, then as healthy at a new version. Of 100,000 volumes 5,000 have a
blocking query each, and 500 an event stream. These volumes get 300 claims and releases a second. 20 lists a second ask
for a host's volumes or for a page of 100. After a third of the run 100 hosts are drained at once. After two thirds the
leader is killed and started again. Latencies leave out the time from a second before the kill until it is ready again.
A wake-up counts from the moment at which its claim was sent. --scale multiplies all numbers and rates.
--write puts the figures into docs/performance.md.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import resource
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import uvloop

from tests.bench.bulk import fill, volume_id
from tests.bench.certificates import secured_agents
from tests.bench.connections import request, send_all
from tests.bench.open_loop import LOST, Client, Refused, percentiles
from tests.bench.processes import processor_seconds, resident_mib
from tests.bench.report import Row, machine, publish
from tests.process.agents import PLUGIN, Agent, digests_agree, leader, ready, until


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
        self._claimed: set[int] = set()
        self._unseen: dict[int, float] = {}
        """When each change was sent that its volume's watcher hasn't seen yet."""
        self._counts: Counter[str] = Counter()
        self._processor: dict[str, float] = {}
        self._outage = (0.0, 0.0)

    def _scaled(self, number: float) -> int:
        return max(1, round(number * self._scale))

    async def run(self, seconds: float) -> dict[str, Any]:
        lead = await leader(self._session, self._nodes)
        await send_all(lead.http, (_report(n, True, "1") for n in range(self._hosts)))
        await send_all(lead.http, map(_placed, range(self._watched)))
        await fill(self._session, lead.url, 0, self._scaled(100_000))
        async with asyncio.TaskGroup() as tasks:
            listening = [tasks.create_task(self._stream(n)) for n in range(self._scaled(500))]
            for number in range(self._watched):
                index, _ = await self._client.ask(request("GET", f"/v1/volume/csi/{volume_id(number)}"))
                listening.append(tasks.create_task(self._watch(number, index)))
            await digests_agree(self._session, self._nodes)
            gc.freeze()  # The generator's own pauses would count as latency.
            figures = await self._load(seconds)
            for task in listening:
                task.cancel()
        await digests_agree(self._session, self._nodes)
        return figures

    async def _load(self, seconds: float) -> dict[str, Any]:
        at_rate = self._client.at_rate
        self._processor = {node.name: -processor_seconds(_pid(node)) for node in self._nodes}
        start, own = time.monotonic(), time.process_time()
        memory, *_ = await asyncio.gather(
            self._memory(seconds),
            at_rate("claims", self._scaled(300 * seconds), seconds, self._claim),
            at_rate("heartbeats", self._scaled(50 * seconds), seconds, self._heartbeat),
            at_rate("lists", self._scaled(20 * seconds), seconds, self._list),
            at_rate("plugin updates", self._hosts, seconds, self._update),
            self._incidents(seconds),
        )
        took, (killed, back) = time.monotonic() - start, self._outage
        used = {node.name: self._processor[node.name] + processor_seconds(_pid(node)) for node in self._nodes}
        used["generator"] = time.process_time() - own
        return {
            **{
                kind: percentiles([latency for due, latency in found if not killed - 1 <= due <= back])
                for kind, found in self._client.latencies.items()
            },
            **self._counts,
            "seconds left out": round(back - killed + 1, 1),
            "percent of a core": {name: round(100 * spent / took) for name, spent in used.items()},
            "MiB of the largest node, by tenths of the run": memory,
            "refusals": self._client.refusals.total(),
            "most frequent refusals": dict(self._client.refusals.most_common(5)),
        }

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
                self._client.refusals[f"blocking queries: {refused}"] += 1
                continue
            self._counts["answers to blocking queries"] += 1
            if number in self._unseen and (holder in body) == (number in self._claimed):
                self._client.note("wake-ups", self._unseen.pop(number))

    async def _stream(self, number: int) -> None:
        while True:
            with suppress(*LOST):  # The stream goes on at another node.
                reader, writer = await self._client.connect(self._client.next_address())
                with closing(writer):
                    writer.write(request("GET", f"/v1/event/stream?topic=CSIVolume:{volume_id(number)}"))
                    while data := await reader.read(1 << 16):
                        self._counts["events"] += data.count(b'"Events":[{')


async def run(seconds: float, scale: float) -> dict[str, Any]:
    # No host may time out while the others are still being loaded.
    with tempfile.TemporaryDirectory() as folder, secured_agents(Path(folder), 3, "--min-heartbeat-ttl=10m") as nodes:
        for node in nodes:
            node.start()
        async with aiohttp.ClientSession() as session, asyncio.timeout(2 * seconds + 900):
            return await Fleet(nodes, session, scale).run(seconds)


def rows(found: dict[str, Any]) -> Iterator[Row]:
    for kind in ("claims", "wake-ups", "heartbeats", "lists", "plugin updates", "drains"):
        yield Row(kind, {name.replace(".", ""): figure for name, figure in found[kind].items()})
    cores = [share for name, share in found["percent of a core"].items() if name != "generator"]
    yield Row("the busiest node", {"core": max(cores)})
    memory = found["MiB of the largest node, by tenths of the run"]
    yield Row("the largest node", {"rss_mib": max(memory)} | {f"mib_after_{n}": mib for n, mib in enumerate(memory)})
    yield Row("refusals", {"failed": found["refusals"]})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=300)
    parser.add_argument("--scale", type=float, default=1)
    parser.add_argument("--write", action="store_true")
    given = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    setting = {"seconds": f"{given.seconds:g}", "scale": f"{given.scale:g}", **machine()}
    found = uvloop.run(run(given.seconds, given.scale))
    for name, figures in found.items():
        print(f"{name}: {json.dumps(figures)}")
    publish(setting, list(rows(found)), "python -m tests.bench.fleet --write", write=given.write)


if __name__ == "__main__":
    main()
