"""Hundreds of watchers of one long list, all woken by one write: the last answer, memory, and small reads meanwhile.

    python -m tests.bench.herd [--volumes 100000] [--watchers 300] [--plain]

One node. The watchers are a process of their own that only counts what comes, as gzip unless `--plain`. The time runs
from before the write until the last of them has its whole answer. Memory is the node's peak in that time, minus its
size while all waited. The small reads are of one volume, one after the other, from before the write on.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
import time
from asyncio.subprocess import PIPE
from pathlib import Path
from typing import cast

import aiohttp
import uvloop

from tests.bench.bulk import fill, volume_id
from tests.bench.connections import Connection, connect, request
from tests.bench.processes import peak_mib, processor_seconds, reset_peak, resident_mib
from tests.process.agents import Agent, add_plugin, agents, leader, until, volume

_PIECE = memoryview(bytearray(1 << 20))
"""Where all watchers read to: nobody looks at a body."""


class _Watcher(asyncio.BufferedProtocol):
    """Sends one request, and is done when its whole answer has come."""

    def __init__(self, asked: bytes) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._asked = asked
        self._missing: int | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast, not a check: uvloop's transports don't inherit from asyncio's.
        cast(asyncio.Transport, transport).write(self._asked)

    def get_buffer(self, sizehint: int) -> memoryview:
        return _PIECE

    def buffer_updated(self, count: int) -> None:
        if self._missing is None:
            head, end, _ = bytes(_PIECE[: min(count, 4096)]).partition(b"\r\n\r\n")
            if not end or not head.startswith(b"HTTP/1.1 200 "):
                self.done.set_exception(RuntimeError(f"a watcher was answered {head[:500]!r}"))
                return
            length = int(head.partition(b"Content-Length: ")[2].partition(b"\r\n")[0])
            self._missing = len(head) + len(end) + length
        self._missing -= count
        if self._missing == 0:
            self.done.set_result(None)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(error or RuntimeError("the node closed a watcher's connection"))


async def _watch(address: str, count: int, index: int, gzip: bool) -> None:
    """Print when the last of them had its answer, on the clock that all processes share."""
    host, _, port = address.rpartition(":")
    accepts = "Accept-Encoding: gzip\r\n" if gzip else ""
    asked = f"GET /v1/volumes?type=csi&index={index}&wait=5m HTTP/1.1\r\nHost: volstore\r\n{accepts}\r\n".encode()
    loop = asyncio.get_running_loop()
    watchers = [(await loop.create_connection(lambda: _Watcher(asked), host, int(port)))[1] for _ in range(count)]
    await asyncio.gather(*(watcher.done for watcher in watchers))
    print(time.monotonic())


async def _read_small(address: str, stop: asyncio.Event) -> list[float]:
    """How many seconds each read took, in order of length."""
    took: list[float] = []
    answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def told(_: Connection) -> None:
        answered.set_result(None)

    def failed(why: Exception) -> None:
        answered.set_exception(why)

    (connection,) = await connect(address, 1, told, failed)
    while not stop.is_set():
        answered, start = asyncio.get_running_loop().create_future(), time.perf_counter()
        connection.send(request("GET", f"/v1/volume/csi/{volume_id(7)}"))
        await answered
        took.append(time.perf_counter() - start)
        await asyncio.sleep(0.001)
    connection.close()
    return sorted(took)


async def _wake(session: aiohttp.ClientSession, node: Agent, watchers: int, gzip: bool) -> dict[str, float]:
    assert node.process is not None
    pids = [node.process.pid]

    async def write() -> int:
        async with session.put(f"{node.url}/v1/volume/csi/woken", json={"Volumes": [volume("woken")]}) as response:
            response.raise_for_status()
            return int(response.headers["X-Nomad-Index"])

    async def all_wait() -> bool:
        async with session.get(f"{node.url}/v1/metrics?format=prometheus") as response:
            return f"\nvolstore_blocking_queries {watchers}.0\n" in await response.text()

    given = ["--watch", node.http, str(await write()), "--watchers", str(watchers), *([] if gzip else ["--plain"])]
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "tests.bench.herd", *given, stdout=PIPE)
    await until(all_wait, what="all watchers")
    reset_peak(pids)
    idle, stop = resident_mib(pids), asyncio.Event()
    reading = asyncio.create_task(_read_small(node.http, stop))
    used, start = processor_seconds(pids), time.monotonic()
    await write()
    async with asyncio.timeout(180):
        printed, _ = await process.communicate()
    stop.set()
    reads = await reading
    return {
        "last_s": float(printed) - start,
        "cpu_s": processor_seconds(pids) - used,
        "idle_mib": idle,
        "peak_above_idle_mib": peak_mib(pids) - idle,
        "small_reads": len(reads),
        "small_read_p99_ms": reads[int(len(reads) * 0.99)] * 1000,
        "small_read_slowest_ms": reads[-1] * 1000,
    }


async def run(volumes: int, watchers: int, rounds: int, gzip: bool) -> list[dict[str, float]]:
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 1) as nodes:
        (node,) = nodes
        node.start()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=120)) as session:
            await leader(session, nodes)
            await add_plugin(session, node.url)
            await fill(session, node.url, 0, volumes)
            return [await _wake(session, node, watchers, gzip) for _ in range(rounds)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--volumes", type=int, default=100_000)
    parser.add_argument("--watchers", type=int, default=300)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--plain", action="store_true", help="Take the answers as they are, not as gzip.")
    parser.add_argument("--watch", nargs=2, metavar=("ADDRESS", "INDEX"), help=argparse.SUPPRESS)
    given = parser.parse_args()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        if given.watch:
            address, index = given.watch
            runner.run(_watch(address, given.watchers, int(index), not given.plain))
            return 0
        for figures in runner.run(run(given.volumes, given.watchers, given.rounds, not given.plain)):
            print(json.dumps({name: round(value, 2) for name, value in figures.items()}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
