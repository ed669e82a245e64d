"""A real cluster with the commands that an operator has for it: nodes are started, killed and paused by commands."""

import os
import shlex
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests import forked
from tests.forked import Forked
from tests.process.agents import free_ports, server

_START = """#!/bin/sh
# A command that starts the server and returns, as systemctl does.
setsid {agent} >>{log} 2>&1 </dev/null &
echo $! >{pid}
"""


@dataclass(frozen=True)
class Operated:
    """One node, by its commands."""

    name: str
    folder: Path
    http: str
    arguments: list[str]

    @property
    def log(self) -> Path:
        return self.folder / f"{self.name}.log"

    @property
    def url(self) -> str:
        return f"http://{self.http}"

    @property
    def start(self) -> str:
        return str(self.folder / f"start-{self.name}")

    @property
    def pid_file(self) -> Path:
        return self.folder / f"{self.name}.pid"

    @property
    def pid(self) -> int:
        return int(self.pid_file.read_text())

    def paused(self) -> bool:
        return self._state() == "T"

    def runs(self) -> bool:
        return self._state() not in ("", "Z", "T")

    def _state(self) -> str:
        """As the kernel names it: "S" sleeping, "D" at its disk, "T" stopped; "" for a process that is not there."""
        try:
            return Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()[0]
        except OSError:
            return ""


@dataclass(frozen=True)
class Cluster:
    folder: Path
    nodes: list[Operated]
    _first: list[Forked] = field(default_factory=list)

    def start(self) -> None:
        """The first start is by fork. Only drills need the commands."""
        for node in self.nodes:
            with node.log.open("ab") as log:
                self._first.append(forked.start(server(node.name), node.arguments, log.fileno(), log.fileno()))
            node.pid_file.write_text(str(self._first[-1].pid))

    def write(self, *, more: str = "", pause: str = 'do = "kill -STOP {pid}"\nheal = "kill -CONT {pid}"') -> Path:
        """Its file for `volstore drill --cluster`; the nodes run already."""
        lines = ['command_timeout = "5s"']
        for node in self.nodes:
            lines += ["[[nodes]]", f'name = "{node.name}"', f'url = "{node.url}"']
            lines += [f'values = {{ pid = "{node.pid}", pid_file = "{node.pid_file}", start = "{node.start}" }}']
        lines += ["[faults.pause]", pause, "[faults.kill]"]
        lines += ["do = \"sh -c 'kill -KILL $(cat {pid_file})'\"", 'heal = "{start}"', more]
        path = self.folder / "cluster.toml"
        path.write_text("\n".join(lines) + "\n")
        return path

    def end(self) -> None:
        for node in self.nodes:
            if node.pid_file.exists() and (node.runs() or node.paused()):
                os.kill(node.pid, signal.SIGKILL)
        for process in self._first:
            process.kill()
            process.wait()


@contextmanager
def operated(folder: Path, count: int = 3) -> Iterator[Cluster]:
    """`count` nodes that are not started yet; killed at the end in any case."""
    ports = free_ports(2 * count)
    nodes = []
    raft = [f"127.0.0.1:{port}" for port in ports[count:]]
    servers = [word for n, address in enumerate(raft) for word in ("--server", f"s{n + 1}={address}")]
    for number, address in enumerate(raft):
        name, http = f"s{number + 1}", f"127.0.0.1:{ports[number]}"
        places = ["--data-dir", str(folder / name), "--http-addr", http, "--raft-addr", address]
        node = Operated(name, folder, http, ["agent", "--name", name, *places, *servers])
        nodes.append(node)
        agent, script = shlex.join([sys.executable, "-m", "volstore", *node.arguments]), Path(node.start)
        script.write_text(
            _START.format(agent=agent, log=shlex.quote(str(node.log)), pid=shlex.quote(str(node.pid_file)))
        )
        script.chmod(0o700)
    cluster = Cluster(folder, nodes)
    try:
        yield cluster
    finally:
        cluster.end()
