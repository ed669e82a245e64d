"""What a program sees of named claims, keys and watches, on three servers from `volstore setup` with TLS and a token.

    python -m tests.bench.locks [PART...] [--waiters 100] [--seconds 60] [--watchers 2000] [--volumes 5000]

- handover: from the end of a block to the begin of the next waiter's block, and the log's entries for each claim.
- loss: from the sending of a take-away until the holder's block ends.
- writes: one token claims and releases as fast as it can, with the keys and the leader's memory along the way.
- watches: the leader's processor time for one change, while all watch the whole list, or one of 50 teams' volumes.
"""

import argparse
import asyncio
import itertools
import json
import resource
import statistics
import sys
import time
from dataclasses import replace
from urllib.parse import quote

import uvloop

from tests.bench.connections import connect, request
from tests.bench.processes import processor_seconds, resident_mib
from tests.process.agents import until
from tests.process.sites import three_servers
from volstore.client import Client, HttpError
from volstore.client.connection import tls_context

TEAMS = 50
POLICY = 'namespace "default" { capabilities = ["csi-mount-volume"] }'


def volume(id, **more):
    capability = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    return {"ID": id, "ExternalID": id, "PluginID": "p", "RequestedCapabilities": [capability], **more}


def spread(seconds):
    ordered = sorted(1000 * one for one in seconds)
    return {
        "median_ms": statistics.median(ordered),
        "p95_ms": ordered[len(ordered) * 95 // 100],
        "most_ms": ordered[-1],
    }


class Bench:
    def __init__(self, site, given):
        self.site, self.given, self.admin = site, given, site.client()
        self.admin.put("/v1/plugin/csi/p", None)
        self.admin.put("/v1/acl/policy/mount", {"Name": "mount", "Rules": POLICY})
        self.token = self.admin.put("/v1/acl/token", {"Type": "client", "Policies": ["mount"]})["SecretID"]
        raft = self.admin.get("/v1/operator/raft/configuration")["Servers"]
        self.leader = next(server["Node"].partition(".")[0] for server in raft if server["Leader"])
        self.pids = [site.pid(self.leader)]

    def client(self, number=0):
        """Clients with different numbers begin at different servers."""
        connection = self.site.connection(self.token)
        servers = connection.address.split(",")
        return Client(replace(connection, address=",".join(servers[number % 3 :] + servers[: number % 3])))

    async def metric(self, name):
        text, _ = await asyncio.to_thread(
            self.site.client(self.leader).transfer, "GET", "/v1/metrics?format=prometheus"
        )
        return float(text.partition(f"\nvolstore_{name} ".encode())[2].split()[0])

    async def handover(self):
        self.admin.register(volume("lock"))
        gaps, order, ended = [], [], 0.0

        async def compete(number):
            nonlocal ended
            async with self.client(number) as client:
                for _ in range(3):
                    async with client.claim_as("lock", f"w{number}", wait=True):
                        gaps.append(time.perf_counter() - ended)
                        order.append(number)
                        await asyncio.sleep(0.02)
                        ended = time.perf_counter()

        async def all_wait():
            return await self.metric("blocking_queries") >= self.given.waiters

        async with self.client() as first, asyncio.TaskGroup() as tasks, first.claim_as("lock", "first"):
            for number in range(self.given.waiters):
                tasks.create_task(compete(number))
            await until(all_wait, what="all waiters")
            await asyncio.sleep(2)
            before, ended = await self.metric("fsm_index"), time.perf_counter()
        entries = (await self.metric("fsm_index") - before) / len(order)
        out_of_turn = sum(now != then for now, then in zip(order[self.given.waiters :], order, strict=False))
        return spread(gaps) | {"entries_per_claim": entries, "out_of_turn": out_of_turn}

    async def loss(self):
        self.admin.register(volume("lost"))
        delays = []
        for number in range(21):
            async with self.client(number) as holder, self.client(number + 1) as taker:
                try:
                    async with holder.claim_as("lost", "holder") as claim:
                        await asyncio.sleep(number / 20)
                        began = time.perf_counter()
                        await asyncio.shield(
                            taking := asyncio.create_task(taker.take_away("lost", "holder", claim.number))
                        )
                        await asyncio.Event().wait()
                except HttpError:
                    delays.append(time.perf_counter() - began)
                    await taking
        return spread(delays)

    async def writes(self):
        ids, writes, marks = [f"busy-{number}" for number in range(16)], 0, []
        self.admin.register(*map(volume, ids))
        end = time.monotonic() + self.given.seconds

        async def write(id):
            nonlocal writes
            while time.monotonic() < end:
                async with client.claim_as(id, "busy"):
                    writes += 2

        async with self.client() as client, asyncio.TaskGroup() as tasks:
            for id in ids:
                tasks.create_task(write(id))
            for _ in range(5):
                await asyncio.sleep(self.given.seconds / 5)
                marks.append((writes, await self.metric("idempotency_keys"), round(resident_mib(self.pids))))
        return {"writes_per_second": writes / self.given.seconds, "writes_keys_and_mib": marks}

    async def watches(self):
        volumes = (
            volume(f"v{number}", Meta={"owner": f"team{number % TEAMS}"}) for number in range(self.given.volumes)
        )
        for batch in itertools.batched(volumes, 1000, strict=False):
            self.admin.register(*batch)
        teams = [f"&filter={quote(f'Meta.owner == "team{number}"')}" for number in range(TEAMS)]
        return {"whole_list": await self._watched([""]), "by_team": await self._watched(teams)}

    async def _watched(self, filters):
        """The time includes the next queries of those that were answered."""
        asks, answers, costs, failures = {}, [], [], []

        def ask(connection, index):
            target = f"/v1/volumes?type=csi&changes=true&index={index}{asks[connection]}"
            connection.send(request("GET", target, token=self.token))

        def answered(connection):
            answers[-1] += 1
            ask(connection, connection.index)

        async def all_wait():
            await asyncio.sleep(1)
            assert not failures, failures
            return await self.metric("blocking_queries") == len(asks)

        def change():
            return self.admin.register(volume("v0", Meta={"owner": "team0", "at": str(time.time())})).index

        address, tls = f"127.0.0.1:{self.site.ports[self.leader]}", tls_context(self.admin.connection)
        index = change()
        for chosen in itertools.islice(itertools.cycle(filters), self.given.watchers):
            (connection,) = await connect(address, 1, answered, failures.append, tls)
            asks[connection] = chosen
            ask(connection, index)
        await until(all_wait, what="all watchers")
        for _ in range(5):
            answers.append(0)
            used = processor_seconds(self.pids)
            change()
            await until(all_wait, what="all watchers")
            costs.append(processor_seconds(self.pids) - used)
        used = processor_seconds(self.pids)
        await all_wait()
        idle = processor_seconds(self.pids) - used
        for connection in asks:
            connection.close()
        return {"answered": max(answers), "leader_ms": 1000 * statistics.median(costs), "of_that_idle_ms": 1000 * idle}


def main():
    parts = ("handover", "loss", "writes", "watches")
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=parts, metavar="PART")
    for name, default in (("waiters", 100), ("seconds", 60), ("watchers", 2000), ("volumes", 5000)):
        parser.add_argument(f"--{name}", type=int, default=default)
    given = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with three_servers() as site:
        bench = Bench(site, given)
        for part in given.parts or parts:
            figures = uvloop.run(getattr(bench, part)())
            rounded = json.loads(json.dumps(figures), parse_float=lambda text: round(float(text), 1))
            print(part, json.dumps(rounded), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
