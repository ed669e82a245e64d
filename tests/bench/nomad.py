"""Three Nomad servers, set up as volstore's are: loopback, TLS, access control, real syncs. Needs root.

Nomad registers volumes only for a plugin that runs, so a client runs `volstore plugin dir` as a job.
"""

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import aiohttp

from tests.bench.installed import certificates
from tests.process.agents import PLUGIN, free_ports, get, until

_ASKS_OTHERS = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
"""Fingerprinters that would ask metadata addresses or other services."""
_CONTAINED = (
    *("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-c", 'umount --lazy /sys/fs/cgroup; exec "$@"', "sh"),
)
"""A client's tasks and mounts would outlive it, and it would make cgroups."""


def nomad_version(program: str) -> str:
    if shutil.which(program) is None:
        sys.exit(f"not found: {program}. conda-forge has the package nomad; put it on PATH, or name it with --nomad")
    return subprocess.run([program, "version"], capture_output=True, text=True, check=True).stdout.split()[1]


class NomadAgent:
    """A server or a client, with the methods of volstore's `Agent`."""

    def __init__(self, command: list[str], folder: Path, role: dict[str, object], *, plain: bool) -> None:
        http, rpc, serf = free_ports(3)
        self.url = f"{'http' if plain else 'https'}://127.0.0.1:{http}"
        self.raft, self.serf = f"127.0.0.1:{rpc}", f"127.0.0.1:{serf}"
        self.process: subprocess.Popen[bytes] | None = None
        self._folder = folder
        self._command = [*command, "agent", f"-config={folder}.json"]
        own = certificates().server(folder.name)
        files = {"ca_file": certificates().authority, "cert_file": own.certificate, "key_file": own.key}
        settings = {
            "name": folder.name,
            "data_dir": folder,
            "log_level": "warn",
            "bind_addr": "127.0.0.1",
            "ports": {"http": http, "rpc": rpc, "serf": serf},
            "advertise": dict.fromkeys(("http", "rpc", "serf"), "127.0.0.1"),
            "disable_update_check": True,
            "consul": dict.fromkeys(("auto_advertise", "server_auto_join", "client_auto_join"), False),
            "autopilot": {"cleanup_dead_servers": False},  # a killed server returns with its vote
            "tls": {"rpc": True, "http": not plain, **files},
            "acl": {"enabled": not plain},
            **role,
        }
        folder.with_suffix(".json").write_text(json.dumps(settings, default=str))

    def start(self) -> None:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("NOMAD_")}
        with self._folder.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(self._command, stdout=log, stderr=log, env=environment)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def output(self) -> str:
        return self._folder.with_suffix(".log").read_text()


@contextmanager
def nomad(program: str, folder: Path, *, plain: bool) -> Iterator[list[NomadAgent]]:
    """The servers, started. With `plain`, their clients need neither TLS nor a token.

    After an error, the ends of all logs are printed.
    """
    if [name for _, name in socket.if_nameindex() if _is_up(name)] != ["lo"]:
        raise RuntimeError("Nomad is started only in a network namespace with nothing but loopback")
    servers: list[NomadAgent] = []
    for name in ("s1", "s2", "s3"):
        joining = {"server_join": {"retry_join": [servers[0].serf], "retry_interval": "1s"}} if servers else {}
        role = {"enabled": True, "bootstrap_expect": 3, **joining}
        servers.append(NomadAgent([program], folder / name, {"server": role}, plain=plain))
    role = {
        "enabled": True,
        "servers": [server.raft for server in servers],
        "network_interface": "lo",
        "options": {"fingerprint.denylist": _ASKS_OTHERS, "driver.allowlist": "raw_exec"},
    }
    drivers = [{"raw_exec": {"config": {"enabled": True}}}]
    client = NomadAgent([*_CONTAINED, program], folder / "c1", {"client": role, "plugin": drivers}, plain=plain)
    with ExitStack() as running:
        for agent in (*servers, client):
            agent.start()
            running.callback(agent.kill)
        try:
            yield servers
        except Exception:
            print(*(agent.output()[-2000:] for agent in (*servers, client)), sep="\n", file=sys.stderr)
            raise


def _is_up(interface: str) -> bool:
    shown = subprocess.run(["ip", "link", "show", "dev", interface, "up"], capture_output=True, check=True)
    return bool(shown.stdout)


async def run_plugin(session: aiohttp.ClientSession, url: str, folder: Path) -> None:
    """Return when the plugin is healthy."""
    (disks := folder / "disks").mkdir()
    plugin = shlex.join([sys.executable, "-m", "volstore", "plugin", "dir", str(disks)])
    (script := folder / "plugin.sh").write_text(f'exec {plugin} --socket "${{CSI_ENDPOINT#unix://}}"\n')
    task = {
        "Name": "plugin",
        "Driver": "raw_exec",
        "Config": {"command": "/bin/sh", "args": [str(script)]},
        "CSIPluginConfig": {"ID": PLUGIN, "Type": "node"},
    }
    job = {"ID": "plugin", "Type": "system", "TaskGroups": [{"Name": "plugin", "Tasks": [task]}]}
    async with session.put(f"{url}/v1/jobs", json={"Job": job}) as response:
        assert response.status == 200, await response.text()

    async def is_healthy() -> bool:
        status, found = await get(session, f"{url}/v1/plugin/csi/{PLUGIN}")
        return status == 200 and found["NodesHealthy"] == 1

    await until(is_healthy, what="Nomad's plugin")
