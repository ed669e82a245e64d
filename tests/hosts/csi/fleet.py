"""A fleet in small: a real registry, and hosts with a driver and the real node agent each, over one shared storage."""

import contextlib
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import batched
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests import forked
from tests.forked import Forked, Program
from tests.hosts.csi.driver import SECRET, Fault, Settings, alone_with, write_whole
from tests.hosts.csi.world import DRIVER, PLUGIN, contents, remove_tree, until, whole_lines
from tests.process.agents import Agent, agents
from volstore.cli.attachments import node_agent
from volstore.client import ClientError, Connection, SyncClient
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.linux.mounts.mountinfo import MountTable

Process = Forked | subprocess.Popen[bytes]
_AGENT = Program("volstore.hosts.node", ("volstore.hosts.node.daemon",))
_COMMAND = Program("volstore", ("volstore.cli.attachments.mount", "volstore.common.units"))
SERVER_FLAGS = ("--min-heartbeat-ttl", "1s", "--heartbeat-grace", "8s")
"""The grace outlasts a slow sync, and a node agent's pause after the servers were away. Otherwise a test's node would
count as down by chance."""


class Host:
    """One host: everything of it lies below `root`."""

    def __init__(self, fleet: Fleet, name: str) -> None:
        self.fleet = fleet
        self.name = name
        self.root = fleet.root / name
        self.root.mkdir()
        self.user = self.root / "srv"
        self.user.mkdir()
        self.socket = self.root / "node.sock"
        self.log = self.root / "agent.log"
        self.paths = Paths(str(self.root / "csi"))
        self.driver_settings = msgspec.structs.replace(
            fleet.driver_settings, socket=str(self.root / "csi.sock"), node_id=f"storage-{name}"
        )
        self._commands: list[subprocess.Popen[str]] = []
        self.driver: Process | None = None
        self.agent: Process | None = None

    @property
    def id(self) -> str:
        return until(lambda: self._id_file.exists() and self._id_file.read_text().strip(), "it has an ID")  # type: ignore[no-any-return]

    @property
    def _id_file(self) -> Path:
        return self.root / "state" / "node-id"

    def start(self) -> None:
        self.start_driver()
        self.start_agent()

    def start_driver(self) -> None:
        file = self.root / "driver.json"
        file.write_bytes(msgspec.json.encode(self.driver_settings))
        self.driver = self.process(DRIVER, str(file))

    def process(self, program: Program, argument: str, output: int = 2) -> Process:
        """One of this host's own; it writes to the file `output`."""
        return forked.start(program, [argument], output, output)

    def start_agent(self, *more: str, urls: tuple[str, ...] = ()) -> None:
        servers = [flag for url in urls or [one.url for one in self.fleet.servers] for flag in ("--address", url)]
        with self.log.open("ab") as log:
            flags = [
                *servers,
                *("--plugin", f"{PLUGIN}={self.driver_settings.socket}", "--name", self.name),
                *("--state-dir", str(self.root / "state"), "--base-dir", self.paths.base),
                *("--socket", str(self.socket), "--device-dir", str(self.root / "dev"), *more),
            ]
            told = node_agent.handed_over(**node_agent.run.make_context("run", flags).params)
            self.agent = self.process(_AGENT, told, log.fileno())

    def ready(self) -> Host:
        until(lambda: self.fleet.node(self.id).get("CSINodePlugins", {}).get(PLUGIN, {}).get("Healthy"), self.text)
        until(lambda: self.run("mounts")[0] == 0, "the agent answers its users")
        # What the servers say may stem from the previous process, or from before they were away.
        until(self._knows_that_it_is_ready, self.text)
        return self

    def _knows_that_it_is_ready(self) -> bool:
        with socket.socket(socket.AF_UNIX) as line:
            line.settimeout(100)
            line.connect(str(self.socket))
            line.sendall(b'{"Do": "status"}\n')
            with line.makefile() as answers:
                status = msgspec.json.decode(answers.readline())["Done"]
        has_work = "no server has said yet what is claimed here" not in status["Missing"]
        has_plugin = any(plugin["ID"] == PLUGIN and plugin["Healthy"] for plugin in status["Plugins"])
        return status["Registered"] and has_work and has_plugin

    def text(self) -> str:
        return self.log.read_text() if self.log.exists() else ""

    def kill_agent(self) -> None:
        assert self.agent is not None
        self.agent.kill()
        self.agent.wait()

    def kill_driver(self) -> None:
        assert self.driver is not None
        self.driver.kill()
        self.driver.wait()

    def popen(self, *arguments: str) -> subprocess.Popen[str]:
        """A command of this host's users."""
        process = subprocess.Popen(
            [sys.executable, "-m", "volstore", *arguments, "--socket", str(self.socket)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._commands.append(process)
        return process

    def run(self, *arguments: str) -> tuple[int, str, str]:
        code, out, err = forked.run(_COMMAND, [*arguments, "--socket", str(self.socket)], 100)
        return code, out.strip(), err.strip()

    def mount(self, *arguments: str, volume: str = "db1") -> Path:
        path = self.user / volume
        code, out, err = self.run("mount", *arguments, volume, str(path))
        assert (code, out) == (0, str(path)), (code, out, err, self.text())
        return path

    def unmount(self, *arguments: str, volume: str = "db1") -> None:
        code, _, err = self.run("unmount", *arguments, volume)
        assert code == 0, (err, self.text())

    def table(self) -> MountTable:
        return mountinfo.read()

    def target_mounts(self) -> list[str]:
        return [point for point in self.table().below(str(self.root)) if point != self.paths.base]

    def leftovers(self) -> list[str]:
        found = self.target_mounts()
        found += [str(path) for part in ("s", "p") for path in (self.root / "csi" / part).glob("*")]
        found += [str(path) for path in (self.root / "state" / "volumes").glob("*")]
        found += [str(path) for path in self.root.glob("dev")]
        return found + [str(path) for path in self.user.iterdir()]

    def holds(self, volume: str = "db1") -> bool:
        """Whether anything of the volume is mounted here."""
        key = VolumeKey(PLUGIN, volume)
        below = (self.paths.volume(key), self.paths.staging(key), str(self.user / volume))
        return any(point.startswith(below) for point in self.target_mounts())

    def close(self) -> None:
        for command in self._commands:
            if command.poll() is None:
                command.kill()
            command.communicate()
        for process in (self.agent, self.driver):
            if process is not None and process.poll() is None:
                process.send_signal(signal.SIGCONT)
                process.kill()
                process.wait()
        for point in reversed([*mountinfo.read().below(str(self.root))]):
            while mountinfo.read().at(point):
                syscalls.unmount(point, detach=True)


class Fleet:
    def __init__(self, servers: list[Agent], **driver: Any) -> None:
        self.servers = servers
        self.root = Path(tempfile.mkdtemp(prefix="vf-", dir="/tmp"))
        storage = self.root / "storage"
        self.driver_settings = Settings(socket="", root=str(storage), **driver)
        self.driver_settings.volumes.mkdir(parents=True)
        self.hosts: list[Host] = []
        self.identity: dict[str, str] = {}
        """Fields of `Connection` for `ask`: a token, an authority."""

    def serve(self) -> None:
        for server in self.servers:
            server.start()
        until(lambda: self.ask("GET", "/v1/status/leader"), "there is a leader")

    def host(self, name: str) -> Host:
        host = Host(self, name)
        self.hosts.append(host)
        return host

    def ask(self, method: str, path: str, body: Any = None, **parameters: str) -> Any:
        """The first answer of a server; None where none has one."""
        for server in self.servers:
            with contextlib.suppress(ClientError):
                return SyncClient(Connection(server.url, **self.identity), timeout=10, patience=0).request(
                    method, path, parameters, body
                )
        return None

    def node(self, node_id: str) -> dict[str, Any]:
        return self.ask("GET", f"/v1/node/{node_id}") or {}

    def volume(self, name: str = "db1", mode: str = "single-node-writer") -> Path:
        """A registered volume with one file."""
        path = self.driver_settings.volumes / name
        path.mkdir()
        (path / "data").write_text("precious")
        self._register(name, mode, "file-system")
        return path

    def disk(self, name: str, size: int = 1 << 20) -> None:
        """A registered block device; its name ends with ".img"."""
        with (self.driver_settings.volumes / name).open("wb") as file:
            file.truncate(size)
        self._register(name, "single-node-writer", "block-device")

    def _register(self, name: str, mode: str, attachment: str) -> None:
        body = {
            "ID": name,
            "Name": name,
            "ExternalID": name,
            "PluginID": PLUGIN,
            "AccessMode": mode,
            "AttachmentMode": attachment,
            "Secrets": {"password": SECRET},
        }
        until(lambda: self.ask("PUT", f"/v1/volume/csi/{name}", {"Volumes": [body]}), "it is registered")

    def shown(self, name: str = "db1") -> dict[str, Any]:
        return until(lambda: self.ask("GET", f"/v1/volume/csi/{name}"), "the volume is shown")  # type: ignore[no-any-return]

    def faults(self, *faults: Fault) -> None:
        with alone_with(self.driver_settings.faults):
            write_whole(self.driver_settings.faults, msgspec.json.encode(list(faults)))

    def calls(self, name: str) -> list[dict[str, Any]]:
        lines = whole_lines(self.driver_settings.calls)
        return [call for line in lines if (call := msgspec.json.decode(line))["call"] == name]

    def leaks(self) -> list[str]:
        """The files, logs and metrics of servers and hosts that contain the volumes' secret."""
        folders = {*(server.folder for server in self.servers), *(host.root for host in self.hosts)}
        texts = {str(file): text for folder in folders for file, text in contents(folder).items()}
        for server in self.servers:
            client = SyncClient(Connection(server.url, **self.identity), patience=0)
            texts[f"metrics of {server.name}"], _ = client.transfer("GET", "/v1/metrics?format=prometheus")
        return [name for name, text in texts.items() if SECRET.encode() in text]

    def close(self) -> None:
        for host in self.hosts:
            host.close()
        remove_tree(self.root)


@contextlib.contextmanager
def fleet_of(folder: Path, servers: int = 1, flags: tuple[str, ...] = (), **driver: Any) -> Iterator[Fleet]:
    usual = [word for pair in batched(SERVER_FLAGS, 2, strict=True) if pair[0] not in flags for word in pair]
    with agents(folder, servers, *usual, *flags) as members:
        fleet = Fleet(members, **driver)
        try:
            fleet.serve()
            yield fleet
        finally:
            fleet.close()


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    """One server; a driver that attaches and needs its secret on each call that may carry one."""
    with fleet_of(tmp_path, attaches=True, needs_secret=True) as made:
        yield made


def first_reason(command: subprocess.Popen[str]) -> str:
    """The first reason for waiting that a command prints, after those that only fill a silence on a busy machine."""
    fillers = ("answered yet\n", "is being mounted\n", "is being unmounted\n", "is being created\n")
    assert command.stderr is not None
    while (line := command.stderr.readline()).endswith(fillers) or re.match(r"waits: it has waited [012] s", line):
        pass
    return line
