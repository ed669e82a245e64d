"""The cost of a filtered list of 100,000 volumes, and how long it blocks the node.

    python -m tests.bench.filters [--volumes 100000] [FILTER...]

A server in this process, its loop in a thread that nothing else runs in. Each filter is asked for five times. It prints
the minimum of three figures: wall time, processor time (the client's included), and each request's longest turn of the
loop. Other work on the machine only adds to them.
"""

from __future__ import annotations

import argparse
import http.client
import json
import time
from urllib.parse import quote, urlsplit

from tests.bench.costs import TimedLoop, as_agents_do, serving, settled
from tests.core.machine import node, put_node, put_volumes
from tests.http.registry import InProcessRegistry
from volstore.core.volumes.rows import Capability, Volume

FILTERS = (
    'ID == "volume-77777"',
    "Parameters.tier == gold and Schedulable == true",
    'Name matches "^disk.*9$"',
    "NodesHealthy != 0",
    'any RequestedCapabilities as c { c.AccessMode == "single-node-writer" }',
)
TIMES = 5
_AT_A_TIME = 1_000


def fill(registry: InProcessRegistry, volumes: int) -> None:
    registry.apply(put_node(node()))
    for start in range(0, volumes, _AT_A_TIME):
        rows = (volume(number) for number in range(start, min(start + _AT_A_TIME, volumes)))
        registry.apply(put_volumes("default", tuple(rows)))


def volume(number: int) -> Volume:
    return Volume(
        id=f"volume-{number}",
        name=f"disk {number}",
        external_id=f"vol-{number:08x}",
        plugin_id="p",
        parameters={"tier": "gold" if number % 10 == 0 else "iron"},
        requested_capabilities=(Capability(access_mode="single-node-writer", attachment_mode="file-system"),),
    )


def _row(address: str, loop: TimedLoop, text: str) -> str:
    took, spent, turns, found = [], [], [], 0
    for blanks in range(TIMES):
        settled(loop)
        loop.worst = 0.0
        began, before = time.perf_counter(), time.process_time()
        connection = http.client.HTTPConnection(urlsplit(f"//{address}").netloc, timeout=600)
        # With a blank more each time, as the same question would have the same answer, which is kept.
        connection.request("GET", f"/v1/volumes?type=csi&filter={quote(text + ' ' * blanks)}")
        answer = connection.getresponse()
        body = answer.read()
        took.append(time.perf_counter() - began)
        spent.append(time.process_time() - before)
        connection.close()
        settled(loop)
        turns.append(loop.worst * 1000)
        if answer.status != 200:
            raise SystemExit(f"{text}: {answer.status} {body.decode()}")
        found = len(json.loads(body))
    return f"| `{text}` | {found:,} | {min(took):.2f} | {min(spent):.2f} | {min(turns):.1f} |"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.filters", description=__doc__.splitlines()[0])
    parser.add_argument("filters", nargs="*", metavar="FILTER", default=FILTERS)
    parser.add_argument("--volumes", type=int, default=100_000)
    options = parser.parse_args()
    registry = InProcessRegistry()
    fill(registry, options.volumes)
    as_agents_do()
    print("| filter | found | s | of processor | ms in one turn |\n|---|---|---|---|---|")
    with serving(registry) as (address, loop):
        for text in options.filters:
            print(_row(address, loop, text), flush=True)


if __name__ == "__main__":
    main()
