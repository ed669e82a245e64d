"""Three etcd members on loopback, with TLS and real syncs as volstore's servers have, but without access control."""

import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import aiohttp

from tests.bench.installed import certificates
from tests.process.agents import free_ports, until


@contextmanager
def etcd(program: str, folder: Path, *, plain: bool) -> Iterator[dict[str, int]]:
    """The members' client URLs, with their process IDs. With `plain`, clients need no TLS."""
    ports = free_ports(6)
    peers = [f"https://127.0.0.1:{port}" for port in ports[:3]]
    clients = [f"{'http' if plain else 'https'}://127.0.0.1:{port}" for port in ports[3:]]
    cluster = ",".join(f"e{n}={url}" for n, url in enumerate(peers))
    environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD_")}
    running: list[subprocess.Popen[bytes]] = []
    try:
        for n in range(3):
            own = certificates().server(f"e{n}")
            command = [program, "--name", f"e{n}", "--data-dir", str(folder / f"e{n}")]
            command += ["--listen-peer-urls", peers[n], "--initial-advertise-peer-urls", peers[n]]
            command += ["--listen-client-urls", clients[n], "--advertise-client-urls", clients[n]]
            command += ["--initial-cluster", cluster, "--initial-cluster-state", "new", "--log-level", "error"]
            command += ["--peer-client-cert-auth", "--peer-trusted-ca-file", str(certificates().authority)]
            command += ["--peer-cert-file", str(own.certificate), "--peer-key-file", str(own.key)]
            if not plain:
                command += ["--cert-file", str(own.certificate), "--key-file", str(own.key)]
            with (folder / f"e{n}.log").open("wb") as log:
                running.append(subprocess.Popen(command, stdout=log, stderr=log, env=environment))
        yield {url: process.pid for url, process in zip(clients, running, strict=True)}
    finally:
        for process in running:
            process.kill()
            process.wait()


async def etcd_leader(session: aiohttp.ClientSession, clients: Iterable[str]) -> str:
    """The client URL of the member that leads, once one does."""

    async def found() -> str | None:
        for url in clients:
            try:
                async with session.post(f"{url}/v3/maintenance/status", json={}) as response:
                    status = await response.json()
            except aiohttp.ClientError, ValueError:
                continue
            if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                return url
        return None

    result = await until(found, what="etcd's leader")
    return str(result)


def etcd_version(program: str) -> str:
    done = subprocess.run([program, "--version"], capture_output=True, text=True, check=True)
    return done.stdout.splitlines()[0].removeprefix("etcd Version: ")
