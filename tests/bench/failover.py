"""Kill the leader of three real agents under load, or all of them, again and again, and print what writers felt.

    python -m tests.bench.failover [--kills 20] [--signal KILL|STOP] [--all] [--power-cut]

Every node gets writers that wait up to 5 s, as the API's default is. Outage: the longest silence on the nodes that
live, from the kill until 200 registers were answered there; a request that fails counts as failed. At the end
everything that was acknowledged is looked for, and all nodes must come to the same digest. Exit code 1 if anything is
lost.
"""

import argparse
import asyncio
import json
import signal
import statistics
import sys
import tempfile
from collections import Counter
from contextlib import nullcontext
from functools import partial
from itertools import pairwise
from pathlib import Path

import aiohttp

from tests.bench import power
from tests.bench.installed import client_session, installed
from tests.process.agents import Agent, add_plugin, digests_agree, get, leader, ready, until, volume

ANSWERS = 200


class Load:
    """Writers against one node each; `successes` are loop times, `acknowledged` volume IDs."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session = session
        self.successes: list[tuple[float, str]] = []
        self.acknowledged: set[str] = set()
        self.failed: list[str] = []
        self.dead: set[str] = set()
        self.under_way: Counter[str] = Counter()
        self.running = True
        self.pause = 0.0
        """Seconds between two writes of a writer."""

    def has(self, successes: int) -> bool:
        return len(self.successes) >= successes

    async def write(self, node: Agent, number: int) -> None:
        loop = asyncio.get_running_loop()
        count = 0
        while self.running:
            if node.name in self.dead:
                await asyncio.sleep(0.02)
                continue
            volume_id = f"{node.name}-{number}-{count}"
            count += 1
            self.under_way[node.name] += 1
            try:
                body = {"Volumes": [volume(volume_id)]}
                async with self.session.put(f"{node.url}/v1/volume/csi/{volume_id}", json=body) as response:
                    text = await response.text()
                    if response.status == 200:
                        self.successes.append((loop.time(), node.name))
                        self.acknowledged.add(volume_id)
                    elif node.name not in self.dead:
                        self.failed.append(f"{node.name}: {response.status} {text}")
            except (aiohttp.ClientError, TimeoutError) as error:
                if node.name not in self.dead:
                    self.failed.append(f"{node.name}: {error!r}")
            finally:
                self.under_way[node.name] -= 1
            if self.pause:
                await asyncio.sleep(self.pause)


async def go_on(session: aiohttp.ClientSession, victims: list[Agent], how: str) -> None:
    """Let the victims run again. Returns when they are ready: the next kill must not meet one that still starts."""
    for victim in victims:
        if how == "KILL":
            victim.kill()  # which waits for its end
            victim.start()
        else:
            victim.send(signal.SIGCONT)
    for victim in victims:
        await until(partial(ready, session, victim), what=f"the return of {victim.name}")


async def run(kills: int, how: str, writers: int, *, everybody: bool = False, cut: bool = False) -> dict[str, object]:
    outages: list[float] = []
    loop = asyncio.get_running_loop()
    flags = ("--snapshot-threshold", "1000") if cut else ()  # so that cuts also meet snapshots
    with (
        tempfile.TemporaryDirectory() as folder,
        power.mounted(Path(folder)) if cut else nullcontext(Path(folder)) as disk,
        installed(disk, 3, "--min-heartbeat-ttl=1h", *flags) as nodes,
    ):
        async with client_session(timeout=aiohttp.ClientTimeout(total=15)) as session:
            await leader(session, nodes)
            await add_plugin(session, nodes[0].url)
            load = Load(session)
            tasks = [asyncio.create_task(load.write(node, n)) for node in nodes for n in range(writers)]
            for _ in range(kills):
                enough = len(load.successes) + 200
                await until(partial(load.has, enough), what="load")
                victims = nodes if everybody else [await leader(session, nodes)]
                names = {victim.name for victim in victims}
                load.dead |= names
                at = loop.time()
                for victim in victims:
                    victim.send(signal.SIGKILL if how == "KILL" else signal.SIGSTOP)
                if cut:
                    for victim in victims:
                        victim.kill()
                    power.cut(disk)
                if everybody:
                    await go_on(session, victims, how)
                    load.dead -= names

                def enough_answers(at: float = at) -> list[float]:
                    answers = [t for t, by in load.successes if t > at and by not in load.dead]
                    return answers if len(answers) >= ANSWERS else []

                # Writes committed before the kill may be answered after it, so the outage is the longest silence.
                answers = await until(enough_answers, what="writes after the kill")
                outages.append(max(b - a for a, b in pairwise([at, *answers])))
                if not everybody:
                    await go_on(session, victims, how)
                    load.dead -= names
            load.running = False
            await asyncio.gather(*tasks)
            await digests_agree(session, nodes)
            lost = {}
            for node in nodes:
                _status, volumes = await get(session, f"{node.url}/v1/volumes?type=csi")
                lost[node.name] = len(load.acknowledged - {one["ID"] for one in volumes})
    return {
        "kills": kills,
        "whom": "everybody" if everybody else "the leader",
        "signal": how,
        "outage_p50_s": round(statistics.median(outages), 3),
        "outage_worst_s": round(max(outages), 3),
        "outages_s": [round(outage, 3) for outage in outages],
        "acknowledged": len(load.acknowledged),
        "failed_requests": len(load.failed),
        "failures": load.failed[:5],
        "lost": lost,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--signal", choices=("KILL", "STOP"), default="KILL")
    parser.add_argument("--writers", type=int, default=2, help="writers on each node")
    parser.add_argument("--all", action="store_true", help="all three at once, not the leader alone")
    parser.add_argument("--power-cut", action="store_true", help="with --all, as root: lose what wasn't synced")
    given = parser.parse_args()
    if given.power_cut and not (given.all and given.signal == "KILL"):
        parser.error("--power-cut needs --all and the signal KILL: the nodes share one file system")
    figures = asyncio.run(run(given.kills, given.signal, given.writers, everybody=given.all, cut=given.power_cut))
    print(json.dumps(figures, indent=2))
    return 1 if any(figures["lost"].values()) else 0  # type: ignore[attr-defined]  # a dict of counts


if __name__ == "__main__":
    sys.exit(main())
