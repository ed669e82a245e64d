"""How long a member takes to catch up with the writes that it missed, beside 32 clients that write at full speed.

    python -m tests.bench.catch_up [--writes 200000]

It catches up once from the leader's log, and once from a snapshot. The time counts from the end of its start
until it shows the last write that it missed.
"""

import argparse
import asyncio
import json
import tempfile
import time
from itertools import count, takewhile
from pathlib import Path

import uvloop

from tests.bench.bulk import fill, volume_id
from tests.bench.connections import request, send_all
from tests.bench.installed import client_session, installed
from tests.process.agents import add_plugin, digests_agree, formed, get, until, volume


def _register(id: str) -> bytes:
    """Without a name and an external ID: 200,000 of them then fit into the 32 MiB after which a snapshot is due."""
    return request("PUT", f"/v1/volume/csi/{id}", json.dumps({"Volumes": [volume(id, Name="", ExternalID="")]}))


async def run(writes: int, *, by_snapshot: bool) -> dict[str, object]:
    with tempfile.TemporaryDirectory() as folder, installed(Path(folder), 3, "--min-heartbeat-ttl=1h") as nodes:
        async with client_session() as session:
            lead = await formed(session, nodes)
            await add_plugin(session, lead.url)
            absent = next(node for node in nodes if node is not lead)
            absent.kill()
            if by_snapshot:
                await fill(session, lead.url, 0, writes)
                async with session.put(f"{lead.url}/v1/operator/compact") as response:
                    response.raise_for_status()
            else:
                await send_all(lead.http, (_register(volume_id(number)) for number in range(writes)), 256)

            async def has_all() -> bool:
                return (await get(session, f"{absent.url}/v1/volume/csi/{volume_id(writes - 1)}?stale"))[0] == 200

            absent.start()
            await until(lambda: absent.output().count("agent_started") == 2, what="the start")
            start, done, numbers = time.monotonic(), asyncio.Event(), count()
            more = (_register(f"more-{number}") for number in takewhile(lambda _: not done.is_set(), numbers))
            load = asyncio.create_task(send_all(lead.http, more))
            await until(has_all, 300, "the missed writes")
            took = time.monotonic() - start
            done.set()
            await load
            await digests_agree(session, nodes)
            return {
                "by": "snapshot" if "snapshot_installed" in absent.output() else "log",
                "seconds": round(took, 2),
                "writes_per_s_meanwhile": round(next(numbers) / took),
            }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--writes", type=int, default=200_000)
    writes = parser.parse_args().writes
    for by_snapshot in (False, True):
        print(json.dumps(uvloop.run(run(writes, by_snapshot=by_snapshot))), flush=True)


if __name__ == "__main__":
    main()
