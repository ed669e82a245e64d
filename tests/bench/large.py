"""The rows about 100,000 volumes, thousands of waiting clients, and lost leaders."""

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
    of_three, of_single = ([asyncio.run(bulk.run(volumes, nodes)) for _ in rounds] for nodes in (3, 1))
    yield Row(f"bulk load of {volumes:,} volumes", median(run["bulk_load_s"] for run in of_three), " s")
    yield Row("a list of all these volumes, not cached", median(run["list_cold_s"] for run in of_three), " s")
    yield Row("memory of the largest server", max(run["rss_mib"] for run in of_three), " MiB")
    yield Row(
        "a server's restart, until its first answer",
        median(run["restart_to_first_answer_s"] for run in of_single),
        " s",
    )
    for source in ("the log", "a copy of the registry"):
        runs = [asyncio.run(catch_up.run(volumes, by_snapshot=source != "the log")) for _ in rounds]
        yield Row(f"a server catches up from {source}, under load", median(run["seconds"] for run in runs), " s")
    for who, found in (
        ("blocking queries on one volume", waiters.run(waiting, 3 * options.rounds)),
        ("event streams", streams.run(waiting)),
    ):
        yield Row(f"{waiting:,} {who}: from a change until the last client knows", found["last_ms"], " ms")
        yield Row(f"{waiting:,} {who}: memory for each client", found["kib_each"], " KiB")
    times = 3 * options.rounds
    for signal, how in (("KILL", "are killed"), ("STOP", "fall silent")):
        found = asyncio.run(failover.run(times, signal, 2))
        if found["failed_requests"] or any(found["lost"].values()):
            raise RuntimeError(f"requests fail or are lost when leaders {how}: {found}")
        note = f"median {short(found['outage_p50_s'])} s"
        yield Row(f"the longest outage when {times} leaders {how} under load", found["outage_worst_s"], " s", note=note)
