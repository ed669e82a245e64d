"""An open-loop client: requests leave on schedule, whatever the answers do, and latency counts from the schedule.

It speaks just enough HTTP, on bare connections: the generator shares its cores with the nodes that it measures.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from itertools import count

from tests.bench.connections import header
from tests.bench.installed import client_tls

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
LOST = (OSError, asyncio.IncompleteReadError)
"""The errors of a connection whose node dies."""
_MOST_IN_FLIGHT = 500
"""Requests of one kind. Further ones wait here, and that time counts: descriptors aren't endless."""


class Refused(Exception):
    """An answer wasn't a 200."""


class Client:
    """Sends to `addresses` (HOST:PORT) in turn. The caller removes the address of a node before it kills the node."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.latencies: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
        """By kind: when each request was due, by `time.monotonic`, and the seconds until its answer."""
        self.refusals: defaultdict[str, list[float]] = defaultdict(list)
        """By kind and text: when each refusal came."""
        self.successes: defaultdict[str, list[float]] = defaultdict(list)
        """By kind: when each request of `at_rate` succeeded."""
        self._idle: defaultdict[str, list[Streams]] = defaultdict(list)
        self._turns = count()

    def next_address(self) -> str:
        return self.addresses[next(self._turns) % len(self.addresses)]

    async def connect(self, address: str) -> Streams:
        host, _, port = address.rpartition(":")
        return await asyncio.open_connection(host, int(port), ssl=client_tls())

    async def ask(self, request: bytes) -> tuple[int, bytes]:
        """The answer's index and body. A request that loses its connection goes to the next node. Raises Refused."""
        while True:
            address = self.next_address()
            idle, writer = self._idle[address], None
            try:
                reader, writer = idle.pop() if idle else await self.connect(address)
                writer.write(request)
                head = await reader.readuntil(b"\r\n\r\n")
                body = await reader.readexactly(int(header(head, b"Content-Length: ")))
            except LOST:
                if writer is not None:
                    writer.close()
                elif address in self.addresses:
                    raise  # Nobody killed this node.
                continue
            idle.append((reader, writer))
            if not head.startswith(b"HTTP/1.1 200 "):
                raise Refused(f"{head[9:12].decode()} {body[:60].decode()}")
            return int(header(head, b"X-Nomad-Index: ") or b"0"), body

    def note(self, kind: str, due: float) -> None:
        self.latencies[kind].append((due, time.monotonic() - due))

    def refused(self, kind: str, refusal: Refused) -> None:
        self.refusals[f"{kind}: {refusal}"].append(time.monotonic())

    async def at_rate(self, kind: str, times: int, seconds: float, work: Callable[[int], Awaitable[object]]) -> None:
        """Start `work(0)` to `work(times - 1)` evenly within `seconds`, and wait for them."""
        room = asyncio.Semaphore(_MOST_IN_FLIGHT)

        async def one(number: int, due: float) -> None:
            try:
                async with room:
                    await work(number)
            except Refused as refused:
                self.refused(kind, refused)
            else:
                self.successes[kind].append(time.monotonic())
            self.note(kind, due)

        start = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            for number in range(times):
                due = start + number * seconds / times
                while (early := due - time.monotonic()) > 0:  # noqa: ASYNC110  timers may fire a little early
                    await asyncio.sleep(max(early, 0.001))
                tasks.create_task(one(number, due))


def percentiles(seconds: list[float]) -> dict[str, float]:
    """The count, and p50, p99 and p99.9 in milliseconds."""
    ordered = sorted(seconds)
    shares = {"p50_ms": 0.5, "p99_ms": 0.99, "p99.9_ms": 0.999} if ordered else {}
    found = {name: round(ordered[int(len(ordered) * share)] * 1000, 1) for name, share in shares.items()}
    return {"count": len(ordered), **found}
