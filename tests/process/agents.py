"""Real agents as processes on loopback, for promises about crashes: started, killed, paused, and stopped by PID."""

import asyncio
import itertools
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import aiohttp

from tests import forked
from tests.forked import Forked

START_LIMIT = 120.0
"""Seconds: a process that starts in one may take forty on a machine that has much else to do."""
PLUGIN = "plugin-id1"
_turn = itertools.count(os.getpid() * 997)
"""Each process begins its search for ports somewhere else."""
_claims: deque[int] = deque()
"""Descriptors of abstract sockets, named after the last `_CLAIMED` ports that this process gave out."""
_CLAIMED = 64


def server(name: str) -> forked.Program:
    """One for each name, so that the members of a cluster order their sets differently."""
    return forked.Program("volstore", ("tests.process.before_fork",), name)


def free_ports(count: int) -> list[int]:
    """Ports that nobody listens on now, all different, and below those that the kernel gives to outgoing connections:
    one of these could take a port before it is used. No other test gets them, not even while their node is down."""
    ports: list[int] = []
    while len(ports) < count:
        port = 10_000 + next(_turn) % 22_000
        with suppress(OSError), socket.socket(socket.AF_UNIX) as claim, socket.create_server(("127.0.0.1", port)):
            claim.bind(f"\0volstore-test-port-{port}")
            _claims.append(claim.detach())
            ports.append(port)
    while len(_claims) > max(_CLAIMED, count):
        os.close(_claims.popleft())
    return ports


async def until(condition: Callable[[], Any], seconds: float = START_LIMIT, what: str = "") -> Any:
    """The condition's first true answer (it may be a coroutine function); a failure past the limit.

    The checks become rarer with time, as the awaited process may need the processor.
    """
    loop = asyncio.get_running_loop()
    begin = loop.time()
    while True:
        answer = condition()
        if asyncio.iscoroutine(answer):
            answer = await answer
        if answer:
            return answer
        waited = loop.time() - begin
        if waited > seconds:
            raise AssertionError(f"did not come about within {seconds} s: {what or condition}")
        await asyncio.sleep(min(max(0.01, waited / 10), 0.1))


@dataclass
class Agent:
    """One node. `servers` lists all first members as NAME=HOST:PORT; `log` collects what it prints."""

    name: str
    folder: Path
    http: str
    raft: str
    servers: list[str] = field(default_factory=list)
    flags: list[str] = field(default_factory=list)
    process: subprocess.Popen[bytes] | Forked | None = None
    scheme: str = "http"
    tree: Path | None = None
    """Where its code is, None for this tree's."""
    environment: dict[str, str] = field(default_factory=dict)
    """Variables in addition to the test's own."""
    preloaded: dict[str, str] = field(default_factory=dict)
    """More of them, which must be set before the interpreter starts."""
    stderr: int | None = None
    """The descriptor that it logs to, None for `log`."""
    program: list[str] = field(default_factory=list)
    """The program that Python runs instead of volstore."""

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.http}"

    @property
    def log(self) -> Path:
        return self.folder / f"{self.name}.log"

    def start(self) -> None:
        assert self.process is None or self.process.poll() is not None
        command = ["agent", "--name", self.name]
        command += ["--data-dir", str(self.folder / self.name), "--raft-addr", self.raft]
        command += [] if "--http-addr" in self.flags else ["--http-addr", self.http]
        for member in self.servers:
            command += ["--server", member]
        environment = {k: v for k, v in os.environ.items() if not k.startswith(("VOLSTORE_", "NOMAD_"))}
        environment |= self.preloaded | self.environment
        command += self.flags
        with self.log.open("ab") as log:
            stderr = log.fileno() if self.stderr is None else self.stderr
            # Benches measure starts and memory, so they never fork. Nor do other builds, with their own modules.
            if self.program or self.tree or "PYTEST_CURRENT_TEST" not in environment:
                self.process = subprocess.Popen(
                    [sys.executable, *(self.program or ["-m", "volstore"]), *command],
                    stdout=log,
                    stderr=stderr,
                    env=environment,
                    cwd=self.tree,
                )
            else:
                program = replace(server(self.name), preloaded=tuple(self.preloaded.items()))
                self.process = forked.start(program, command, log.fileno(), stderr, environment)

    def send(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        """kill -9, and wait until it is gone."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def stop(self, seconds: float = 20.0) -> int:
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(seconds)

    def output(self) -> str:
        return self.log.read_text()


@contextmanager
def agents(folder: Path, count: int, *flags: str) -> Iterator[list[Agent]]:
    """`count` nodes that know each other, not started yet; killed at the end in any case."""
    ports = free_ports(2 * count)
    raft = [f"127.0.0.1:{port}" for port in ports[count:]]
    servers = [f"s{n + 1}={address}" for n, address in enumerate(raft)]
    made = [
        Agent(f"s{n + 1}", folder, f"127.0.0.1:{ports[n]}", raft[n], servers if count > 1 else [], list(flags))
        for n in range(count)
    ]
    try:
        yield made
    finally:
        for agent in made:
            if agent.process is not None and agent.process.poll() is None:
                agent.send(signal.SIGCONT)
                agent.kill()


async def get(session: aiohttp.ClientSession, url: str) -> tuple[int, Any]:
    async with session.get(url) as response:
        text = await response.text()
        return response.status, json.loads(text) if response.content_type == "application/json" else text


async def leader(session: aiohttp.ClientSession, nodes: list[Agent], seconds: float = START_LIMIT) -> Agent:
    """The node that leads, as the nodes that run see it."""

    async def found() -> Agent | None:
        for node in nodes:
            if node.process is None or node.process.poll() is not None:
                continue
            try:
                status, address = await get(session, f"{node.url}/v1/status/leader")
            except aiohttp.ClientError:
                continue
            if status == 200:
                return next(n for n in nodes if n.raft == address)
        return None

    result = await until(found, seconds, what="a leader")
    assert isinstance(result, Agent)
    return result


async def formed(session: aiohttp.ClientSession, nodes: list[Agent]) -> Agent:
    """The leader, once all nodes are ready, name it, and are connected with each other.

    `leader` returns earlier: a node may not listen yet, or not know another follower's level and address.
    """

    async def found() -> Agent | None:
        for node in nodes:
            if not await ready(session, node):
                return None
        named = set()
        for node in nodes:
            _, metrics = await get(session, f"{node.url}/v1/metrics?format=prometheus")
            if len(re.findall(r"volstore_raft_peer_connected\{.*\} 1", metrics)) < len(nodes):
                return None
            named.add(await get(session, f"{node.url}/v1/status/leader"))
        return next((node for node in nodes if named == {(200, node.raft)}), None)

    result = await until(found, what="a whole cluster with one leader")
    assert isinstance(result, Agent)
    return result


async def add_plugin(session: aiohttp.ClientSession, url: str) -> None:
    """One healthy node with the plugin that the tests' volumes use."""
    node = {
        "ID": "00000001-1111-2222-3333-000000000001",
        "Name": "n1",
        "Status": "ready",
        "CSINodePlugins": {PLUGIN: {"PluginID": PLUGIN, "Healthy": True, "Provider": "ebs", "ProviderVersion": "1"}},
    }

    async def put() -> bool:
        try:
            async with session.put(f"{url}/v1/node/{node['ID']}", json=node) as response:
                return response.status == 200
        except aiohttp.ClientError:
            return False

    await until(put, what="a node's report")


def volume(volume_id: str, **fields: Any) -> dict[str, Any]:
    return {
        "ID": volume_id,
        "Name": volume_id,
        "ExternalID": volume_id,
        "PluginID": PLUGIN,
        "AccessMode": "single-node-writer",
        "AttachmentMode": "file-system",
        **fields,
    }


async def digests_agree(session: aiohttp.ClientSession, nodes: list[Agent]) -> None:
    """Return once all have the same state at the same index."""

    async def agree() -> bool:
        found = [(await get(session, f"{node.url}/v1/operator/node"))[1] for node in nodes]
        return len({(one["fsm_index"], one["digest"]) for one in found}) == 1

    await until(agree, what="equal states on all servers")


async def ready(session: aiohttp.ClientSession, node: Agent) -> bool:
    try:
        return (await get(session, f"{node.url}/v1/agent/health/ready"))[0] == 200
    except aiohttp.ClientError:
        return False
