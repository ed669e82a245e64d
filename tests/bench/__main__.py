"""Every bench in turn, as one Markdown table and one JSON document, with the machine and the versions.

    python -m tests.bench [--rounds 3] [--seconds 5] [--kills 10] [--largest 1000000] [--json FILE] [--write]

As root on Debian it installs wrk, h2load and etcd where they are missing (no service is started); otherwise it says
how to, and ends with exit code 2. A million volumes take some 3 GiB; --largest asks for fewer. A missed budget shows in
the table but is no failure: other work on the machine affects the figures.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any

from tests.bench import bulk, catch_up, failover, growth, peers, streams, waiters
from tests.bench.budgets import BUDGETS, OF_THE_FLEET
from tests.bench.programs import ensure
from tests.bench.report import Row, machine, publish

VOLUMES = 100_000
WAITERS = 5000
MISSED = 200_000


def against_etcd(found: dict[str, Any]) -> Iterator[Row]:
    for case, figures in found["volstore"].items():
        peer = found["fastest"].get(case, "")
        yield Row(case, figures, found["etcd"].get(peer, {}), peer.partition(": ")[2])


def timed(case: str, runs: list[dict[str, Any]], figure: str) -> Row:
    """The median of a figure in seconds, and its spread."""
    seconds = [run[figure] for run in runs]
    return Row(case, {"seconds": median(seconds), "least_s": min(seconds), "most_s": max(seconds)})


def with_many_volumes(rounds: int) -> Iterator[Row]:
    three, one = ([asyncio.run(bulk.run(VOLUMES, nodes)) for _ in range(rounds)] for nodes in (3, 1))
    yield timed(f"bulk load of {VOLUMES:,} volumes", three, "bulk_load_s")
    yield timed(f"list {VOLUMES:,} volumes, cold", three, "list_cold_s")
    yield timed(f"list {VOLUMES:,} volumes, again", three, "list_again_s")
    most = max(run["rss_mib"] for run in three)
    yield Row(f"memory with {VOLUMES:,} volumes, largest of three nodes", {"rss_mib": most})
    restart = timed(f"restart with {VOLUMES:,} volumes, to the first answer", one, "restart_to_first_answer_s")
    restart.figures["rss_mib"] = max(run["rss_after_restart_mib"] for run in one)
    yield restart


def waiting(found: dict[str, float], last: str, who: str) -> Iterator[Row]:
    yield Row(f"{WAITERS:,} {last}", {"last_ms": found["last_ms"], "cpu_s_per_1000": found["cpu_us_each"] / 1000})
    yield Row(f"{WAITERS:,} {who}, memory", {"kib_each": found["kib_each"]})


def growing(found: dict[int, growth.Costs]) -> Iterator[Row]:
    """The largest size against the smallest; the budgets are those of a million."""
    smallest, largest = min(found), max(found)
    named = "a million volumes" if largest == 1_000_000 else f"{largest:,} volumes"
    for kind in growth.KINDS:
        costs = {f"cpu_us_with_{size}": cost[kind] for size, cost in found.items()}
        figures = {
            "growth": found[largest][kind] / found[smallest][kind],
            "cpu_s_per_1000": found[largest][kind] / 1000,
        }
        yield Row(f"{named}: {kind}", {**figures, **costs})
    yield Row(f"{named}: memory", {"rss_mib": found[largest]["rss_mib"]})


def outages(found: dict[str, Any]) -> Row:
    figures = {
        "p50_ms": found["outage_p50_s"] * 1000,
        "p99_ms": found["outage_worst_s"] * 1000,
        "worst_s": found["outage_worst_s"],
        "failed": found["failed_requests"],
        "lost": max(found["lost"].values()),
    }
    return Row("kill -9 of the leader under load, outage of writers", figures)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=5, help="length of each run of wrk")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--largest", type=int, default=1_000_000, help="volumes of the bench of growth")
    parser.add_argument("--json", type=Path, help="where the JSON goes; after the table if absent")
    parser.add_argument("--write", action="store_true", help="also put the table into docs/performance.md")
    given = parser.parse_args()
    if ensure():
        return 2
    found: dict[str, Any] = {"machine": machine()}
    peer = peers.run(given.rounds, given.seconds)
    found["etcd"] = peer["etcd"]
    rows = [*against_etcd(peer)]
    rows += with_many_volumes(given.rounds)
    rows += waiting(waiters.run(WAITERS, given.rounds), "waiters on one volume, the last one woken", "waiters")
    rows += waiting(streams.run(WAITERS), "event streams, the last one told", "event streams")
    rows += growing(growth.run(tuple(size for size in growth.SIZES if size <= given.largest)))
    for source in ("the log", "a snapshot"):
        runs = [asyncio.run(catch_up.run(MISSED, by_snapshot=source != "the log")) for _ in range(given.rounds)]
        rows.append(timed(f"catching up {MISSED:,} writes from {source}, beside full load", runs, "seconds"))
    rows.append(outages(asyncio.run(failover.run(given.kills, "KILL", 2))))
    publish(found["machine"], rows, "make bench ARGS=--write", write=given.write)
    if unmeasured := BUDGETS.keys() - OF_THE_FLEET.keys() - {row.case for row in rows}:
        print(f"budgets that nothing was held against: {', '.join(sorted(unmeasured))}", file=sys.stderr)
    text = json.dumps({**found, "rounds": given.rounds, "cases": [row.json() for row in rows]}, indent=2)
    if given.json is None:
        print(text)
    else:
        given.json.write_text(text + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
