"""The cost of a request with a thousand and with a million volumes: it should be the same.

One server is filled further and further. At each size, 32 clients send the same numbers of requests. The figure is the
node's processor time for each, as that excludes other processes. Each volume is read or claimed equally often at each
size, so that cached answers help equally.
"""

import asyncio
import json
import random
import resource
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import aiohttp
import uvloop

from tests.bench import one_more
from tests.bench.bulk import fill, volume_id
from tests.bench.connections import request, send_all
from tests.bench.installed import TOKEN, certificates, client_session, installed
from tests.bench.options import Options
from tests.bench.processes import processor_seconds, resident_mib
from tests.bench.report import Row
from tests.process.agents import Agent, add_plugin, leader, volume

KINDS = ("register", "register again", "deregister", "read", "claim", "release")
PICKED = 1_000
PRINTED = 10_000
TIMES = 4
_ALLOCATION = "11111111-2222-3333-4444-555555555555"
_NODE = "00000001-1111-2222-3333-000000000001"

_PATIENT = ("--min-heartbeat-ttl", "1h")
"""Nobody sends heartbeats here, and without its node the plugin would be unhealthy and nothing could be claimed."""

Costs = dict[str, float]


async def measure(sizes: tuple[int, ...]) -> dict[int, Costs]:
    """By size: microseconds of processor time for each kind of request, and of a list for each volume; `rss_mib`. At
    the second size, instead: the seconds of `_commands`."""
    found: dict[int, Costs] = {}
    with tempfile.TemporaryDirectory() as folder, installed(Path(folder), 1, *_PATIENT) as (node,):
        timeout = aiohttp.ClientTimeout(total=120)
        async with client_session(timeout=timeout) as session:
            await leader(session, [node])
            await add_plugin(session, node.url)
            stub = {"ID": _ALLOCATION, "NodeID": _NODE, "JobID": "job"}
            stub |= {"ClientStatus": "running", "DesiredStatus": "run"}
            await send_all(node.http, iter([request("PUT", f"/v1/allocation/{_ALLOCATION}", json.dumps(stub))]), 1)
            filled = 0
            for size in sizes:
                await fill(session, node.url, filled, size)
                filled = size
                await _quiet(node)
                found[size] = _commands(node) if size == sizes[1] else await _costs(node, size)
    return found


async def _costs(node: Agent, size: int) -> Costs:
    """Measure each kind twice and take the cheaper one: a snapshot in between must not count."""
    ids = [volume_id(n) for n in random.Random(size).sample(range(size), min(size, PICKED))]
    kinds: dict[str, Callable[[], Iterator[bytes]]] = {
        "register": lambda: (_register(f"new-{n}") for n in range(len(ids) * TIMES)),
        "deregister": lambda: (request("DELETE", f"/v1/volume/csi/new-{n}") for n in range(len(ids) * TIMES)),
        "register again": lambda: (_register(id) for id in ids * TIMES),
        "read": lambda: (request("GET", f"/v1/volume/csi/{id}") for id in ids * TIMES),
        "claim": lambda: (_claim(id, "write") for id in ids),
        "release": lambda: (_claim(id, "release") for id in ids),
    }
    found: Costs = {}
    for _ in range(2):
        for kind, requests in kinds.items():
            used = await _used(node, requests())
            count = len(ids) * (1 if kind in ("claim", "release") else TIMES)
            found[kind] = min(found.get(kind, sys.maxsize), used / count * 1e6)
    lists = max(1, min(100_000 // size, size // 10))
    # Pages of as good as everything, each of another size: a whole answer that is kept would cost nothing.
    pages = (request("GET", f"/v1/volumes?type=csi&per_page={size - n}") for n in range(lists))
    used = await _used(node, pages)
    await _quiet(node)  # While it sends a list, the node also holds its 480 bytes a volume.
    return {**found, "list, each volume": used / lists / size * 1e6, "rss_mib": resident_mib(_pids(node))}


def _commands(node: Agent) -> Costs:
    """The seconds of processor time that the command line and the server need together; the least of three."""

    def used() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return children.ru_utime + children.ru_stime + processor_seconds(_pids(node))

    def cost(*arguments: str) -> float:
        before = used()
        command = [sys.executable, "-m", "volstore", "volume", *arguments, f"--address={node.url}"]
        command += [f"--ca-cert={certificates().authority}", f"--token={TOKEN}"]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        return used() - before

    commands = {"list": ["list"], "colour": ["list", "--force-color"], "export": ["export"]}
    return {name: min(cost(*arguments) for _ in range(3)) for name, arguments in commands.items()}


async def _used(node: Agent, requests: Iterator[bytes]) -> float:
    return await send_all(node.http, requests, clock=lambda: processor_seconds(_pids(node)))


def _register(id: str) -> bytes:
    return request("PUT", f"/v1/volume/csi/{id}", json.dumps({"Volumes": [volume(id)]}))


def _claim(id: str, mode: str) -> bytes:
    return request("PUT", f"/v1/volume/csi/{id}/claim", json.dumps({"AllocationID": _ALLOCATION, "Mode": mode}))


async def _quiet(node: Agent) -> None:
    """Return when the node has nothing left to do, no snapshot either."""
    while True:
        before = processor_seconds(_pids(node))
        await asyncio.sleep(0.5)
        if processor_seconds(_pids(node)) - before <= 0.05:
            return


def _pids(node: Agent) -> list[int]:
    assert node.process is not None
    return [node.process.pid]


def rows(options: Options) -> Iterator[Row]:
    few, printed, many = sizes = tuple(map(options.scaled, (PICKED, PRINTED, options.largest)))
    if many <= printed:
        sys.exit(f"--largest must be more than {PRINTED:,}")
    small, commands, large = uvloop.run(measure(sizes)).values()
    among = f": among {many:,} volumes, against {few:,}"
    for kind in KINDS:
        yield Row(kind + among, large[kind], " µs", small[kind])
        among = ""
    # A long list reads every row's strings and writes tens of megabytes twice, all beyond the processor's caches.
    yield Row("a list, for each volume", large["list, each volume"], " µs", small["list, each volume"])
    yield Row(f"memory with {many:,} volumes", large["rss_mib"], " MiB")
    listed = commands["list"]
    yield Row(f"`volume export` of {printed:,}, against `volume list`", commands["export"], " s", listed)
    yield Row("`volume list` in colour, against plain text", commands["colour"], " s", listed)
    yield from one_more.rows(options)
