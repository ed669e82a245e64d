"""The cost of requests in instructions, counted by valgrind: other work on the machine hardly affects it.

    python -m tests.bench.instructions [--all] [--clients 32]

One server with its log, its disk, its HTTP and access control, in one process. The connections are its own, but no
sockets are behind them: each sends the next request when it gets an answer. The loop's own work counts too (ticks,
turns while a sync is under way), the more the fewer clients there are. The server's periodic duties are stopped. The
log's timers still add a little on a busy machine, so a kind with a budget is counted in three rounds, of which the
lowest is shown. Needs Debian's package valgrind.

The exit code is 1 if a request takes more instructions than its budget.
"""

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
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

import structlog
import uvloop

from tests.bench.bodies import as_go_sends_it
from tests.bench.connections import request
from tests.bench.installed import TOKEN
from tests.bench.report import Row, machine, table
from tests.bench.socketless import Socketless
from tests.process.agents import free_ports, volume
from volstore.agent.config import AgentConfig, load
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.http.limits import scheduler
from volstore.registry.server import gc_policy
from volstore.registry.server.sample import sample_nodes
from volstore.registry.server.server import RunningServer

BUDGETS = {
    "read": 194_000,
    "read, client token": 204_000,
    "register": 1_075_000,
    "register, client token": 1_200_000,
}
"""The most instructions for one request, with 32 clients on x86-64. Each budget is 6 to 9% above the count with
Python 3.15.1. Lower a budget when a change saves work."""
_CLIENTS = 32
_UNCOUNTED = "warming"
_ROUNDS, _EACH = 3, 256
_BATCHES, _BATCH = 4, 1_000
_FILLER = "x" * 280
"""In an ExternalID, before the volume's ID: it makes commands of about 400 bytes, as in the other benches."""
_PATIENCE = 600.0
_RULES = 'namespace "default" { capabilities = ["csi-write-volume", "csi-read-volume"] }\nplugin { policy = "read" }'
_ALLOCATION = "11111111-2222-3333-4444-555555555555"


def _put(path: str, body: object, token: str = TOKEN) -> bytes:
    return request("PUT", path, body.decode() if isinstance(body, bytes) else json.dumps(body), token)


def _main_kinds(prefix: str, count: int, client_token: str) -> dict[str, list[bytes]]:
    """`count` requests of each kind that has a budget. They are those of the part `nomad`: registers of new volumes as
    Go's client sends them, and reads of each of those volumes. A volume's JSON is kept from its first
    read, which isn't counted."""
    kinds = {}
    for suffix, token in (("", TOKEN), (", client token", client_token)):
        ids = [f"{prefix}-{len(kinds)}-{number:06}" for number in range(count)]
        kinds[f"register{suffix}"] = [
            _put(f"/v1/volume/csi/{id}", as_go_sends_it(id, _FILLER + id), token) for id in ids
        ]
        reads = [request("GET", f"/v1/volume/csi/{id}?namespace=default", token=token) for id in ids]
        kinds[f"{_UNCOUNTED}{suffix}"] = kinds[f"read{suffix}"] = reads
    return kinds


def _other_kinds(prefix: str, count: int) -> dict[str, list[bytes]]:
    """`count` requests of each further kind, in an order in which all succeed."""
    paths = {f"{prefix}-{number:06}": f"/v1/volume/csi/{prefix}-{number:06}" for number in range(count)}
    small = [_put(path, {"Volumes": [volume(id)]}) for id, path in paths.items()]

    def claims(mode: str) -> list[bytes]:
        return [_put(f"{path}/claim", {"AllocationID": _ALLOCATION, "Mode": mode}) for path in paths.values()]

    return {
        "register, six fields": small,
        "register again": small,
        "first read of a volume": [request("GET", path) for path in paths.values()],
        "claim": claims("write"),
        "release": claims("release"),
        "deregister": [request("DELETE", path) for path in paths.values()],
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
    # Duties that run by the clock would add the more instructions the longer a busy machine takes.
    for duties in (agent._in_background, agent.http._in_background, agent._timekeeper):
        await duties.stop()
    agent.http.use(replace(agent.http._settings, deadline=_PATIENCE, head_deadline=_PATIENCE, idle_timeout=_PATIENCE))
    await agent.barrier(stale=False, deadline=asyncio.get_running_loop().time() + _PATIENCE)
    return agent


async def _new_server(config: AgentConfig) -> RunningServer:
    """A server with a plugin, whose management token is TOKEN."""
    agent = await _started(RunningServer(config, "instructions", None))
    for command in (AdoptLevel(LEVEL), *sample_nodes()):  # The duty that adopts the level is stopped.
        await agent.submit(command, asyncio.get_running_loop().time() + _PATIENCE)
    await _send([_Client(agent)], [_put("/v1/acl/bootstrap", {"BootstrapSecret": TOKEN}, token="")])
    return agent


async def _client_token(agent: RunningServer) -> str:
    """Return the secret of a new token that may read and register volumes."""
    await _send([_Client(agent)], [_put("/v1/acl/policy/volumes", {"Name": "volumes", "Rules": _RULES})])
    answers = asyncio.Queue[bytes]()
    Socketless(agent.http, answers.put_nowait).send(_put("/v1/acl/token", {"Type": "client", "Policies": ["volumes"]}))
    return str(json.loads((await answers.get()).partition(b"\r\n\r\n")[2])["SecretID"])


async def _begin_counting() -> None:
    """Until this is called, valgrind is ten times as fast."""
    gc_policy.set_thresholds()
    if "vgpreload" in os.environ.get("LD_PRELOAD", ""):
        begin = ["vgdb", f"--pid={os.getpid()}", "instrumentation", "on"]
        await asyncio.to_thread(subprocess.run, begin, check=True, capture_output=True)


async def _serve(count: int, folder: Path, *, all_kinds: bool) -> None:
    # Valgrind makes each pass of the loop so long that a client token's requests would all queue as in a crowd.
    scheduler.FREE_SECONDS = _PATIENCE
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
        "acl_enabled": "true",
        "limits_requests_per_second": "1000000",
    }
    config, _ = load(given, {}, hostname="localhost")
    agent = await _new_server(config)
    token, clients = await _client_token(agent), [_Client(agent) for _ in range(count)]
    stub = {"ID": _ALLOCATION, "NodeID": sample_nodes()[0].node.id, "ClientStatus": "running", "DesiredStatus": "run"}
    await _send(clients, [_put(f"/v1/allocation/{_ALLOCATION}", {**stub, "JobID": "job"})])
    for requests in (_main_kinds("warm", 64, token) | _other_kinds("warm", 64)).values():
        await _send(clients, requests)
    rounds = [_main_kinds(f"round{number}", _EACH, token) for number in range(_ROUNDS)]
    if all_kinds:
        rounds.append(_other_kinds("volume", _EACH))
    await _begin_counting()
    for kinds in rounds:
        for name, requests in kinds.items():
            with nullcontext() if name.startswith(_UNCOUNTED) else _counted(name, _EACH):
                await _send(clients, requests)
    await agent.stop()
    if all_kinds:
        await _batches_and_restart(replace(config, data_dir=folder / "batches"))


async def _batches_and_restart(config: AgentConfig) -> None:
    agent = await _new_server(config)
    bodies = ({"Volumes": [volume(f"bulk-{one}-{n:04}") for n in range(_BATCH)]} for one in range(_BATCHES))
    batches = [_put("/v1/volume/csi/bulk", body) for body in bodies]
    with _counted("a volume of a batch", _BATCHES * _BATCH):
        await _send([_Client(agent) for _ in range(_BATCHES)], batches)
    await agent.stop()
    agent = RunningServer(config, "instructions", None)
    with _counted("a volume of a restart", _BATCHES * _BATCH):
        await _started(agent)
    await agent.stop()


def _count(arguments: list[str]) -> dict[str, int]:
    """Run this module under valgrind. Returns the instructions for one request of each kind, in its lowest round."""
    rounds: dict[str, list[int]] = {}
    with tempfile.TemporaryDirectory() as folder:
        counting = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--dump-before=getppid"]
        counting.append(f"--callgrind-out-file={folder}/n")
        command = [*counting, sys.executable, "-m", "tests.bench.instructions", *arguments, f"--here={folder}"]
        printed = subprocess.check_output(command, text=True, env={**os.environ, "PYTHONHASHSEED": "0"})
        for number, line in enumerate(printed.splitlines(), 1):
            count, _, name = line.partition(" ")
            (total,) = re.findall(r"^totals: (\d+)", Path(f"{folder}/n.{2 * number}").read_text(), re.MULTILINE)
            rounds.setdefault(name, []).append(int(total) // int(count))
    return {name: min(counts) for name, counts in rounds.items()}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.instructions", description=__doc__.splitlines()[0])
    parser.add_argument("--all", action="store_true", help="also count the kinds of requests that have no budget")
    parser.add_argument("--clients", type=int, default=_CLIENTS, help="the budgets hold only for the default")
    parser.add_argument("--here", type=Path, help="run in this empty directory, without counting")
    options = parser.parse_args()
    if options.here:
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        uvloop.run(_serve(options.clients, options.here, all_kinds=options.all))
        return 0
    if shutil.which("valgrind") is None:
        raise SystemExit("not found: valgrind; on Debian, as root: apt-get install valgrind")
    budgets, counts = BUDGETS if options.clients == _CLIENTS else {}, _count(sys.argv[1:])
    rows = [Row(name, count, "", most=budgets.get(name)) for name, count in counts.items()]
    print(f"{machine()}.\n\n{table(rows, '')}")
    return 1 if any(counts[name] > most for name, most in budgets.items()) else 0


if __name__ == "__main__":
    sys.exit(main())
