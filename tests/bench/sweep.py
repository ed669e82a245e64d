"""Times every reading route and the everyday commands at three sizes, and names what grows faster than its answer.

    python -m tests.bench.sweep [--sizes 10 20000 200000] [--only alone|agents] [--match TEXT] [--all]

docs/contributing/benchmarks.md has the method. It fails if the term changes, or if the leader needs too much memory.
"""

import argparse
import gc
import http.client
import json
import math
import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import batched, count
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.bench import sweep_data
from tests.bench.installed import TOKEN, certificates, client_tls, installed
from tests.bench.processes import processor_seconds, resident_mib
from tests.bench.sweep_data import NODES, Site
from tests.bench.sweep_server import shared_number
from tests.process.agents import Agent

MOST_MIB, MOST_PASS_MS, MOST_HEALTH_MS, MOST_PAGES = 430, 50, 20, 5
_ENDLESS = ("/v1/event/stream", "/v1/agent/monitor")
_IDS = {
    "/v1/volume/csi/": "db",
    "/v1/node/pool/": "default",
    "/v1/node/": NODES[0],
    "/v1/allocation/": sweep_data.allocation_id(0),
    "/v1/namespace/": "shop",
    "/v1/plugin/csi/": "zonal",
}
"""What stands for {id} in the paths that begin so. Any other path asks for something that isn't there."""
_NEEDED = {
    "/v1/volumes": "type=csi",
    "/v1/plugins": "type=csi",
    "/v1/volumes/external": "plugin_id=zonal",
    "/v1/volumes/snapshot": "plugin_id=zonal",
    "/v1/acl/why": "capability=csi-read-volume&volume=db",
}
_PAGE = "/v1/volumes?type=csi&per_page=100"
_LIKE_A_PAGE = (
    f"{_PAGE}&reverse=true",
    f"{_PAGE}&reverse=true&namespace=*&next_token=shop.kafka",
    f"{_PAGE}&filter={quote('PluginID==nfs')}",
    f"{_PAGE}&reverse=true&filter={quote('PluginID!=nfs')}",
    "/v1/volumes?type=csi&changes=true&index=BEFORE",
)
_HEALTH = ("/v1/operator/health", "/v1/metrics", "/v1/metrics?format=prometheus")
_MORE = (
    *_LIKE_A_PAGE,
    _HEALTH[2],
    "/v1/volumes?type=csi&namespace=*",
    f"{_PAGE}&prefix=pg-1",
    f"{_PAGE}&plugin_id=nfs",
    f"{_PAGE}&node_id={NODES[0]}",
    f"{_PAGE}&filter={quote('Name==db')}",
    "/v1/volumes/find?per_page=100&search=kafka-1",
    "/v1/volumes/find?per_page=100&trouble=stuck",
    "/v1/volumes/backups?volume_id=db",
    "/v1/snapshots?volume_id=db",
    "/v1/volume/csi/db/problems?notices=true",
    "/v1/nodes?storage=true",
)
"""These are asked besides each route's plain form. BEFORE becomes the index before the last change."""
_WITH_BODIES = {
    "/v1/search": {"Prefix": "db", "Context": "all"},
    "/v1/search/fuzzy": {"Text": "db", "Context": "all"},
    "/v1/plan": {
        "Objects": [
            {"Kind": "volume", "Definition": {"Namespace": "default"} | sweep_data.as_body(sweep_data.drawn(0)[0])}
        ]
    },
    "/v1/volumes/plan": {"Volumes": [sweep_data.as_body(sweep_data.drawn(0)[0])]},
}
"""These routes only read, although their method is PUT."""
_COMMANDS = (
    "status",
    "volume status db",
    "volume list --per-page=100",
    "volume history db",
    "volume export db",
    "volume apply --dry-run FILE",
    "volume apply FILE",
    "volume backup list db",
    "operator health",
    "node status",
    f"node status {NODES[0]}",
    "plugin status zonal",
)
"""FILE is what `volume export db` has printed."""


class Cost(NamedTuple):
    """`status` is the HTTP status or the exit code, and `ms` the processor time, with a command's own."""

    status: int
    ms: float
    bytes: int
    pass_ms: float


class Cluster:
    def __init__(self, servers: list[Agent], folder: Path) -> None:
        self._folder, self._numbers, self._reported = folder, count(), -math.inf
        self.reports: list[tuple[str, dict[str, object]]] = []
        self._connect(servers[0])
        address = self.json("/v1/status/leader")
        self._leader = next(server for server in servers if server.raft == address)
        self._connect(self._leader)
        self.pids = [self._leader.process.pid]
        self.longest = shared_number(folder / f"{self._leader.name}.pass")

    def _connect(self, server: Agent) -> None:
        self._connection = http.client.HTTPSConnection(server.http, context=client_tls(), timeout=120)

    def ask(self, target: str, body: object = None) -> tuple[http.client.HTTPResponse, bytes]:
        method, content = ("GET", None) if body is None else ("PUT", json.dumps(body))
        self._connection.request(method, target, content, {"X-Nomad-Token": TOKEN})
        answer = self._connection.getresponse()
        return answer, answer.read()

    def json(self, target: str, body: object = None) -> Any:
        answer, content = self.ask(target, body)
        assert answer.status == 200, (target, content[:500])
        return json.loads(content or "null")

    def term(self) -> int:
        return int(self.json("/v1/agent/self")["stats"]["raft"]["term"])

    def register(self, numbers: range) -> None:
        for some in batched(numbers, 1000, strict=False):
            self.json("/v1/volumes", {"Volumes": [sweep_data.as_body(sweep_data.drawn(n)[0]) for n in some]})

    def settle(self) -> None:
        """Repeat the nodes' reports if they are due, and then wait until the leader has done what follows from them."""
        if time.monotonic() - self._reported > 45:
            self._reported = time.monotonic()
            for target, body in self.reports:
                self.json(target, body)
            while True:
                before = processor_seconds(self.pids)
                time.sleep(1.2)
                if processor_seconds(self.pids) - before < 0.06:
                    return

    def _change(self) -> int:
        """Change one volume, so that no answer comes from a cache. Returns the index before that change."""
        body = sweep_data.as_body(sweep_data.drawn(0)[0]) | {"ID": "changing", "ExternalID": "changing"}
        answer, content = self.ask("/v1/volumes", {"Volumes": [body | {"Secrets": {"n": f"{next(self._numbers)}"}}]})
        assert answer.status == 200, content
        return int(answer.headers["X-Nomad-Index"]) - 1

    def request(self, target: str) -> Cost:
        """The median of five tries, or of two if they are slow. The pass is the longest of all tries."""
        self.settle()
        times, self.longest[0] = list[float](), 0.0
        while len(times) < 5 and sum(times[1:]) < 200:
            asked = target.replace("BEFORE", str(self._change()))
            before = processor_seconds(self.pids)
            answer, content = self.ask(asked, _WITH_BODIES.get(target))
            times.append((processor_seconds(self.pids) - before) * 1000)
        return Cost(answer.status, median(times), len(content), self._pass_ms())

    def command(self, words: str) -> Cost:
        def used() -> float:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            return children.ru_utime + children.ru_stime + processor_seconds(self.pids)

        self.settle()
        self._change()
        file = self._folder / "db.hcl"
        command = [sys.executable, "-m", "volstore", *words.replace("FILE", str(file)).split()]
        command += [f"--address={self._leader.url}", f"--ca-cert={certificates().authority}", f"--token={TOKEN}"]
        before, self.longest[0] = used(), 0.0
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=300, check=False)
        cost = Cost(done.returncode, (used() - before) * 1000, len(done.stdout), self._pass_ms())
        if words == "volume export db":
            file.write_bytes(done.stdout)
        return cost

    def _pass_ms(self) -> float:
        time.sleep(0.01)  # The server's timer must tick once more.
        return self.longest[0] * 1000


def targets(document: dict[str, Any]) -> list[str]:
    """Return a request for each reading route in the server's own description of its API, and the further requests."""
    found = []
    for path, methods in document["paths"].items():
        if "get" in methods and path not in _ENDLESS:
            id = next((id for start, id in _IDS.items() if path.startswith(start)), "none")
            is_paged = "per_page" in json.dumps(methods["get"].get("parameters", ()))
            query = "&".join(filter(None, (_NEEDED.get(path), "per_page=100" * is_paged)))
            found.append(re.sub(r"\{\w+\}", id, path) + (query and f"?{query}"))
    return [*found, *_MORE, *_WITH_BODIES]


@contextmanager
def _cluster(site: Site) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with (folder / "state").open("wb") as file:
            file.writelines(site.state.capture().chunks())
        reports = site.reports()
        site.fsm.state = type(site.state)()  # The servers need the memory.

        def prepare(server: Agent) -> None:
            (longest := folder / f"{server.name}.pass").write_bytes(bytes(8))
            server.program = ["-m", "tests.bench.sweep_server", str(folder / "state"), str(longest)]

        with installed(folder, 3, "--min-heartbeat-ttl=1h", prepare=prepare) as servers:
            cluster = Cluster(servers, folder)
            cluster.reports = reports
            yield cluster


def _alone(sizes: list[int]) -> Iterator[Cluster]:
    """Each size has new servers, because the caches of earlier requests would count as its memory."""
    for size in sizes:
        with _cluster(Site(agents=False)) as cluster:
            cluster.register(range(size))
            yield cluster


def _with_agents(sizes: list[int]) -> Iterator[Cluster]:
    for size in sizes:
        site = Site(agents=True)
        site.fill(size)
        with _cluster(site) as cluster:
            yield cluster


def grows(smaller: Cost, larger: Cost) -> bool:
    """Whether the cost has grown more than twice as much as the answer. A growth of 3 ms may be noise."""
    return larger.ms > 2 * smaller.ms * max(1, larger.bytes / max(smaller.bytes, 1)) + 3


def remarks(name: str, costs: list[Cost], page: Cost | None) -> list[str]:
    """`page` is the cost of a plain page at the largest size."""
    last = costs[-1]
    found = {
        "grows faster than its answer": any(grows(smaller, last) for smaller in costs[-2:-1]),
        f"a pass above {MOST_PASS_MS} ms": last.pass_ms > MOST_PASS_MS,
        f"above {MOST_HEALTH_MS} ms": name in _HEALTH and last.ms > MOST_HEALTH_MS,
        f"above {MOST_PAGES} pages": name in _LIKE_A_PAGE and page is not None and last.ms > MOST_PAGES * page.ms,
        "fails": last.status >= 500 and last.status != 501,
    }
    return [text for text, holds in found.items() if holds]


def _print(costs: dict[str, list[Cost]], sizes: list[int], *, everything: bool) -> None:
    print(f"\n| request | ms with {' / '.join(f'{size:,}' for size in sizes)} | bytes | longest pass, ms | |")
    print("|---|---|---|---|---|")
    page = costs[_PAGE][-1] if _PAGE in costs else None
    for name, row in sorted(costs.items(), key=lambda item: item[1][0].ms - item[1][-1].ms):
        said = remarks(name, row, page)
        if said or everything or name in (_PAGE, *_LIKE_A_PAGE, *_HEALTH):
            times, lengths = " / ".join(f"{one.ms:.1f}" for one in row), " / ".join(f"{one.bytes:,}" for one in row)
            print(f"| `{name}` | {times} | {lengths} | {row[-1].pass_ms:.0f} | {'; '.join(said)} |")
    refused = [f"`{name}` {row[-1].status}" for name, row in costs.items() if row[-1].status not in (0, 200)]
    print(f"\nOf {len(costs)} in all, these ended with another status than 200 or 0: {', '.join(refused)}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.sweep", description=__doc__.splitlines()[0])
    parser.add_argument("--sizes", type=int, nargs="+", default=[10, 20_000, 200_000], help="numbers of volumes")
    parser.add_argument("--only", choices=("alone", "agents"), help="a registry alone, or one with node agents")
    parser.add_argument("--match", default="", help="only the requests and commands that match this expression")
    parser.add_argument("--all", action="store_true", help="also print the rows without a remark")
    options, failures = parser.parse_args(), []
    sizes = sorted(options.sizes)
    gc.disable()  # Collections among the prepared rows would only make the filling slower.
    for mode, clusters in (("alone", _alone), ("agents", _with_agents)):
        if options.only not in (None, mode):
            continue
        print(f"\n## {mode}\n", flush=True)
        costs: dict[str, list[Cost]] = {}
        for size, cluster in zip(sizes, clusters(sizes), strict=True):
            term, cluster.longest[0] = cluster.term(), 0.0
            cluster.settle()
            mib, settling = resident_mib(cluster.pids), cluster.longest[0] * 1000
            for name in (*targets(cluster.json("/v1/openapi.json")), *_COMMANDS):
                if re.search(options.match, name):
                    costs.setdefault(name, []).append((cluster.command if name in _COMMANDS else cluster.request)(name))
            longest, elections = max(settling, *(row[-1].pass_ms for row in costs.values())), cluster.term() - term
            print(
                f"{size:,} volumes: the leader has {mib:.0f} MiB, and {resident_mib(cluster.pids):.0f} MiB after the "
                f"requests; its longest pass took {longest:.0f} ms ({settling:.0f} ms before the requests); the term "
                f"rose by {elections}",
                flush=True,
            )
            failures += [f"the term changed with {size:,} volumes"] * bool(elections)
            failures += [f"the leader has {mib:.0f} MiB"] * (mode == "alone" and size <= 200_000 and mib >= MOST_MIB)
        _print(costs, sizes, everything=options.all)
    if failures:
        sys.exit("; ".join(failures))


if __name__ == "__main__":
    main()
