"""Event streams: what many listeners cost one node, in memory and in processor time for one event to all of them.

    python -m tests.bench.streams [--listeners 5000]

Server and listeners share a process and its loop, so the times are of both; a listener reads no more than it must.
"""

import argparse
import asyncio
import gc
import json
import logging
import statistics
import time
from functools import partial
from pathlib import Path
from typing import cast

import structlog
import uvloop

from tests.process.agents import until
from tests.registry.core.machine import volume
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.sample import sample_nodes

EVENTS = 10


class _Listener(asyncio.Protocol):
    """Counts the events that it gets."""

    __slots__ = ("lines",)

    def __init__(self) -> None:
        self.lines = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast, not a check: uvloop's transports don't inherit from asyncio's.
        cast(asyncio.Transport, transport).write(b"GET /v1/event/stream?topic=CSIVolume HTTP/1.1\r\nHost: x\r\n\r\n")

    def data_received(self, data: bytes) -> None:
        self.lines += data.count(b'"Events":[')


def _told(listeners: list[_Listener], count: int) -> bool:
    return all(listener.lines >= count for listener in listeners)


def _resident() -> int:
    """Bytes of memory that this process has."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096


async def _measure(count: int) -> dict[str, float]:
    loop = asyncio.get_running_loop()
    registry = InProcessRegistry()
    for command in sample_nodes():
        registry.apply(command)
    server = api_server(registry, HttpSettings())
    host, _, port = (await server.start("127.0.0.1", 0)).rpartition(":")
    gc.collect()
    before = _resident()
    listeners = [(await loop.create_connection(_Listener, host, int(port)))[1] for _ in range(count)]
    await until(lambda: registry.events.streams == count, what="all streams")
    gc.collect()
    kib_each = (_resident() - before) / count / 1024
    seconds, processor = [], []
    for number in range(1, EVENTS + 1):
        row = volume("v", namespace="default", plugin_id="plugin-id1", context={"number": str(number)})
        started, used = time.perf_counter(), time.process_time()
        registry.apply(RegisterVolumes((row,)))
        await until(partial(_told, listeners, number), what="all listeners are told")
        seconds.append(time.perf_counter() - started)
        processor.append(time.process_time() - used)
    await server.stop()
    return {
        "last_ms": statistics.median(seconds) * 1000,
        "cpu_us_each": statistics.median(processor) / count * 1e6,
        "kib_each": kib_each,
    }


def run(count: int) -> dict[str, float]:
    """Figures of `count` streams; memory and time are those of both ends of each connection."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_measure(count))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.streams", description=__doc__.splitlines()[0])
    parser.add_argument("--listeners", type=int, default=5000)
    print(json.dumps({name: round(value, 2) for name, value in run(parser.parse_args().listeners).items()}, indent=2))


if __name__ == "__main__":
    main()
