"""How long an application waits when its server fails. That server is the leader, which is the worst case.

The leader is paused, loses all its packets, and is killed. At that moment, a read and a write begin, and are repeated
until they succeed. A watch that was open before must report a write that goes through the other servers. The Python
client does all three, and so do the commands of volstore, etcd and Nomad, whose times include their own start.

volstore and etcdctl get all three addresses, beginning with the leader's. The `nomad` command takes only one address,
and would never get an answer at the failed server. So it gets a follower's address, which is its best case.
"""

import asyncio
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from statistics import median

import aiohttp

from tests.bench.etcd import etcd, etcd_leader, etcd_version
from tests.bench.installed import TOKEN, bootstrap, certificates, client_session, installed
from tests.bench.nomad import nomad, nomad_version, run_plugin
from tests.bench.options import Options
from tests.bench.peers import Servers
from tests.bench.report import Row, short
from tests.process.agents import PLUGIN, add_plugin, volume
from volstore.client import Client, Connection, Volume

FAULTS = ("paused", "dropped packets", "killed")
"""The last fault isn't repaired, so each round has new servers."""
LIMIT = 20.0
"""A case is given up after so many seconds."""
_SETTLES = 3.0
_PYTHON = "Python"
_moments = random.Random(0)
_names = (f"outage-{number:06}" for number in count())

Cases = dict[str, Callable[[], Awaitable[object]]]


@dataclass(frozen=True)
class Product:
    """Three running servers, and their command. `command` takes the servers' URLs, a kind of case, and a name."""

    name: str
    pids: dict[str, int]
    leader: Callable[[], Awaitable[str]]
    command: Callable[[list[str], str, str], list[str]]


def rows(options: Options) -> list[Row]:
    program = (options.etcd or ["etcd"])[0]
    if not all(map(shutil.which, (program, _etcdctl(program), "nft", "ss"))):
        sys.exit("this part needs etcd, etcdctl, nft and ss. conda-forge has the package etcd")
    versions = f"etcd {etcd_version(program)}, Nomad {nomad_version(options.nomad)}"
    took: dict[tuple[str, str, str], list[float]] = defaultdict(list)
    for _ in range(options.rounds):
        for start, its_program in ((_volstore, ""), (_etcd, program), (_nomad, options.nomad)):
            for key, seconds in asyncio.run(_round(start, its_program)).items():
                took[key].append(seconds)
    found = []
    for fault in FAULTS:
        for kind in ("read", "write", "watch"):
            ours = took[fault, _PYTHON, kind]
            commands = ", ".join(
                f"`{name}` {_shown(median(took[fault, name, kind]))}" for name in ("volstore", "etcdctl", "nomad")
            )
            note = f"slowest of {len(ours)}: {_shown(max(ours))}; {commands}" + ("" if found else f"; {versions}")
            found.append(Row(f"{fault}: {kind}", median(ours), " s", most=5 if kind == "watch" else 2, note=note))
    return found


def _shown(seconds: float) -> str:
    return f"{short(seconds)} s" if seconds < LIMIT else f"over {LIMIT:g} s"


async def _round(start: Callable[..., Awaitable[Product]], program: str) -> dict[tuple[str, str, str], float]:
    took = {}
    with ExitStack() as stack:
        async with client_session() as session:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            product = await start(session, stack, folder, program)
            for fault in FAULTS:
                await asyncio.sleep(_SETTLES)
                took |= {(fault, *case): seconds for case, seconds in (await _measure(product, fault)).items()}
    return took


async def _measure(product: Product, fault: str) -> dict[tuple[str, str], float]:
    leader = await product.leader()
    others = [url for url in product.pids if url != leader]
    urls, before, after = [leader, *others], next(_names), next(_names)
    async with AsyncExitStack() as stack:
        sides = {product.name: await stack.enter_async_context(_by_command(product, urls, before, after))}
        if product.name == "volstore":
            sides[_PYTHON] = await stack.enter_async_context(_by_client(urls, before, after))
        await asyncio.sleep(_moments.uniform(0, 2))  # The fault may come at any time between two probes.
        assert await product.leader() == leader
        cases = {(side, kind): case for side, its in sides.items() for kind, case in its.items()}
        with _failed(product.pids[leader], fault):
            began = time.perf_counter()

            async def timed(case: Callable[[], Awaitable[object]]) -> float:
                with suppress(TimeoutError):
                    await asyncio.wait_for(case(), LIMIT)
                return time.perf_counter() - began

            watched = timed(lambda: _soonest(product.command(others, "write", after)))
            *took, _ = await asyncio.gather(*map(timed, cases.values()), watched)
    return dict(zip(cases, took, strict=True))


@asynccontextmanager
async def _by_client(urls: list[str], before: str, after: str) -> AsyncIterator[Cases]:
    """Each case has a client of its own, so that none learns of the fault from another."""
    connection = Connection(",".join(urls), TOKEN, cacert=str(certificates().authority))
    async with (
        Client(connection) as reader,
        Client(connection) as writer,
        Client(connection) as watcher,
        aclosing(watcher.watch(Volume, after)) as changes,
    ):
        await asyncio.gather(reader.read(Volume, before), writer.read(Volume, before), anext(changes))
        change = asyncio.ensure_future(anext(changes))
        yield {
            "read": lambda: reader.read(Volume, before),
            "write": lambda: writer.register(volume(next(_names))),
            "watch": lambda: change,
        }


@asynccontextmanager
async def _by_command(product: Product, urls: list[str], before: str, after: str) -> AsyncIterator[Cases]:
    async with _running(product.command(urls, "watch", "")) as watching:

        async def sees(name: str) -> None:
            while name.encode() not in (line := await watching.stdout.readline()):
                if not line:  # The command has ended, and so will never report the change.
                    await asyncio.Event().wait()

        await asyncio.sleep(1.5)  # The command must have opened its watch.
        async with asyncio.timeout(LIMIT):
            await _until_done(product.command(urls, "write", before))
            await sees(before)
        yield {
            "read": lambda: _until_done(product.command(urls, "read", before)),
            "write": lambda: _until_done(product.command(urls, "write", next(_names))),
            "watch": lambda: sees(after),
        }


@asynccontextmanager
async def _running(command: list[str]) -> AsyncIterator[asyncio.subprocess.Process]:
    authority = str(certificates().authority)
    environment = {"PATH": os.environ["PATH"], "NOMAD_TOKEN": TOKEN, "NOMAD_CACERT": authority}
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=environment
    )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def _until_done(command: list[str]) -> None:
    while True:
        async with _running(command) as process:
            await process.communicate()
        if process.returncode == 0:
            return


async def _soonest(command: list[str]) -> None:
    """Start the command once a second until it succeeds, because a try may hang that began before the election."""
    async with asyncio.TaskGroup() as group:
        tries = []
        while not any(one.done() for one in tries):
            tries.append(group.create_task(_until_done(command)))
            await asyncio.wait(tries, timeout=1, return_when=asyncio.FIRST_COMPLETED)
        for one in tries:
            one.cancel()


@contextmanager
def _failed(pid: int, fault: str) -> Iterator[None]:
    """All servers share one address, so packets are dropped by their ports. The server is paused for that too, because
    it would otherwise connect from new ports. Nobody can tell that from a running server without a network."""
    if fault == "killed":
        os.kill(pid, signal.SIGKILL)
        yield
        return
    sockets = subprocess.run(["ss", "-Htuanp"], capture_output=True, text=True, check=True).stdout
    ports = ",".join({line.split()[4].rpartition(":")[2] for line in sockets.splitlines() if f"pid={pid}," in line})
    assert re.fullmatch(r"[\d,]+", ports), sockets
    drops = "".join(f"meta l4proto {{ tcp, udp }} th {end} {{ {ports} }} drop\n" for end in ("sport", "dport"))
    chain = "" if fault == "paused" else f"chain lost {{\ntype filter hook input priority 0\n{drops}}}\n"
    subprocess.run(["nft", "-f", "-"], input=f"table inet outage {{\n{chain}}}\n", text=True, check=True)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", "outage"], check=True)
        os.kill(pid, signal.SIGCONT)


def _file_of(folder: Path, name: str) -> str:
    capability = 'capability {\n  access_mode = "single-node-writer"\n  attachment_mode = "file-system"\n}\n'
    fields = {"type": "csi", "id": name, "name": name, "external_id": name, "plugin_id": PLUGIN}
    (file := folder / f"{name}.hcl").write_text("".join(f'{k} = "{v}"\n' for k, v in fields.items()) + capability)
    return str(file)


def _of_agents(
    name: str, session: aiohttp.ClientSession, agents: list, command: Callable[[list[str], str, str], list[str]]
) -> Product:
    servers = Servers(session, agents, 0)

    async def leader() -> str:
        await servers.find_leader()
        return servers.leader.url

    return Product(name, {agent.url: agent.process.pid for agent in agents}, leader, command)


async def _volstore(session: aiohttp.ClientSession, stack: ExitStack, folder: Path, _program: str) -> Product:
    def command(urls: list[str], kind: str, name: str) -> list[str]:
        words = {"read": ["volume", "status", name], "watch": ["events", "--topic=CSIVolume"]}.get(kind)
        words = words or ["volume", "register", _file_of(folder, name)]
        return [sys.executable, "-m", "volstore", *words, f"--address={','.join(urls)}"]

    agents = stack.enter_context(installed(folder, 3, "--min-heartbeat-ttl=1h"))
    product = _of_agents("volstore", session, agents, command)
    await add_plugin(session, await product.leader())
    return product


async def _nomad(session: aiohttp.ClientSession, stack: ExitStack, folder: Path, program: str) -> Product:
    def command(urls: list[str], kind: str, name: str) -> list[str]:
        address = f"-address={urls[-1]}"
        if kind == "write":
            return [program, "volume", "register", address, _file_of(folder, name)]
        if kind == "read":
            return [program, "volume", "status", address, "-type=csi", name]
        return [program, "operator", "api", address, "/v1/event/stream?topic=CSIVolume"]

    product = _of_agents("nomad", session, stack.enter_context(nomad(program, folder, plain=False)), command)
    bootstrap(leader := await product.leader())
    await run_plugin(session, leader, folder)
    return product


async def _etcd(session: aiohttp.ClientSession, stack: ExitStack, folder: Path, program: str) -> Product:
    def command(urls: list[str], kind: str, name: str) -> list[str]:
        words = {"read": ["get", name], "write": ["put", name, "x"], "watch": ["watch", "--prefix", "outage"]}[kind]
        return [_etcdctl(program), f"--endpoints={','.join(urls)}", f"--cacert={certificates().authority}", *words]

    pids = stack.enter_context(etcd(program, folder, plain=False))
    return Product("etcdctl", pids, lambda: etcd_leader(session, pids), command)


def _etcdctl(etcd_program: str) -> str:
    return str(Path(shutil.which(etcd_program) or etcd_program).with_name("etcdctl"))
