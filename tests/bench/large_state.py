"""The longest turn of the loop that a request causes in a large state. It fails above the budget of `costs`.

    python -m tests.bench.large_state [--rows 100000]

A server in this process, with so many volumes, allocations, claims, host volumes and task groups' claims each, and 200
volumes of the largest size. 10,000 nodes run one plugin, and claim one volume.
Each figure is processor time as a multiple of that of the reference work in `costs`, and is the least of three tries.
"""

import argparse
import asyncio
import json
import random
import sys
from collections.abc import Callable
from functools import partial
from itertools import count
from urllib.request import Request, urlopen

from msgspec.structs import replace

from tests.bench.costs import MOST_TURN, as_agents_do, longest_turn, serving, with_plugin
from tests.registry.core.machine import put_managed_node
from tests.registry.http.conftest import stub, volume
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.core.claims.rows import READ, Allocation, Claim
from volstore.registry.core.host_volumes.rows import GroupClaim, HostVolume
from volstore.registry.core.nodes.rows import Fingerprint, Node
from volstore.registry.core.volumes.rows import Topology, Volume

NODES = 10_000
READS = (
    "volumes?type=csi&prefix=v&per_page=1&index=NOW&wait=50ms",
    "volumes?type=csi&node_id=n&per_page=1&index=NOW&wait=50ms",
    "volumes?type=csi&node_id=n&plugin_id=none",
    "volumes?type=csi&changes=true&index=1",
    "volumes?type=csi&changes=true&index=1&filter=Name==x",
    "volumes?type=csi&prefix=large",
    "volumes/external?plugin_id=p",
    "volumes?type=host&per_page=50&index=NOW&wait=50ms",
    "volumes/claims?per_page=50&index=NOW&wait=50ms",
    "allocations?namespace=*",
    "allocations?prefix=a&per_page=50&index=NOW&wait=50ms",
    "node/n1/allocations",
    "volume/csi/crowded",
    "plugin/csi/wide",
)


def _fill(registry: InProcessRegistry, rows: int) -> None:
    state, crowd = registry.state, dict[str, Claim]()
    for number in range(NODES):
        registry.apply(put_managed_node(Node(id=f"n{number}", node_plugins={"wide": Fingerprint(healthy=True)})))
    for number in range(rows):
        state.index += 1
        id, node = random.randbytes(16).hex(), f"n{number % NODES}"
        state.put_allocation(Allocation(id=f"a{id}", namespace="default", node_id=node, create_index=state.index))
        claims = {f"a{id}": Claim(allocation_id=f"a{id}", node_id=node, mode=READ)}
        state.put_volume(Volume(id=f"v{id}", plugin_id="p", read_claims=claims, touch_index=state.index))
        if number < NODES:
            crowd |= claims
        state.host_volumes.put(HostVolume(id=id, name=id, node_id=node))
        state.host_volumes.put_claim(
            GroupClaim(
                id=id, namespace="default", job_id="j", group="g", allocation_id=id, volume_id=id, volume_name=id
            )
        )
    # Its index is in the future, so that no answer is taken from a cache.
    state.put_volume(Volume(id="crowded", plugin_id="p", read_claims=crowd, touch_index=2**62))
    texts = {f"{number}": "x" * 100 for number in range(1000)}
    large = Volume(id="", plugin_id="p", context=texts, topologies=(Topology({"rack": "x" * 100}),) * 1000)
    for number in range(200):
        state.put_volume(replace(large, id=f"large{number}"))
    state.take_events()


def _send(address: str, target: str, body: object = None) -> None:
    content, method = (None, "GET") if body is None else (json.dumps(body).encode(), "PUT")
    with urlopen(Request(f"http://{address}/v1/{target}", content, method=method), timeout=600) as answer:
        answer.read()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.large_state", description=__doc__.splitlines()[0])
    parser.add_argument("--rows", type=int, default=100_000)
    registry, numbers = with_plugin(knows_token=False), count()
    as_agents_do()
    _fill(registry, parser.parse_args().rows)
    as_agents_do()
    with serving(registry) as (address, loop):

        def register(rows: int) -> None:
            _send(address, "volumes", {"Volumes": [volume(f"x{next(numbers)}", PluginID="p") for _ in range(rows)]})

        def report(rows: int) -> None:
            _send(address, "allocations", {"Allocations": [stub(f"x{next(numbers)}") for _ in range(rows)]})

        def read(target: str) -> None:
            """After changes that the answer doesn't show."""
            now = registry.state.index
            register(1)
            report(1)
            _send(address, target.replace("NOW", str(now)))

        works: dict[str, Callable[[], None]] = {
            **{f"`{target}`": partial(read, target) for target in READS},
            "a search in an empty namespace": partial(_send, address, "search?namespace=other", {}),
            "the sweep": lambda: asyncio.run_coroutine_threadsafe(registry.leading.sweep(), loop).result(600),
            "1,000 new volumes": partial(register, 1000),
            "1,000 new allocations": partial(report, 1000),
        }
        print("| request | longest turn, in references |\n|---|---|")
        worst = 0.0
        for name, work in works.items():
            took = min(longest_turn(loop, work)[0] for _ in range(3))
            print(f"| {name} | {took:.1f} |", flush=True)
            worst = max(worst, took)
    if worst > MOST_TURN:
        sys.exit(f"a turn took more than {MOST_TURN:g} times as long as the reference work")


if __name__ == "__main__":
    main()
