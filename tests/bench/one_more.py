"""The cost of one more claim, operation, snapshot or standby, among few and among many of its kind.

The server is in this process, without a log or sockets. The figure is the processor time of the requests, and of what
they wake: the median of `TIMES`.
"""

import asyncio
import gc
import json
import logging
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from statistics import median
from typing import Any, NamedTuple

import structlog

from tests.bench.connections import header, request
from tests.bench.model_agents import Ask, ModelAgent, create, register, snapshot
from tests.bench.options import Options
from tests.bench.report import Row
from tests.bench.socketless import Socketless
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.routes import api_server
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.http.server.settings import HttpSettings

TIMES = 21

Step = Callable[[int], Awaitable[object]]
"""Adds the row with this number."""


class Server:
    def __init__(self) -> None:
        registry = InProcessRegistry()
        registry.apply(AdvanceTime(0, 0, 1))
        self._http = api_server(registry, HttpSettings(idle_timeout=3600.0))
        self._others = 0.0

    async def __aenter__(self) -> Server:
        await self._http.start("127.0.0.1", 0)
        self._connection, self._pieces = self.connect()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._http.stop()

    def connect(self) -> tuple[Socketless, asyncio.Queue[bytes]]:
        """A new connection, and the pieces that the server writes to it."""
        pieces: asyncio.Queue[bytes] = asyncio.Queue()
        return Socketless(self._http, pieces.put_nowait), pieces

    async def ask(self, method: str, target: str, body: object = None) -> Any:
        self._connection.send(request(method, target, "" if body is None else json.dumps(body), token=""))
        head, _, answer = (await self._pieces.get()).partition(b"\r\n\r\n")
        while len(answer) < int(header(head, b"Content-Length: ")):
            answer += await self._pieces.get()
        with self.untimed():
            assert head.startswith(b"HTTP/1.1 200 "), (method, target, answer)
            return json.loads(answer or "null")

    @contextmanager
    def untimed(self) -> Iterator[None]:
        began = time.process_time()
        yield
        self._others += time.process_time() - began

    def clock(self) -> float:
        return time.process_time() - self._others


class _Untimed(Driver):
    """The model searches all its disks, which isn't the server's cost."""

    def __init__(self, server: Server) -> None:
        super().__init__(ids_are_names=True)
        self._server = server

    def call(self, method, request):
        with self._server.untimed():
            return super().call(method, request)


async def _agent(ask: Ask, number: int = 0, driver: Driver | None = None) -> ModelAgent:
    agent = ModelAgent(ask, number, driver)
    await agent.report()
    return agent


async def _claims(server: Server, most: int, *, streamed: bool = False, one_node: bool = False) -> Step:
    agents = [await _agent(server.ask, number) for number in range(1 if one_node else most)]
    await register(server.ask, ["v"], "multi-node-multi-writer")
    ids = [f"{number:08x}-aaaa-4222-8333-000000000002" for number in range(most)]
    for number, id in enumerate(ids):
        await agents[number % len(agents)].allocate(id)

    async def step(number: int) -> None:
        await agents[number % len(agents)].claim("v", ids[number])

    if not streamed:
        return step
    listener, stream = server.connect()
    listener.send(request("GET", "/v1/event/stream?topic=CSIVolume:v", token=""))
    await stream.get()

    async def with_event(number: int) -> None:
        await step(number)
        while b'"Events":[{' not in await stream.get():
            pass

    return with_event


async def _operations(server: Server, most: int) -> Step:
    """The driver never answers, so they queue."""
    await _agent(server.ask, driver=Driver())
    return lambda number: create(server.ask, f"v{number}", detach=True)


async def _finished(server: Server, most: int, *, snapshots: bool = False) -> Step:
    agent = await _agent(server.ask, driver=_Untimed(server))
    await create(server.ask, "v", detach=True)
    await agent.execute(await agent.work())

    async def step(number: int) -> None:
        begin = partial(snapshot, server.ask, "v") if snapshots else partial(create, server.ask)
        await begin(f"n{number}", detach=True)
        await agent.execute(await agent.work())

    return step


async def _standbys(server: Server, most: int) -> Step:
    """Three to a volume, on twenty nodes."""
    agents = [await _agent(server.ask, number) for number in range(20)]
    await register(server.ask, [f"v{number}" for number in range(most // 3 + 1)])
    return lambda number: agents[number % len(agents)].stand_by(f"v{number // 3}")


class Case(NamedTuple):
    name: str
    begin: Callable[[Server, int], Awaitable[Step]]
    few: int
    many: int
    grows: str = ""
    """Why it must grow."""


CASES = (
    Case("a claim of one volume, each from another node", _claims, 1, 1000),
    Case(
        "a claim of one volume, each from the same node",
        partial(_claims, one_node=True),
        1,
        1000,
        "one stored row has a node's claims",
    ),
    Case(
        "a claim of one volume, with an event stream open",
        partial(_claims, streamed=True),
        1,
        1000,
        "the event lists all claims",
    ),
    Case("a queued operation", _operations, 90, 900),
    Case("a whole create", _finished, 100, 1000),
    Case("a whole snapshot of one volume", partial(_finished, snapshots=True), 100, 1000),
    Case("a standby", _standbys, 300, 3000),
)


async def _filled(server: Server, case: Case, rows: int) -> Callable[[int], Awaitable[float]]:
    """A function that adds a further row to the server, which gets so many first, and returns its microseconds."""
    step = await case.begin(server, rows + TIMES)
    for number in range(rows):
        await step(number)

    async def cost_us(further: int) -> float:
        began = server.clock()
        await step(rows + further)
        return (server.clock() - began) * 1e6

    return cost_us


async def _medians(case: Case, *sizes: int) -> list[float]:
    """The sizes take turns, as the machine's speed drifts."""
    async with AsyncExitStack() as running:
        servers = [await _filled(await running.enter_async_context(Server()), case, rows) for rows in sizes]
        gc.collect()
        costs = [[await cost_us(further) for cost_us in servers] for further in range(TIMES)]
    return [median(some) for some in zip(*costs, strict=True)]


def rows(options: Options) -> Iterator[Row]:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    for case in CASES:
        few, many = options.scaled(case.few), options.scaled(case.many)
        large, small = asyncio.run(_medians(case, many, few))
        yield Row(f"{case.name}: among {many:,}, against {few:,}", large, " µs", small, note=case.grows)
