"""Three servers of volstore against three of Nomad, and against three members of etcd.

All are on loopback, with mutual TLS between them, and sync on every disk. wrk asks over HTTPS with a token, except in
the *plain* rows, which have clusters of their own. A command carries about 400 bytes. Reads ask for all volumes in a
random order, with a client token. The peers run side by side and
get their load in turn, so that a ratio holds when the machine's speed drifts. Figures are medians of the rounds.
"""

import asyncio
import json
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

import aiohttp

from tests.bench.bare import BareAgent, bare
from tests.bench.bodies import as_go_sends_it
from tests.bench.connections import request
from tests.bench.etcd import etcd, etcd_leader, etcd_version
from tests.bench.installed import TOKEN, bootstrap, certificates, client_session, installed, with_plain_http
from tests.bench.loads import apart, grpc_puts, wrk
from tests.bench.nomad import NomadAgent, nomad, nomad_version, run_plugin
from tests.bench.options import Options
from tests.bench.processes import processor_seconds, resident_mib
from tests.bench.programs import ensure
from tests.bench.report import Figures, Row, short
from tests.process.agents import Agent, add_plugin, get, until

FILLER = "x" * 280
LISTED = 5000
_LIST = "/v1/volumes?type=csi"
_READER = 'namespace "default" { capabilities = ["csi-read-volume"] }'
_BATCH = 250
_SETTLES = 3.0
"""Seconds between two faults. A server that has just started takes no part in a quick election."""
_runs = count()

Load = Callable[[], Figures]
Puts = Callable[[int, int], Figures]
"""A load of writes for etcd. It takes the number of clients, and the seconds."""


class Servers:
    """Three servers of volstore or of Nomad, which have the same API. Bare servers only take the loads."""

    def __init__(
        self, session: aiohttp.ClientSession, agents: Sequence[Agent | NomadAgent | BareAgent], seconds: int
    ) -> None:
        self._session, self._agents, self._seconds = session, agents, seconds
        self.leader, self.follower = agents[:2]
        self._volumes, self._token = LISTED, TOKEN

    async def find_leader(self) -> None:
        """Return when all name the same one."""

        async def agreed() -> Agent | NomadAgent | None:
            with suppress(aiohttp.ClientError):
                named = {await get(self._session, f"{agent.url}/v1/status/leader") for agent in self._agents}
                return next((agent for agent in self._agents if named == {(200, agent.raft)}), None)
            return None

        self.leader = await until(agreed, what="a leader")
        self.follower = next(agent for agent in self._agents if agent is not self.leader)

    async def fill(self, volumes: int) -> None:
        """Register so many volumes, and make the client token that reads them."""
        for start in range(0, volumes, _BATCH):
            ids = [f"listed-{number}" for number in range(start, min(start + _BATCH, volumes))]
            body = {"Volumes": [json.loads(as_go_sends_it(id, id))["Volumes"][0] for id in ids]}
            await self._put(f"volume/csi/{ids[0]}", body)
        _, listed = await get(self._session, self.leader.url + _LIST)
        assert len(listed) == volumes, listed[:3]
        self._volumes = volumes
        if self.leader.url.startswith("https:"):  # The plain clusters have no access control.
            await self._put("acl/policy/reader", {"Name": "reader", "Rules": _READER})
            made = await self._put("acl/token", {"Type": "client", "Policies": ["reader"]})
            self._token = json.loads(made)["SecretID"]

    async def _put(self, path: str, body: object) -> str:
        async with self._session.put(f"{self.leader.url}/v1/{path}", json=body) as response:
            assert response.status == 200, await response.text()
            return await response.text()

    def mib(self) -> float:
        return resident_mib(agent.process.pid for agent in self._agents)

    def timed(self, load: Load) -> Figures:
        """Run `load`, and add `cpu_us`: the processor time of all three servers together for one request."""
        pids = [agent.process.pid for agent in self._agents]
        before = processor_seconds(pids)
        found = load()
        return {**found, "cpu_us": (processor_seconds(pids) - before) * 1e6 / found["requests"]}

    def lists(self, clients: int) -> Figures:
        return wrk("once.lua", self.leader.url, clients, self._seconds, "GET", _LIST)

    def _reads(self, url: str, clients: int, more: str = "") -> Figures:
        return wrk("read.lua", url, clients, self._seconds, str(self._volumes), self._token, f"namespace=default{more}")

    def reads(self, clients: int, *, at_follower: bool = False, stale: bool = False) -> Figures:
        """Read all volumes of `fill` in a random order."""
        return self._reads((self.follower if at_follower else self.leader).url, clients, "&stale" * stale)

    def registers_beside_reads(self) -> Figures:
        """The figures of one client's registers, while 32 clients read at the leader."""
        with ThreadPoolExecutor(1) as pool:
            reading, found = pool.submit(self.reads, 32), self.registers(1)
        reading.result()
        return found

    def reads_at_all(self, clients: int) -> Figures:
        """So many clients read at each server at the same time, as behind a load balancer. The rate is their sum."""
        with ThreadPoolExecutor(len(self._agents)) as pool:
            runs = list(pool.map(lambda agent: self._reads(agent.url, clients), self._agents))
        sums = {name: sum(run[name] for run in runs) for name in ("per_s", "requests")}
        return {**sums, "p99_ms": max(run["p99_ms"] for run in runs)}

    def registers(self, clients: int, *, at_follower: bool = False) -> Figures:
        url = (self.follower if at_follower else self.leader).url
        return wrk("register.lua", url, clients, self._seconds, f"r{next(_runs)}", FILLER)

    def registers_apart(self, clients: int) -> Figures:
        body, run = as_go_sends_it("@", FILLER + "@").decode(), next(_runs)
        requests = (request("PUT", f"/v1/volume/csi/a{run}-{n}", body.replace("@", f"a{run}-{n}")) for n in count())
        return asyncio.run(apart(self.leader.url, clients, self._seconds, requests))

    async def outage_ms(self, *, silent: bool) -> float:
        """Kill or pause the leader, and register through a follower until that succeeds. The old leader then returns.

        A client asks again every 100 ms without waiting for its earlier requests, because a follower may have passed
        those on to the paused leader.
        """
        await asyncio.sleep(_SETTLES)
        await self.find_leader()
        victim, id = self.leader, f"after-{next(_runs)}"
        path, began = f"/v1/volume/csi/{id}", time.perf_counter()
        victim.process.send_signal(signal.SIGSTOP if silent else signal.SIGKILL)
        written = asyncio.Event()

        async def write() -> None:
            async with self._session.put(self.follower.url + path, data=as_go_sends_it(id, id)) as response:
                if response.status == 200:
                    written.set()

        async def is_back() -> bool:
            with suppress(aiohttp.ClientError):
                return (await get(self._session, f"{victim.url}{path}?stale"))[0] == 200
            return False

        async with asyncio.timeout(120), asyncio.TaskGroup() as writes:
            while not written.is_set():
                writes.create_task(write())
                with suppress(TimeoutError):
                    await asyncio.wait_for(written.wait(), 0.1)
            took = time.perf_counter() - began
            victim.kill()
        victim.start()
        await until(is_back, what="the killed leader's return")
        await self.find_leader()
        return took * 1000


async def _volstore(session: aiohttp.ClientSession, stack: ExitStack, seconds: int, *, plain: bool) -> Servers:
    start = with_plain_http if plain else installed
    agents = stack.enter_context(start(_folder(stack), 3, "--min-heartbeat-ttl=1h"))
    servers = Servers(session, agents, seconds)
    await servers.find_leader()
    await add_plugin(session, servers.leader.url)
    return servers


def _folder(stack: ExitStack) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory()))


async def _in_turn(loads: Sequence[Load], rounds: int) -> list[Figures]:
    """The medians of each load. The rates of all rounds are printed, to show how much they vary."""
    runs = [[await asyncio.to_thread(load) for load in loads] for _ in range(rounds)]
    print("rounds:", "; ".join(" and ".join(short(found["per_s"]) for found in run) for run in runs), file=sys.stderr)
    return [{name: median(run[name] for run in results) for name in results[0]} for results in zip(*runs, strict=True)]


def _row(case: str, ours: Figures, theirs: Figures, peer: str = "") -> Row:
    note = f"p99 {short(ours['p99_ms'])} and {short(theirs['p99_ms'])} ms{peer}"
    return Row(case, ours["per_s"], "/s", theirs["per_s"], note=note)


def _nomad_row(case: str, ours: Figures, theirs: Figures, floor: Figures | None = None) -> Row:
    more = f"; CPU {short(ours['cpu_us'])} and {short(theirs['cpu_us'])} µs"
    if floor is not None:
        more += f"; bare aiohttp {short(floor['per_s'])}/s with {short(floor['cpu_us'])} µs"
    return _row(case, ours, theirs, more)


def against_nomad(options: Options) -> Iterator[Row]:
    version = nomad_version(options.nomad)
    if ensure("wrk"):
        sys.exit(2)
    yield from asyncio.run(_against_nomad(options, version))
    yield asyncio.run(_plain_reads(options))


async def _beside_nomad(
    session: aiohttp.ClientSession, stack: ExitStack, options: Options, *, plain: bool = False
) -> tuple[Servers, Servers]:
    """Our servers and Nomad's, with the same volumes."""
    folder = _folder(stack)
    theirs = Servers(session, stack.enter_context(nomad(options.nomad, folder, plain=plain)), options.seconds)
    both = await _volstore(session, stack, options.seconds, plain=plain), theirs
    await theirs.find_leader()
    if not plain:
        bootstrap(theirs.leader.url)
    await run_plugin(session, theirs.leader.url, folder)
    for servers in both:
        await servers.fill(options.scaled(LISTED))
    return both


async def _against_nomad(options: Options, version: str) -> list[Row]:
    listed = options.scaled(LISTED)
    with ExitStack() as stack:
        async with client_session() as session:
            both = await _beside_nomad(session, stack, options)
            with_floor = (*both, Servers(session, stack.enter_context(bare(certificates(), 3)), options.seconds))

            async def rate(case: str, sides: Sequence[Servers], load: Callable[[Servers], Figures]) -> Row:
                for servers in both:
                    await servers.find_leader()
                loads = [partial(servers.timed, partial(load, servers)) for servers in sides]
                return _nomad_row(case, *await _in_turn(loads, options.rounds))

            case = f"memory of the largest server with {listed:,} volumes"
            memory = Row(case, both[0].mib(), " MiB", both[1].mib(), note=f"Nomad {version}")
            reads = [
                await rate("reads at the leader, 1 client", both, lambda side: side.reads(1)),
                await rate("reads at the leader, 32 clients", with_floor, lambda side: side.reads(32)),
                await rate(
                    "reads, 32 clients on each of the three servers",
                    with_floor,
                    lambda side: side.reads_at_all(32),
                ),
                await rate("reads through a follower, 32 clients", both, lambda side: side.reads(32, at_follower=True)),
                await rate(f"lists of {listed:,} volumes, 8 clients", both, lambda side: side.lists(8)),
            ]
            return [
                await rate("registers, 1 client", both, lambda side: side.registers(1)),
                await rate("registers, 32 clients", with_floor, lambda side: side.registers(32)),
                await rate("registers, 1 client, beside 32 that read", both, Servers.registers_beside_reads),
                *reads,
                memory,
            ]


async def _plain_reads(options: Options) -> Row:
    with ExitStack() as stack:
        async with client_session() as session:
            both = await _beside_nomad(session, stack, options, plain=True)
            loads = [partial(servers.timed, partial(servers.reads, 32)) for servers in both]
            return _nomad_row("plain reads at the leader, 32 clients", *await _in_turn(loads, options.rounds))


def lost_leaders(options: Options) -> list[Row]:
    return asyncio.run(_lost_leaders(options, nomad_version(options.nomad)))


async def _lost_leaders(options: Options, version: str) -> list[Row]:
    rows, times = [], 3 * options.rounds
    with ExitStack() as stack:
        async with client_session() as session:
            both = await _beside_nomad(session, stack, options)
            for how in ("killed", "silent"):
                ours, theirs = [[await kind.outage_ms(silent=how == "silent") for _ in range(times)] for kind in both]
                note = f"slowest of {times}: {short(max(ours))} and {short(max(theirs))} ms; Nomad {version}"
                rows.append(
                    Row(f"from a {how} leader to the next write", median(ours), " ms", median(theirs), note=note)
                )
    return rows


def against_etcd(options: Options) -> Iterator[Row]:
    """Each case is held against the fastest of etcd's versions, over JSON or gRPC."""
    if ensure("wrk", "h2load", *(() if options.etcd else ("etcd",))):
        sys.exit(2)
    yield from asyncio.run(_against_etcd(options))
    yield asyncio.run(_plain_registers(options))


def _json_puts(url: str, clients: int, seconds: int) -> Figures:
    return wrk("put.lua", url, clients, seconds, f"{next(_runs):04}")


async def _beside_etcd(
    session: aiohttp.ClientSession, stack: ExitStack, options: Options, *, plain: bool = False
) -> tuple[Servers, dict[str, Puts]]:
    """Our servers, and the ways to write to etcd by their names."""
    ours = await _volstore(session, stack, options.seconds, plain=plain)
    await ours.fill(1)
    puts: dict[str, Puts] = {}
    for program in options.etcd or ["etcd"]:
        url = await etcd_leader(session, stack.enter_context(etcd(program, _folder(stack), plain=plain)))
        puts[f"{etcd_version(program)}, JSON"] = partial(_json_puts, url)
        puts[f"{etcd_version(program)}, gRPC"] = partial(grpc_puts, url)
    return ours, puts


async def _writes(case: str, ours: Servers, puts: dict[str, Puts], clients: int, options: Options) -> Row:
    loads = [partial(put, clients, options.seconds) for put in puts.values()]
    mine, *others = await _in_turn([partial(ours.registers, clients), *loads], options.rounds)
    name, fastest = max(zip(puts, others, strict=True), key=lambda pair: pair[1]["per_s"])
    return _row(f"{case}, {clients} client{'s' * (clients > 1)}", mine, fastest, f"; {name}")


async def _plain_registers(options: Options) -> Row:
    with ExitStack() as stack:
        async with client_session() as session:
            ours, puts = await _beside_etcd(session, stack, options, plain=True)
            return await _writes("plain registers", ours, puts, 32, options)


async def _against_etcd(options: Options) -> list[Row]:
    with ExitStack() as stack:
        async with client_session() as session:
            ours, puts = await _beside_etcd(session, stack, options)
            return [await _writes("registers", ours, puts, clients, options) for clients in (1, 32, 256)]


def many_clients(options: Options) -> list[Row]:
    """Registers of 32 and of 256 clients, in both orders. Each order has a new cluster, because a run leaves its
    volumes to the next."""
    if ensure("wrk"):
        sys.exit(2)
    return [row for order in ((32, 256), (256, 32)) for row in asyncio.run(_in_order(order, options))]


async def _in_order(order: tuple[int, int], options: Options) -> list[Row]:
    with ExitStack() as stack:
        async with client_session() as session:
            ours = await _volstore(session, stack, options.seconds, plain=False)
            await ours.fill(1)
            loads = [partial(ours.timed, partial(ours.registers, clients)) for clients in order]
            runs = await _in_turn(loads, options.rounds)
    notes = [f"p99 {short(run['p99_ms'])} ms; CPU {short(run['cpu_us'])} µs" for run in runs]
    return [
        Row(f"registers, {clients} clients, {place}", run["per_s"], "/s", note=note)
        for clients, place, run, note in zip(order, ("first", "second"), runs, notes, strict=True)
    ]


def other_requests(options: Options) -> list[Row]:
    """The rates that are held against no peer."""
    if ensure("wrk"):
        sys.exit(2)
    return asyncio.run(_other_requests(options))


async def _other_requests(options: Options) -> list[Row]:
    rows = []
    with ExitStack() as stack:
        async with client_session() as session:
            ours = await _volstore(session, stack, options.seconds, plain=False)
            await ours.fill(options.scaled(LISTED))
            for case, load in (
                ("registers through a follower", partial(ours.registers, 32, at_follower=True)),
                ("registers whose head and body arrive separately", partial(ours.registers_apart, 32)),
                ("stale reads", partial(ours.reads, 32, at_follower=True, stale=True)),
            ):
                (found,) = await _in_turn([load], options.rounds)
                note = f"p99 {short(found['p99_ms'])} ms"
                rows.append(Row(f"{case}, 32 clients", found["per_s"], "/s", note=note))
    return rows
