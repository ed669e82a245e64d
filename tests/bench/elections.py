"""Which time-outs elect no leader needlessly? One cluster from `volstore setup` for each value of raft_multiplier.

    python -m tests.bench.elections busy [--minutes 30] [--multipliers 1 2 3 4 5]
    python -m tests.bench.elections waiters [--waiters 5000]

`busy` runs all clusters side by side, with busy cores and a busy disk, and gives each up to two writes a second. No
server fails, so each new Raft term is a needless election. At the end, it pauses leaders, and times the next write. Run
it at the usual priority, because the installed unit gives a server no higher priority.

`waiters` runs one cluster at a time. Its leader answers thousands of blocking queries at once, ten times.
"""

import argparse
import asyncio
import os
import resource
import signal
import ssl
import sys
import time
from contextlib import ExitStack
from itertools import chain
from statistics import median
from typing import Any

import uvloop

from tests.bench import report
from tests.bench.busy import busy
from tests.bench.connections import Connection, connect, request
from tests.process.agents import PLUGIN, until, volume
from tests.process.sites import Site, a_site
from volstore.agent.config import multiplied_times
from volstore.client import SyncClient
from volstore.setup.services import Processes

_NAMES = ("s1", "s2", "s3")
_WAKES, _PAUSES = 10, 9
_NODE = "00000001-1111-2222-3333-000000000001"


class Candidate:
    """A cluster with one value of raft_multiplier. Its clients repeat a request that meets an election."""

    def __init__(self, site: Site, multiplier: int) -> None:
        self.site, self.multiplier = site, multiplier
        site.variables = {"VOLSTORE_RAFT_MULTIPLIER": str(multiplier), "VOLSTORE_MIN_HEARTBEAT_TTL": "24h"}
        site.done(*site.server("s1"))
        for name in _NAMES[1:]:
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        self._clients: dict[str, SyncClient] = {name: site.client(name) for name in _NAMES}
        self.shortest = multiplied_times(multiplier)["election_timeout_min"]
        assert {status["election_timeout_min"] for status in self._statuses()} == {self.shortest}
        plugins = {PLUGIN: {"PluginID": PLUGIN, "Healthy": True}}
        node = {"ID": _NODE, "Name": "n1", "Status": "ready", "CSINodePlugins": plugins}
        self._clients["s1"].put(f"/v1/node/{_NODE}", node)

    def _statuses(self) -> list[Any]:
        return [client.get("/v1/operator/node") for client in self._clients.values()]

    def term(self) -> int:
        return max(status["term"] for status in self._statuses())

    def longest_stall(self) -> float:
        samples = [one for client in self._clients.values() for one in client.get("/v1/metrics")["Samples"]]
        return max(one["Max"] for one in samples if one["Name"] == "volstore.event.loop_delay_seconds")

    async def leader(self) -> str:
        def agreed() -> str:
            named = {status["leader"] for status in self._statuses()}
            return named.pop() if len(named) == 1 else ""

        return await until(agreed, what="one leader")

    def write(self, through: str = "s1") -> None:
        self._clients[through].put("/v1/volume/csi/v", {"Volumes": [volume("v", Context={"at": str(time.time())})]})

    async def elections_with_waiters(self, count: int) -> int:
        self.write()
        name, before = await self.leader(), self.term()
        client = self._clients[name]
        ended: list[Connection | Exception] = []
        tls = ssl.create_default_context(cafile=client.connection.cacert)
        address = f"127.0.0.1:{self.site.ports[name]}"
        connections: list[Connection] = []

        def all_wait() -> bool:
            gauges = client.get("/v1/metrics")["Gauges"]
            return (
                len(ended) + next(one["Value"] for one in gauges if one["Name"] == "volstore.blocking.queries") >= count
            )

        for _ in range(_WAKES):
            ended.clear()
            index = client.get("/v1/volume/csi/v")["ModifyIndex"]
            asked = request("GET", f"/v1/volume/csi/v?index={index}&wait=5m", token=client.connection.token)
            for number in range(count):
                if number == len(connections):  # A server soon closes a new connection that asks nothing.
                    new = (connect(address, 1, ended.append, ended.append, tls) for _ in range(min(20, count - number)))
                    connections += chain(*await asyncio.gather(*new))
                connections[number].send(asked)
            await asyncio.sleep(1.5)  # This keeps the token below its limit of requests a second.
            await until(all_wait, what="all blocking queries")
            await asyncio.to_thread(self.write, name)
            await until(lambda: len(ended) >= count, what="all answers")
            if failures := [one for one in ended if isinstance(one, Exception)]:
                if self.term() == before:
                    raise failures[0]
                break  # An election has cost some queries their answers.
        for connection in connections:
            connection.close()
        await asyncio.sleep(2 * self.shortest)
        self.write()
        return self.term() - before

    async def seconds_after_silence(self) -> float:
        name = await self.leader()
        other = next(one for one in _NAMES if one != name)
        pid = Processes(self.site.folder / name).running("volstore")
        assert pid is not None
        await asyncio.sleep(self.shortest)
        self.write(other)
        os.kill(pid, signal.SIGSTOP)
        try:
            began = time.monotonic()
            self.write(other)
            return time.monotonic() - began
        finally:
            os.kill(pid, signal.SIGCONT)


def _endure(candidates: list[Candidate], minutes: int) -> tuple[list[int], list[float]]:
    """Return each cluster's elections, and the load average of each minute."""
    before, elections, loads = [one.term() for one in candidates], [0] * len(candidates), [os.getloadavg()[0]]
    for minute in range(minutes):
        end = time.monotonic() + 60
        while (began := time.monotonic()) < end:
            for candidate in candidates:
                candidate.write()
            time.sleep(max(0, began + 0.5 - time.monotonic()))
        elections = [one.term() - term for one, term in zip(candidates, before, strict=True)]
        loads.append(os.getloadavg()[0])
        print(f"minute {minute + 1}: load {loads[-1]:.1f}, elections {elections}", file=sys.stderr)
    return elections, loads


async def _on_a_busy_machine(multipliers: list[int], minutes: int) -> None:
    with ExitStack() as running:
        candidates = [Candidate(running.enter_context(a_site()), multiplier) for multiplier in multipliers]
        running.enter_context(busy(candidates[0].site.folder))
        elections, loads = _endure(candidates, minutes)
        print(f"load average {min(loads):.0f} to {max(loads):.0f}, median {median(loads):.0f}")
        for candidate, count in zip(candidates, elections, strict=True):
            took = [await candidate.seconds_after_silence() for _ in range(_PAUSES)]
            silence = f"a silent leader costs {median(took):.2f} s, and {max(took):.2f} s at worst"
            print(f"raft_multiplier {candidate.multiplier}: {count} elections; {silence}", flush=True)


async def _with_waiters(multipliers: list[int], waiters: int) -> None:
    for multiplier in multipliers:
        with a_site() as site:
            candidate = Candidate(site, multiplier)
            count = await candidate.elections_with_waiters(waiters)
            stall = f"longest stall {candidate.longest_stall():.2f} s; load average {os.getloadavg()[0]:.0f}"
            print(f"raft_multiplier {multiplier}: {count} elections; {stall}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trial", choices=("busy", "waiters"))
    parser.add_argument("--multipliers", type=int, nargs="+", default=[1, 2, 3, 4, 5])
    parser.add_argument("--minutes", type=int, default=30)
    parser.add_argument("--waiters", type=int, default=5000)
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it stops its servers
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print(report.machine(), flush=True)
    if given.trial == "busy":
        uvloop.run(_on_a_busy_machine(given.multipliers, given.minutes))
    else:
        uvloop.run(_with_waiters(given.multipliers, given.waiters))


if __name__ == "__main__":
    main()
