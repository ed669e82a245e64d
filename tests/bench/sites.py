"""What two learners cost, how far they lag, and how long a takeover takes. A round trip to them takes 50 ms. Needs
root.

The cluster is that of the drill `site-loss`. The three cases of the registers alternate in each round. Learners that
hang are stopped by SIGSTOP, and learners that are away are killed. All five servers share this machine's cores, so the
leader's processor time for a register tells the learners' true cost from that sharing.
"""

import asyncio
import os
import time
from collections import defaultdict
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from tests.bench.options import Options
from tests.bench.report import Row, short
from volstore.drill.exchange import Exchange
from volstore.drill.run import wait_until_healthy
from volstore.drill.sites.loss import DELAY, FIRST, SECOND
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import Fault, FaultKind
from volstore.drill.volumes import NAMESPACE, prepare, volume_body

CLIENTS, RATE, VOLUMES = 32, 500, 200_000
_SETTINGS = {"limits_requests_per_second": "0", "limits_namespace_bytes": "0", "max_connections_per_client": "0"}
_CASES = {"away": FaultKind.KILL, "following": None, "hanging": FaultKind.PAUSE}


def rows(options: Options) -> Iterator[Row]:
    with TemporaryDirectory() as folder:
        yield from asyncio.run(_measured(Path(folder), options))


async def _measured(folder: Path, options: Options) -> list[Row]:
    target = LocalTarget(len(FIRST), folder, settings=_SETTINGS, learners=len(SECOND))
    try:
        await target.start()
        await target.do(DELAY)
        bench = _Bench(target, Exchange(target.access), options.seconds)
        try:
            await bench.prepare(0)
            return [*await bench.costs(options.rounds), await bench.lag(), await bench.takeover(options)]
        finally:
            await bench.exchange.close()
    finally:
        await target.heal_all()
        await target.stop()


def _processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class _Bench:
    def __init__(self, target: LocalTarget, exchange: Exchange, seconds: float) -> None:
        self.target, self.exchange, self.seconds, self.numbers = target, exchange, seconds, count()

    async def prepare(self, filling: int) -> None:
        assert not (why := await prepare(self.exchange, self.target.nodes, 120, filling)), why
        assert not (why := await wait_until_healthy(self.exchange, self.target.nodes, 300)), why

    async def status(self, name: str) -> dict:
        url = self.target.servers[name].node.url
        return (await self.exchange.ask("GET", url, "/v1/operator/node", within=30)).json()

    async def register(self, name: str) -> float:
        """Change one of a thousand volumes, and return the seconds that this took."""
        number, began, url = next(self.numbers), time.perf_counter(), self.target.servers[name].node.url
        id = f"v{number % 1000}"
        body, query = volume_body(id, str(number)), {"namespace": NAMESPACE}
        answer = await self.exchange.ask("PUT", url, f"/v1/volume/csi/{id}", query, body, within=30)
        assert answer.status == 200, answer.text
        return time.perf_counter() - began

    async def waits(self, name: str, clients: int) -> list[float]:
        found, end = [], time.perf_counter() + self.seconds

        async def client() -> None:
            while time.perf_counter() < end:
                found.append(await self.register(name))

        await asyncio.gather(*(client() for _ in range(clients)))
        return found

    async def costs(self, rounds: int) -> list[Row]:
        figures: dict[tuple[str, str], list[float]] = defaultdict(list)
        for case, kind in list(_CASES.items()) * rounds:
            if kind is not None:
                await self.target.do(Fault(kind, SECOND))
            leader = (await self.status(FIRST[0]))["leader"]
            figures[case, "wait"].append(1000 * median(await self.waits(leader, 1)))
            before = _processor_seconds(pid := self.target.servers[leader].pid)
            done = len(await self.waits(leader, CLIENTS))
            figures[case, "processor"].append(1e6 * (_processor_seconds(pid) - before) / done)
            figures[case, "rate"].append(done / self.seconds)
            if kind is not None:
                await self.target.heal(Fault(kind, SECOND))
            await self.prepare(0)

        def row(title: str, case: str, what: str, unit: str) -> Row:
            return Row(title, median(figures[case, what]), unit, median(figures["away", what]))

        return [
            row(f"registers of {CLIENTS} clients, with two learners", "following", "rate", "/s"),
            row("the leader's processor time for one of them", "following", "processor", " µs"),
            row("a single client's wait, with two learners", "following", "wait", " ms"),
            row("a single client's wait, while both learners hang", "hanging", "wait", " ms"),
        ]

    async def lag(self) -> Row:
        leader, lags, writes, began = (await self.status(FIRST[0]))["leader"], [], [], time.perf_counter()

        async def watch() -> None:
            while True:
                lags.extend(
                    peer["lag_seconds"] for peer in (await self.status(leader))["peers"] if peer["server"]["learner"]
                )
                await asyncio.sleep(0.05)

        async def client(first: int) -> None:
            for number in range(first, int(2 * self.seconds * RATE), CLIENTS):
                await asyncio.sleep(began + number / RATE - time.perf_counter())
                writes.append(await self.register(leader))

        watching = asyncio.create_task(watch())
        await asyncio.gather(*map(client, range(CLIENTS)))
        watching.cancel()
        rate = len(writes) / (time.perf_counter() - began)
        note = f"the median is {short(median(lags))} s; {short(rate)} writes a second"
        return Row(f"a learner's longest lag at {RATE} writes a second", max(lags), " s", most=1, note=note)

    async def takeover(self, options: Options) -> Row:
        await self.prepare(volumes := int(VOLUMES * options.scale))
        await self.target.do(Fault(FaultKind.KILL, FIRST))
        began = time.perf_counter()
        await self.target.operator.run(self.target.servers[SECOND[0]].node, "operator", "promote", "--yes")
        await self.register(SECOND[0])
        seconds = time.perf_counter() - began
        return Row(f"from `operator promote` to the first write, with {volumes:,} volumes", seconds, " s", most=10)
