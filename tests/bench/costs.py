"""The cost of the worst bodies on each route: processor time in one turn of the loop, and memory.

    python -m tests.bench.costs [--route /v1/allocations] [--acl] [--search 100]

A server in this process, its loop in a thread that nothing else runs in; the clients are another thread's. Every shape
of `tests.registry.http.json.hostile_bodies` goes to every route that takes JSON, at 60 KB, 256 KiB and 4 MiB as far as
the route reads so much, and so do the bodies that `stuffed_bodies` makes from the route's schema. Of each route the
worst is printed: the processor time between two looks at the sockets, as a multiple of that of a reference work, and
the most memory that was held at a time, the body's own included, of the body that comes nearest to its own budget. With
--acl all come from strangers. With --search hypothesis then looks for worse bodies, so many for each route. A route
above the budget, or with an internal error, is marked, and the program fails.
"""

import argparse
import asyncio
import gc
import heapq
import http.client
import json
import math
import sys
import threading
import time
import timeit
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from functools import cache, partial
from itertools import chain
from typing import Any
from urllib.parse import urlsplit

import structlog
from hypothesis import HealthCheck, Phase, given, settings, target

from tests.registry.core.machine import grant_token, put_managed_node
from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS
from tests.registry.http.guarded import MANAGEMENT
from tests.registry.http.json.hostile_bodies import FULL, SHAPES, VALID, stored_batches, unforeseen
from tests.registry.http.json.stuffed_bodies import stuffed
from tests.registry.http.registry import InProcessRegistry
from tests.registry.http.routes import API
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.core.nodes.rows import Fingerprint, Node
from volstore.registry.core.store.outcomes import Outcome
from volstore.registry.http.auth.caller import hash_secret
from volstore.registry.http.json.reader import BULK_MEMBERS, BULK_WEIGHT, PIECE_BYTES, Outline, outline, weight_at_most
from volstore.registry.http.json.schema import SchemaError
from volstore.registry.http.server.declaration import Endpoint
from volstore.registry.http.server.router import Route
from volstore.registry.http.server.server import HttpServer
from volstore.registry.server import gc_policy

SIZES = (60_000, PIECE_BYTES, FULL)
MOST_TURN = 30.0
"""A turn may take so many times as long as `_reference_work`. docs/contributing/benchmarks.md derives this from
the budget of 50 ms."""
MOST_MEMORY = 4.0
"""Times the body."""
FIXED_BYTES = 1536 * 1024
"""Allowed besides, for any body: a connection's buffers, and the objects of one full row or of 1,000 empty ones."""
FIXED_OF_REPORTS = {"/v1/allocations": 6 * 2**20, "/v1/node/{id}/attachments": 2 * 2**20}
"""These take more. They keep all values of a body, and a short one may have as many as one at the limit."""
STORED_TIMES, STORED_VALUE_BYTES = 17, 400
"""A batch that is stored may take this many times its body, and this much for each value: the request, the log's entry,
the new rows and the answer exist at once, and a text with one wide character takes four bytes for each."""
BULK_ROW_BYTES = 600
"""A caller with all rights may send more rows than one command takes, and all are read before any is checked. So if
such a batch is refused, each further row may take this much."""
_WEIGHED = 4
"""The bodies of each route and order of size whose memory is counted, which is slow."""
_STORED = "stored: "
_TRIES = 3
"""A turn counts as too long if it was each time: now and then one is, whatever the body."""


class TimedLoop(asyncio.SelectorEventLoop):
    """Knows the most processor time that one turn took, in seconds."""

    worst = 0.0

    def _run_once(self) -> None:
        began = time.thread_time()
        super()._run_once()  # type: ignore[misc]
        self.worst = max(self.worst, time.thread_time() - began)


Server = AbstractContextManager[tuple[str, TimedLoop]]


@contextmanager
def serving(
    registry: InProcessRegistry, *, acl: bool = False, more: tuple[Route, ...] = ()
) -> Iterator[tuple[str, TimedLoop]]:
    loop = TimedLoop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start() -> tuple[HttpServer, str]:
        server = api_server(registry, replace(SETTINGS, acl_enabled=acl), more)
        return server, await server.start("127.0.0.1", 0)

    server, address = asyncio.run_coroutine_threadsafe(start(), loop).result(10)
    try:
        yield address, loop
    finally:
        asyncio.run_coroutine_threadsafe(server.stop(), loop).result(10)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(10)
        loop.close()


def _send(address: str, path: str, body: bytes) -> int:
    connection = http.client.HTTPConnection(urlsplit(f"//{address}").netloc, timeout=600)
    try:
        connection.request("PUT", path.replace("{id}", "x"), body, {"X-Nomad-Token": MANAGEMENT})
        return connection.getresponse().status
    except ConnectionError:  # The refusal was sent and the connection closed, before the whole body was sent.
        return 0
    finally:
        connection.close()


def _settled(loop: TimedLoop) -> None:
    """Once two turns have ended that began after this was called."""
    for _ in range(2):
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result(600)


def _reference_work() -> None:
    """Do what a server mostly does, but without the product's code, so that a slower product can't raise its limit."""
    json.loads(json.dumps([{"ID": f"v{number}", "Size": number} for number in range(1000)]))


def longest_turn[T](loop: TimedLoop, work: Callable[[], T]) -> tuple[float, T]:
    """Return the longest turn that `work` causes, as a multiple of the reference work, and the result of `work`."""
    _settled(loop)
    loop.worst = 0.0
    result = work()
    _settled(loop)
    # The reference is measured each time, because a processor's speed changes with the machine's load.
    return loop.worst / min(timeit.repeat(_reference_work, timer=time.thread_time, repeat=3, number=1)), result


def as_agents_do() -> None:
    """Otherwise the collector's walk through all that was imported is the worst turn."""
    gc.collect()
    gc_policy.set_thresholds()
    structlog.configure(processors=[], logger_factory=structlog.ReturnLoggerFactory())


def _routes(more: tuple[Route, ...]) -> Iterator[tuple[str, Endpoint]]:
    for route in (*API, *more):
        endpoint = route.endpoints.get("PUT")
        if endpoint is not None and endpoint.body is not None:
            yield route.path, endpoint


class _Logged(InProcessRegistry):
    """Applies a command in a turn of its own, as a node does once its log has it."""

    async def submit(self, *arguments: Any, **options: Any) -> Outcome:
        await asyncio.sleep(0)
        outcome = await super().submit(*arguments, **options)
        await asyncio.sleep(0)
        return outcome


def with_plugin(*, knows_token: bool) -> InProcessRegistry:
    """With the plugin "p" on the node "x", so that valid bodies are applied."""
    registry = _Logged()
    registry.apply(put_managed_node(Node(id="x", node_plugins={"p": Fingerprint(healthy=True)})))
    if knows_token:
        registry.apply(grant_token("accessor", hash_secret(MANAGEMENT), "", "management", ()))
    return registry


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.costs", description=__doc__.splitlines()[0])
    parser.add_argument("--route", help="this one alone")
    parser.add_argument("--acl", action="store_true", help="access control is on, and nobody has a token")
    parser.add_argument("--search", type=int, default=0, metavar="N", help="try N more bodies for each route")
    options = parser.parse_args()
    as_agents_do()
    above, more = 0, operator_routes(OneNode())

    def new_server(acl: bool) -> Server:
        return serving(with_plugin(knows_token=not options.acl), acl=acl, more=more)

    print("| route | longest turn, in references | of | MiB at a time (of its budget) | of |\n|---|---|---|---|---|")
    for path, endpoint in _routes(more):
        if options.route in (None, path):
            # Without access control, its own routes read no body. With it, a token's limits would refuse other writes.
            acl = options.acl or path.startswith("/v1/acl/")
            with new_server(acl) as (address, loop):
                worst = _Worst(address, loop, path, partial(new_server, acl))
                row, is_within = _row(worst, path, endpoint, options.search)
            print(row, flush=True)
            above += not is_within
    if above:
        sys.exit(f"{above} routes exceed {MOST_TURN:g} references in one turn, or their budget of memory")


def _bulk_rows(endpoint: Endpoint, body: bytes) -> int:
    """Count the rows that the server reads beyond those that one command takes."""
    if endpoint.batch is None:
        return 0
    found = Outline()
    try:
        list(outline(body, found, BULK_WEIGHT, endpoint.batch.list_name, BULK_MEMBERS))
    except SchemaError:  # The server refuses such a body before it reads any row.
        return 0
    return max(0, len(found.members) - endpoint.batch.most)


class _Worst:
    """The costliest bodies of one route."""

    def __init__(self, address: str, loop: TimedLoop, path: str, new_server: Callable[[], Server]) -> None:
        self._address, self._loop, self._path, self._new_server = address, loop, path, new_server
        self.slowest = (0.0, "")
        self._costliest: dict[int, list[tuple[float, str, bytes]]] = {}
        """By the order of their size. Making objects takes time, so these likely take most memory."""

    def _turn(self, body: bytes) -> tuple[float, int]:
        """The longest turn as a multiple of the reference work, and the answer's status."""
        least, status = longest_turn(self._loop, partial(_send, self._address, self._path, body))
        for _ in range(_TRIES - 1):
            if least <= MOST_TURN:
                break
            # A write that was done would cost less the second time, so it is repeated on a new server.
            with self._new_server() if status == 200 else nullcontext((self._address, self._loop)) as (address, loop):
                took, again = longest_turn(loop, partial(_send, address, self._path, body))
            if again == status:
                least = min(least, took)
        return least, status

    def measure(self, shape: str, body: bytes) -> float:
        """The longest turn."""
        began = time.process_time()
        took, status = self._turn(body)
        name = f"{shape}, {len(body):,} bytes: {status or 'closed'}"
        self.slowest = max(self.slowest, (math.inf if status == 500 else took, name))
        alike = self._costliest.setdefault(0 if shape.startswith(_STORED) else (len(body).bit_length() + 1) // 2, [])
        alike[:] = heapq.nlargest(_WEIGHED, [*alike, (time.process_time() - began, name, body)])
        return took

    def weighed(self, endpoint: Endpoint) -> Iterator[tuple[float, int, str]]:
        """For the costliest bodies: the part of its own budget that each takes, the bytes, and its name."""
        for _, name, body in chain.from_iterable(self._costliest.values()):
            tracemalloc.start()
            status = _send(self._address, self._path, body)
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            allowed = MOST_MEMORY * len(body) + FIXED_OF_REPORTS.get(self._path, FIXED_BYTES)
            bulk_rows = _bulk_rows(endpoint, body)
            if status == 400:
                allowed += BULK_ROW_BYTES * bulk_rows
            allowed = min(allowed, MOST_MEMORY * FULL)
            if status == 413 and name.startswith(_STORED):  # It is read up to the bounds of a batch.
                allowed = min(MOST_MEMORY * len(body) + FIXED_OF_REPORTS["/v1/allocations"], MOST_MEMORY * FULL)
            if status == 200 and (bulk_rows or name.startswith(_STORED)):
                allowed = FIXED_BYTES + STORED_TIMES * len(body) + STORED_VALUE_BYTES * weight_at_most(body)
            yield peak / allowed, peak, name


def _search(worst: _Worst, count: int) -> None:
    """Measure `count` bodies that hypothesis makes, each like the worst before."""

    @settings(
        max_examples=count,
        database=None,
        deadline=None,
        phases=(Phase.generate, Phase.target),
        suppress_health_check=list(HealthCheck),
    )
    @given(unforeseen)
    def measure(body: bytes) -> None:
        target(worst.measure(f"{body[:30]!r}…{body[-30:]!r}", body))

    measure()


def _bodies(endpoint: Endpoint) -> Iterator[tuple[str, bytes]]:
    assert endpoint.body is not None
    limit = endpoint.body_limit(FULL)
    yield "too much", bytes(FULL + 1)  # It is refused unread, so its shape doesn't matter.
    for size in (size for size in SIZES if size <= limit):
        yield from ((shape, _shaped(shape, size)) for shape in SHAPES)
    if endpoint.batch is not None:
        name = endpoint.batch.list_name
        members = b",".join(VALID[name] % number for number in range(endpoint.batch.most - 1))
        yield (
            _STORED + "the longest batch",
            b'{"%b":[%b,%b]}' % (name.encode(), VALID[name].replace(b"%d", b""), members),
        )
        for rows in (28, 70, 280):  # Near the bounds of stored values, of stored bytes, and of a body.
            for shape, body in stored_batches(name, rows).items():
                # With other IDs, so that each makes new rows.
                yield _STORED + shape, body.replace(b'"ID":"x', b'"ID":"%d-' % len(body))
        if name == "Allocations":  # For volumes, SHAPES has such a batch.
            yield "small allocations", b'{"Allocations":[%b]}' % b",".join(VALID[name] % row for row in range(45_000))
    for size in sorted({PIECE_BYTES, limit}):
        yield from stuffed(endpoint.body.schema(), size)


@cache
def _shaped(shape: str, size: int) -> bytes:
    return SHAPES[shape](size - 100)  # Some are a little longer than asked for, and would be refused unread.


def _row(worst: _Worst, path: str, endpoint: Endpoint, search: int) -> tuple[str, bool]:
    """The route's worst, and whether it is within the budget."""
    for shape, body in _bodies(endpoint):
        worst.measure(shape, body)
    if search:
        _search(worst, search)
    (took, slowest), (part, peak, largest) = worst.slowest, max(worst.weighed(endpoint))
    is_within = took <= MOST_TURN and part <= 1
    mark = "" if is_within else "**above** "
    row = f"| {mark}{endpoint.name} {path} | {took:.1f} | {slowest} | {peak / 2**20:.1f} ({part:.0%}) | {largest} |"
    return row, is_within


if __name__ == "__main__":
    main()
