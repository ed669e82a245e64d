"""The effect of 200 simultaneous hostile requests on a node's other clients: the latency of their writes, before and
meanwhile.

    python -m tests.bench.hostile [--shape "quotes"] [--seconds 8] [--bytes 60000] [--path /v1/volumes/parse]
    python -m tests.bench.hostile --lists 50000 [--path "/v1/volumes?type=csi&pretty"]

One node without access control, so that it has to read what it gets. One client registers a volume 50 times a second.
The attackers are a process of their own that always has 200 bodies of 4 MiB under way; it only gets the processor time
that nobody else wants, as an attacker's machine would take none of the node's. With --lists the node has so many
volumes, and 48 attackers list them, each time with another page size.
"""

import argparse
import asyncio
import gc
import json
import os
import socket
import sys
import tempfile
import time
from asyncio.subprocess import PIPE
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp

from tests.bench.processes import peak_mib, reset_peak
from tests.process.agents import Agent, add_plugin, agents, leader, volume
from tests.process.helpers import AT_ONCE, HOSTILE
from tests.registry.http.json.hostile_bodies import FULL, SHAPES

_LISTERS = 48
_EVERY = 0.02
"""Seconds between the starts of two writes."""


async def _send(url: str, request: bytes) -> None:
    """Without asyncio's streams: they copy what they send, and 800 MiB of copies would slow the whole machine."""
    loop, to = asyncio.get_running_loop(), urlsplit(url)

    async def write() -> None:
        with suppress(ConnectionError):  # It was refused before its end.
            await loop.sock_sendall(connection, request)

    with socket.socket() as connection, suppress(ConnectionError):
        connection.setblocking(False)
        await loop.sock_connect(connection, (to.hostname, to.port))
        writing = asyncio.create_task(write())
        try:
            while await loop.sock_recv(connection, 256 * 1024) and request.startswith(b"GET"):
                pass
        finally:
            writing.cancel()
            await asyncio.wait([writing])


async def _attack(given: argparse.Namespace) -> None:
    """Go on until killed; a line says when it begins."""
    head = "HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
    if given.lists:
        path = given.path or "/v1/volumes?type=csi"
        requests = (f"GET {path}&per_page={size} {head}\r\n".encode() for size in count(given.lists))
    else:
        body = SHAPES[given.shape](given.bytes)
        put = f"PUT {given.path or '/v1/volume/csi/x'} {head}Content-Length: {len(body)}\r\n\r\n".encode() + body
        requests = (put for _ in count())
    print("begun", flush=True)

    async def repeat() -> None:
        for request in requests:
            await _send(given.attack, request)

    async with asyncio.TaskGroup() as attackers:
        for _ in range(_LISTERS if given.lists else AT_ONCE):
            attackers.create_task(repeat())


async def _write(session: aiohttp.ClientSession, url: str, seconds: float) -> list[float]:
    """Seconds from when each write was due until it was answered, in order of length."""
    body = json.dumps({"Volumes": [volume("v")]}).encode()

    async def write(due: float) -> float:
        async with session.put(f"{url}/v1/volume/csi/v", data=body) as response:
            response.raise_for_status()
        return time.monotonic() - due

    writes, begun = [], time.monotonic()
    for number in range(round(seconds / _EVERY)):
        due = begun + number * _EVERY
        await asyncio.sleep(due - time.monotonic())
        writes.append(asyncio.create_task(write(due)))
    return sorted(await asyncio.gather(*writes))


def _p99_ms(took: list[float]) -> float:
    return round(took[int(len(took) * 0.99)] * 1000, 1)


async def _measure(
    session: aiohttp.ClientSession, node: Agent, shape: str, seconds: float, before: float
) -> dict[str, object]:
    """`before`: the p99 without attackers, in milliseconds."""
    assert node.process is not None
    reset_peak([node.process.pid])
    chosen = ("--shape", shape) if shape in SHAPES else ()
    attacker = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "tests.bench.hostile", *sys.argv[1:], "--attack", node.url, *chosen, stdout=PIPE
    )
    assert attacker.stdout is not None
    await attacker.stdout.readline()
    try:
        hostile = await _write(session, node.url, seconds)
    finally:
        attacker.kill()
        await attacker.wait()
    beside, half = _p99_ms(hostile), round(hostile[len(hostile) // 2] * 1000, 1)
    peak = round(peak_mib([node.process.pid]))
    return {"shape": shape, "p50_ms": half, "p99_ms": beside, "ratio": round(beside / before, 1), "mib": peak}


async def run(shapes: Sequence[str], seconds: float, volumes: int) -> None:
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 1) as nodes:
        (node,) = nodes
        node.start()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=60)) as session:
            await leader(session, nodes)
            await add_plugin(session, node.url)
            for start in range(0, volumes, 1000):
                batch = [volume(f"v{number}") for number in range(start, min(start + 1000, volumes))]
                async with session.put(f"{node.url}/v1/volumes", json={"Volumes": batch}) as response:
                    response.raise_for_status()
            gc.freeze()  # A collection in this process would count as the node's latency.
            quiet = await _write(session, node.url, seconds)
            print(
                json.dumps(
                    {"shape": "none", "p50_ms": round(quiet[len(quiet) // 2] * 1000, 1), "p99_ms": _p99_ms(quiet)}
                )
            )
            for shape in shapes:
                print(json.dumps(await _measure(session, node, shape, seconds, _p99_ms(quiet))), flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--shape", choices=SHAPES, help="One kind of body instead of the worst eight.")
    parser.add_argument("--seconds", type=float, default=8.0, help="How long each latency is measured. [8]")
    parser.add_argument("--bytes", type=int, default=FULL, help="The size of the bodies. [4 MiB]")
    parser.add_argument("--path", help="Another target than a register or the list of volumes.")
    parser.add_argument("--lists", type=int, default=0, metavar="VOLUMES", help="Attack with lists, not with bodies.")
    parser.add_argument("--attack", metavar="URL", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.attack:
        os.nice(19)
        asyncio.run(_attack(given))
    shapes = [given.shape] if given.shape else HOSTILE
    asyncio.run(run(["lists"] if given.lists else shapes, given.seconds, given.lists))
    return 0


if __name__ == "__main__":
    sys.exit(main())
