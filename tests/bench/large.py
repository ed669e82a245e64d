"""The rows about 100,000 volumes, thousands of waiting clients, and killed leaders."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from statistics import median

from tests.bench import bulk, catch_up, failover, streams, waiters
from tests.bench.options import Options
from tests.bench.report import Row, short

VOLUMES = 100_000
WAITERS = 5000


def rows(options: Options) -> Iterator[Row]:
    volumes, waiting, rounds = options.scaled(VOLUMES), options.scaled(WAITERS), range(options.rounds)
    three, one = ([asyncio.run(bulk.run(volumes, nodes)) for _ in rounds] for nodes in (3, 1))
    yield Row(f"bulk load of {volumes:,} volumes", median(run["bulk_load_s"] for run in three), " s")
    yield Row("a list of them, not cached", median(run["list_cold_s"] for run in three), " s", most=0.5)
    yield Row("memory with them, the largest server", max(run["rss_mib"] for run in three), " MiB", most=300)
    yield Row("a restart with them, to the first answer", median(run["restart_to_first_answer_s"] for run in one), " s")
    for source in ("the log", "a snapshot"):
        runs = [asyncio.run(catch_up.run(volumes, by_snapshot=source != "the log")) for _ in rounds]
        yield Row(f"catching up with them from {source}, under load", median(run["seconds"] for run in runs), " s")
    for who, found in (
        ("blocking queries on one volume", waiters.run(waiting, 3 * options.rounds)),
        ("event streams", streams.run(waiting)),
    ):
        yield Row(f"{waiting:,} {who}, until the last is told", found["last_ms"], " ms", most=350)
        yield Row("memory for each", found["kib_each"], " KiB", most=12)
    kills = 3 * options.rounds
    found = asyncio.run(failover.run(kills, "KILL", 2))
    if found["failed_requests"] or any(found["lost"].values()):
        raise RuntimeError(f"requests failed or were lost while leaders were killed: {found}")
    case, note = f"{kills} leaders killed under load, the worst outage", f"median {short(found['outage_p50_s'])} s"
    yield Row(case, found["outage_worst_s"], " s", most=0.25, note=note)
