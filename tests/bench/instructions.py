"""The cost of requests in instructions, counted by valgrind: other work on the machine hardly affects it.

    python -m tests.bench.instructions [--clients 256]

One node with its log, its disk and its HTTP, in one process. The connections are its own, but no sockets are behind
them: each sends the next request when it gets an answer. The loop's own work counts too (ticks, turns while a sync is
under way), the more the fewer clients there are: one part in a hundred at 256 clients. Needs Debian's package valgrind.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import logging
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import structlog
import uvloop

from tests.bench.bodies import as_go_sends_it
from tests.bench.connections import request
from tests.bench.socketless import Socketless
from tests.process.agents import free_ports, volume
from volstore.server import gc_policy
from volstore.server.config.config import load
from volstore.server.sample import sample_nodes
from volstore.server.server import RunningServer

_EACH = 1_024
_BATCHES, _BATCH = 4, 1_000
_FILLER = "x" * 280
"""In an ExternalID, before the volume's ID: it makes commands of about 400 bytes, as in the other benches."""
_PATIENCE = 600.0
_ALLOCATION = "11111111-2222-3333-4444-555555555555"


def _put(path: str, body: object) -> bytes:
    return request("PUT", path, body.decode() if isinstance(body, bytes) else json.dumps(body), token="")


def _kinds(prefix: str, count: int) -> dict[str, list[bytes]]:
    """`count` requests of each kind, in an order in which all succeed."""
    paths = {f"{prefix}-{number:06}": f"/v1/volume/csi/{prefix}-{number:06}" for number in range(count)}
    small = [_put(path, {"Volumes": [volume(id)]}) for id, path in paths.items()]
    reads = [request("GET", path, token="") for path in paths.values()]

    def claims(mode: str) -> list[bytes]:
        return [_put(f"{path}/claim", {"AllocationID": _ALLOCATION, "Mode": mode}) for path in paths.values()]

    return {
        "register, six fields": small,
        "register again": small,
        "read": reads,
        "read again": reads,
        "claim": claims("write"),
        "release": claims("release"),
        "deregister": [request("DELETE", path, token="") for path in paths.values()],
        "register, as Go's client": [
            _put(f"{path}g", as_go_sends_it(f"{id}g", _FILLER + id)) for id, path in paths.items()
        ],
    }


class _Requests:
    """The requests still to be sent, and the answers to come."""

    def __init__(self, requests: list[bytes]) -> None:
        self.unsent = iter(requests)
        self._unanswered = len(requests)
        self.done = asyncio.get_running_loop().create_future()

    def answered(self, head: bytes) -> None:
        if not head.startswith(b"HTTP/1.1 200 "):
            self.done.set_exception(RuntimeError(f"a request was answered by {head!r}"))
        self._unanswered -= 1
        if not self._unanswered:
            self.done.set_result(None)


class _Client:
    """A client that sends the next request as soon as it gets an answer."""

    def __init__(self, agent: RunningServer) -> None:
        self._connection = Socketless(agent.http, self._received)

    def begin(self, requests: _Requests) -> None:
        self._requests = requests
        self._ask()

    def _received(self, data: bytes) -> None:
        if data.startswith(b"HTTP/1.1 "):  # A large answer comes in pieces.
            self._requests.answered(data[:400])
            asyncio.get_running_loop().call_soon(self._ask)

    def _ask(self) -> None:
        if data := next(self._requests.unsent, None):
            self._connection.send(data)


async def _send(clients: list[_Client], requests: list[bytes]) -> None:
    shared = _Requests(requests)
    for client in clients:
        client.begin(shared)
    await shared.done
    await asyncio.sleep(0)  # The last client finds that nothing is left.


@contextmanager
def _counted(name: str, count: int) -> Iterator[None]:
    """Valgrind writes a file with its count whenever `getppid` is called."""
    print(count, name, flush=True)
    gc.collect()
    os.getppid()
    yield
    os.getppid()


async def _started(agent: RunningServer) -> RunningServer:
    await agent.start()
    agent.http.use(replace(agent.http._settings, deadline=_PATIENCE, head_deadline=_PATIENCE, idle_timeout=_PATIENCE))
    await agent.barrier(stale=False, deadline=asyncio.get_running_loop().time() + _PATIENCE)
    return agent


async def _serve(count: int, folder: Path) -> None:
    http, raft = free_ports(2)
    given = {
        "name": "s1",
        "data_dir": str(folder / "data"),
        "http_addr": f"127.0.0.1:{http}",
        "raft_addr": f"127.0.0.1:{raft}",
        # Under valgrind a sync may take longer than a disk may otherwise.
        "heartbeat_interval": "500ms",
        "election_timeout_min": "30s",
        "election_timeout_max": "40s",
        "min_heartbeat_ttl": "1h",
    }
    config, _ = load(given, {}, hostname="localhost")
    agent = await _started(RunningServer(config, "instructions", None))
    for command in sample_nodes():
        await agent.submit(command, asyncio.get_running_loop().time() + _PATIENCE)
    bodies = ({"Volumes": [volume(f"bulk-{one}-{n:04}") for n in range(_BATCH)]} for one in range(_BATCHES))
    batches, kinds = [_put("/v1/volume/csi/bulk", body) for body in bodies], _kinds("volume", _EACH)
    gc_policy.set_thresholds()
    if "vgpreload" in os.environ.get("LD_PRELOAD", ""):  # Up to here valgrind is ten times as fast.
        begin = ["vgdb", f"--pid={os.getpid()}", "instrumentation", "on"]
        await asyncio.to_thread(subprocess.run, begin, check=True, capture_output=True)
    with _counted("a volume of a batch", _BATCHES * _BATCH):
        await _send([_Client(agent) for _ in range(_BATCHES)], batches)
    await agent.stop()
    agent = RunningServer(config, "instructions", None)
    with _counted("a volume of a restart", _BATCHES * _BATCH):
        await _started(agent)
    clients = [_Client(agent) for _ in range(count)]
    stub = {"ID": _ALLOCATION, "NodeID": sample_nodes()[0].node.id, "ClientStatus": "running", "DesiredStatus": "run"}
    await _send(clients, [_put(f"/v1/allocation/{_ALLOCATION}", {**stub, "JobID": "job"})])
    for requests in _kinds("warm", 64).values():
        await _send(clients, requests)
    for name, requests in kinds.items():
        with _counted(name, _EACH):
            await _send(clients, requests)
    await agent.stop()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.instructions", description=__doc__.splitlines()[0])
    parser.add_argument("--clients", type=int, default=256)
    parser.add_argument("--here", type=Path, help="run in this empty directory, without counting")
    options = parser.parse_args()
    if options.here:
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        uvloop.run(_serve(options.clients, options.here))
        return
    if shutil.which("valgrind") is None:
        raise SystemExit("not found: valgrind; on Debian, as root: apt-get install valgrind")
    with tempfile.TemporaryDirectory() as folder:
        counting = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--dump-before=getppid"]
        counting.append(f"--callgrind-out-file={folder}/n")
        command = [sys.executable, "-m", "tests.bench.instructions", f"--clients={options.clients}", f"--here={folder}"]
        for number, line in enumerate(subprocess.check_output([*counting, *command], text=True).splitlines(), 1):
            count, _, name = line.partition(" ")
            (total,) = re.findall(r"^totals: (\d+)", Path(f"{folder}/n.{2 * number}").read_text(), re.MULTILINE)
            print(f"{int(total) // int(count):>9,}  {name}")


if __name__ == "__main__":
    main()
