"""The guide's rolling restart of three real nodes with many volumes, under load: what does it cost writers?

    python -m tests.bench.restarts [--volumes 200000]

The followers go first, the leader last, and each must be ready before the next one stops. Each node has writers, which
leave it while it restarts. A restart costs the longest time in which no write was answered.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
from functools import partial
from itertools import pairwise
from pathlib import Path

import aiohttp

from tests.bench.bulk import fill
from tests.bench.failover import Load
from tests.process.agents import add_plugin, agents, digests_agree, leader, ready, until


async def run(volumes: int) -> dict[str, object]:
    loop = asyncio.get_running_loop()
    silences = []
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 3, "--min-heartbeat-ttl=1h") as nodes:
        async with aiohttp.ClientSession() as session:
            for node in nodes:
                node.start()
            lead = await leader(session, nodes)
            await add_plugin(session, lead.url)
            await fill(session, lead.url, 0, volumes)
            await digests_agree(session, nodes)
            lead, load = await leader(session, nodes), Load(session)
            writers = [asyncio.create_task(load.write(node, 0)) for node in nodes]
            await until(partial(load.has, 1000), what="load")
            for node in sorted(nodes, key=lambda node: node is lead):
                load.dead.add(node.name)
                start = loop.time()
                await asyncio.to_thread(node.stop)
                await asyncio.to_thread(node.start)
                await until(partial(ready, session, node), what=f"the return of {node.name}")
                load.dead.clear()
                answers = [start, *(at for at, _ in load.successes if at > start), loop.time()]
                silences.append(round(max(b - a for a, b in pairwise(answers)), 3))
            load.running = False
            await asyncio.gather(*writers)
            await digests_agree(session, nodes)
    return {"silences_s": silences, "in_all_s": round(sum(silences), 3), "failed_requests": len(load.failed)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--volumes", type=int, default=200_000)
    print(json.dumps(asyncio.run(run(parser.parse_args().volumes))))


if __name__ == "__main__":
    main()
