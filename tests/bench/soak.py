"""Everything at once on three nodes for ten minutes: a node's use of resources must not keep growing.

    python -m tests.bench.soak [--minutes 10]

Clients write, read and list, and watch; most watchers hang up before they are answered. Bounded stores (the log behind
snapshots, the buffer of events) get small bounds here, so that they fill soon. The result is the growth of each node's
memory, descriptors and disk in the second half, by a linear fit. Exit code 1 if that is too much, if a journal
ever exceeds two segments, or if the nodes' states differ at the end.
"""

import argparse
import asyncio
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import linear_regression
from typing import Any

import aiohttp

from tests.bench.installed import client_session, installed
from tests.bench.processes import resident_mib
from tests.process.agents import Agent, add_plugin, digests_agree, leader, volume

MOST = {"memory, MiB": 5.0, "descriptors": 5.0, "other files, MiB": 5.0}
"""The growth allowed as noise in the second half of ten minutes, with some 40,000 writes and as many watchers."""
JOURNAL, MOST_JOURNAL = "journal, MiB", 32.0
"""A journal is freed in whole segments of 16 MiB. A run sees only a few of them, so a fitted line would show the speed
of the writes, and not a leak. The journal's size is limited instead, to two segments."""
_PADDING = "x" * 1500
"""With this in each volume, 20,000 registers fill two segments."""
_SMALL = ("--snapshot-threshold", "1000", "--log-retention", "0", "--event-buffer-indexes", "1000")
_WRITERS, _READERS, _WATCHERS, _VOLUMES = 6, 3, 100, 50
_EVERY = 2.0
_EXPECTED = frozenset({200, 404, 503})
"""404: another client deregistered the volume; 503: on a busy machine a leader may lose its leadership."""

Samples = dict[str, list[float]]


def growth(values: Sequence[float]) -> float:
    """The growth in the second half, on the best-fitting line."""
    half = values[len(values) // 2 :]
    return linear_regression(range(len(half)), half).slope * (len(half) - 1)


def too_much(found: Mapping[str, Samples]) -> list[str]:
    """A line for each thing that grew on, by the node's name."""
    growing = [
        f"{what} of {name} grew by {grown:.1f} in the second half, from {values[len(values) // 2]:.1f}"
        for name, samples in found.items()
        for what, values in samples.items()
        if what != JOURNAL and (grown := growth(values)) > MOST[what]
    ]
    return growing + [
        f"{JOURNAL} of {name} reached {largest:.1f}"
        for name, samples in found.items()
        if (largest := max(samples.get(JOURNAL, [0]))) > MOST_JOURNAL
    ]


def _taken(node: Agent) -> dict[str, float]:
    assert node.process is not None
    pid, journal, others = node.process.pid, 0.0, 0.0
    for file in (node.folder / node.name).rglob("*"):
        with suppress(FileNotFoundError):  # a segment that was dropped just now
            mib = file.stat().st_size / (1 << 20)
            if file.suffix == ".segment":
                journal += mib
            else:
                others += mib
    descriptors = len(list(Path(f"/proc/{pid}/fd").iterdir()))
    return dict(zip((*MOST, JOURNAL), (resident_mib([pid]), descriptors, others, journal), strict=True))


class _Clients:
    def __init__(self, session: aiohttp.ClientSession, nodes: Sequence[Agent]) -> None:
        self.answers: Counter[str] = Counter()
        self._session = session
        self._nodes = nodes

    async def write(self) -> None:
        id = f"v{random.randrange(_VOLUMES)}"
        if random.random() < 0.2:
            await self._ask("DELETE", f"/v1/volume/csi/{id}")
        else:
            body = {"Volumes": [volume(id, Context={"value": str(time.time_ns())}, Parameters={"padding": _PADDING})]}
            await self._ask("PUT", f"/v1/volume/csi/{id}", body)
        await asyncio.sleep(0.03)

    async def read(self) -> None:
        await self._ask("GET", f"/v1/volume/csi/v{random.randrange(_VOLUMES)}")
        if random.random() < 0.1:
            await self._ask("GET", "/v1/volumes?type=csi")
        await asyncio.sleep(0.03)

    async def watch(self) -> None:
        path = f"/v1/volume/csi/v{random.randrange(_VOLUMES)}"
        index = await self._ask("GET", path)
        patience = random.uniform(0.1, 2.0) if random.random() < 0.6 else 30.0
        try:
            async with asyncio.timeout(patience):
                await self._ask("GET", f"{path}?index={index}&wait=20s")
        except TimeoutError:
            self.answers["hung up"] += 1

    async def _ask(self, method: str, path: str, body: Any = None) -> str:
        """The answer's index. Raises RuntimeError for what no client should see."""
        url = f"{random.choice(self._nodes).url}{path}"
        async with self._session.request(method, url, json=body) as answer:
            text = await answer.text()
            if answer.status not in _EXPECTED:
                raise RuntimeError(f"{method} {url} was answered {answer.status}: {text}")
            self.answers[f"{method} {answer.status}"] += 1
            return answer.headers.get("X-Nomad-Index", "1")


async def _for_ever(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    while True:
        await work()


async def soak(minutes: float) -> tuple[dict[str, Samples], Counter[str]]:
    """All samples by node and resource, and the number of the clients' answers of each kind."""
    with tempfile.TemporaryDirectory() as folder, installed(Path(folder), 3, *_SMALL) as nodes:
        found: dict[str, Samples] = {node.name: {what: [] for what in (*MOST, JOURNAL)} for node in nodes}
        timeout = aiohttp.ClientTimeout(total=60)
        async with client_session(timeout=timeout) as session:
            await add_plugin(session, (await leader(session, nodes)).url)
            clients, end = _Clients(session, nodes), time.monotonic() + 60 * minutes
            async with asyncio.TaskGroup() as group:
                work = [clients.write] * _WRITERS + [clients.read] * _READERS + [clients.watch] * _WATCHERS
                tasks = [group.create_task(_for_ever(one)) for one in work]
                while time.monotonic() < end:
                    await asyncio.sleep(_EVERY)
                    for node in nodes:
                        for what, value in _taken(node).items():
                            found[node.name][what].append(value)
                for task in tasks:
                    task.cancel()
            await digests_agree(session, nodes)
        return found, clients.answers


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    found, answers = asyncio.run(soak(parser.parse_args().minutes))
    print(", ".join(f"{count:,} x {what}" for what, count in sorted(answers.items())))
    for name, samples in found.items():
        for what, values in samples.items():
            judged = f"at most {max(values):.1f}" if what == JOURNAL else f"grew {growth(values):+.1f}"
            print(f"{name}  {what:16} {values[0]:7.1f} at first, {values[-1]:7.1f} at last, {judged}")
    problems = too_much(found)
    print("\n".join(problems) or "nothing grows on")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
