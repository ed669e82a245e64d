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
import os
import platform
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from typing import Any

from tests.bench import bulk, failover, growth, peers, streams, waiters
from tests.bench.budgets import BUDGETS
from tests.bench.programs import ensure
from tests.bench.report import Row, markdown

VOLUMES = 100_000
WAITERS = 5000
README = Path(__file__).with_name("README.md")
_MARK = "<!-- written by make bench ARGS=--write -->\n"
"""Stands before and after the table in README."""


def machine() -> dict[str, Any]:
    """The machine and the versions of the figures."""
    names = Path("/proc/cpuinfo").read_text() if Path("/proc/cpuinfo").exists() else ""
    models = [line.partition(":")[2].strip() for line in names.splitlines() if line.startswith("model name")]
    described = ["git", "-C", str(README.parent), "describe", "--always", "--dirty"]
    return {
        "commit": subprocess.run(described, capture_output=True, text=True).stdout.strip() or "unknown",
        "cores": os.cpu_count(),
        "processor": models[0] if models else platform.machine(),
        "kernel": platform.release(),
        "load_before": round(os.getloadavg()[0], 2),
        # How it was built matters by up to a sixth (NOTES.md), and its version alone doesn't tell.
        "python": f"{platform.python_version()}, built {platform.python_build()[1]} with {platform.python_compiler()}",
        **{name: version(name) for name in ("volstore", "aiohttp", "pysyncobj", "uvloop", "msgspec")},
    }


def against_etcd(found: dict[str, Any]) -> Iterator[Row]:
    for case, figures in found["volstore"].items():
        peer = found["fastest"].get(case, "")
        yield Row(case, figures, found["etcd"].get(peer, {}), peer.partition(": ")[2])


def with_many_volumes(three: dict[str, Any], one: dict[str, Any]) -> Iterator[Row]:
    yield Row(f"bulk load of {VOLUMES:,} volumes", {"seconds": three["bulk_load_s"]})
    yield Row(f"list {VOLUMES:,} volumes, cold", {"seconds": three["list_cold_s"]})
    yield Row(f"list {VOLUMES:,} volumes, again", {"seconds": three["list_again_s"]})
    yield Row(f"memory with {VOLUMES:,} volumes, largest of three nodes", {"rss_mib": three["rss_mib"]})
    restart = {"seconds": one["restart_to_first_answer_s"], "rss_mib": one["rss_after_restart_mib"]}
    yield Row(f"restart with {VOLUMES:,} volumes, to the first answer", restart)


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
    parser.add_argument("--write", action="store_true", help="also put the table into tests/bench/README.md")
    given = parser.parse_args()
    if ensure():
        return 2
    found: dict[str, Any] = {"machine": machine()}
    peer = peers.run(given.rounds, given.seconds)
    found["etcd"] = peer["etcd"]
    rows = [*against_etcd(peer)]
    rows += with_many_volumes(asyncio.run(bulk.run(VOLUMES, 3)), asyncio.run(bulk.run(VOLUMES, 1)))
    rows += waiting(waiters.run(WAITERS, given.rounds), "waiters on one volume, the last one woken", "waiters")
    rows += waiting(streams.run(WAITERS), "event streams, the last one told", "event streams")
    rows += growing(growth.run(tuple(size for size in growth.SIZES if size <= given.largest)))
    rows.append(outages(asyncio.run(failover.run(given.kills, "KILL", 2))))
    table = "; ".join(f"{name} {value}" for name, value in found["machine"].items()) + f"\n\n{markdown(rows)}\n\n"
    print(table, end="", flush=True)
    if given.write:
        before, _, after = README.read_text().split(_MARK)
        README.write_text(_MARK.join((before, table, after)))
    if unmeasured := BUDGETS.keys() - {row.case for row in rows}:
        print(f"budgets that nothing was held against: {', '.join(sorted(unmeasured))}", file=sys.stderr)
    text = json.dumps({**found, "rounds": given.rounds, "cases": [row.json() for row in rows]}, indent=2)
    if given.json is None:
        print(text)
    else:
        given.json.write_text(text + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
