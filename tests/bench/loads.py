"""Load generators with one request at a time for each client. Each returns `per_s`, `p50_ms` and `p99_ms`, and raises
RuntimeError if a request fails."""

import asyncio
import json
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from tests.bench.connections import Connection, connect
from tests.bench.installed import TOKEN, client_tls
from tests.bench.report import Figures

_PUT = b"\x0a\x03key\x12\x90\x03" + b"x" * 400
"""etcd's PutRequest in protobuf: a key, and a value of 400 bytes."""


def wrk(script: str, url: str, clients: int, seconds: int, *arguments: str) -> Figures:
    """This generator also returns the number of `requests`."""
    command = ["wrk", "-t1", f"-c{clients}", f"-d{seconds}s", "--timeout", "10s", "-s", script]
    command += ["-H", f"X-Nomad-Token: {TOKEN}", "-H", "Content-Type: application/json", url, "--"]
    done = subprocess.run([*command, *arguments], cwd=Path(__file__).parent, capture_output=True, text=True, check=True)
    figures: Figures = json.loads(done.stdout.strip().splitlines()[-1])
    if figures["bad"]:
        raise RuntimeError(f"{figures['bad']:.0f} requests failed: {done.stdout}")
    if not figures["requests"]:
        raise RuntimeError(
            f"{url} answered no request in {seconds} s, which include {clients} TLS handshakes: raise --seconds"
        )
    counted = {name: figures[name] for name in ("requests", "p50_ms", "p99_ms")}
    return {"per_s": figures["requests"] / figures["seconds"], **counted}


def grpc_puts(url: str, clients: int, seconds: int) -> Figures:
    """Put one key into etcd again and again, as h2load has only one body."""
    before = _revision(url)
    with tempfile.TemporaryDirectory() as folder:
        body, log = Path(folder, "body"), Path(folder, "log")
        body.write_bytes(len(_PUT).to_bytes(5, "big") + _PUT)
        command = ["h2load", f"-c{clients}", f"-D{seconds}", f"--data={body}", f"--log-file={log}"]
        command += ["-H", "content-type: application/grpc", "-H", "te: trailers", f"{url}/etcdserverpb.KV/Put"]
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        took = [int(line.split()[2]) / 1e6 for line in log.read_text().splitlines()]
    # gRPC reports errors with HTTP's status 200, so only etcd knows how many puts it took.
    if not 0 < len(took) <= _revision(url) - before:
        raise RuntimeError(f"etcd didn't take all of {len(took)} puts: {done.stdout}")
    return _figures(took, seconds)


def _revision(url: str) -> int:
    with urllib.request.urlopen(f"{url}/v3/maintenance/status", b"{}", timeout=10, context=client_tls()) as response:
        return int(json.load(response)["header"]["revision"])


async def apart(url: str, clients: int, seconds: int, requests: Iterator[bytes]) -> Figures:
    """Send each request's head and body apart, as Python's clients do. This generator costs more than wrk."""
    loop = asyncio.get_running_loop()
    took: list[float] = []
    failures: list[Exception] = []
    began: dict[Connection, float] = {}

    def send(connection: Connection) -> None:
        now = time.perf_counter()
        if connection in began:
            took.append(now - began[connection])
        began[connection] = now
        head, gap, body = next(requests).partition(b"\r\n\r\n")
        connection.send(head + gap)
        loop.call_soon(connection.send, body)

    connections = await connect(urlsplit(url).netloc, clients, send, failures.append)
    for connection in connections:
        send(connection)
    await asyncio.sleep(seconds)
    for connection in connections:
        connection.close()
    if failures:
        raise RuntimeError(f"{len(failures)} requests failed") from failures[0]
    return _figures(took, seconds)


def _figures(took: list[float], seconds: int) -> Figures:
    took = sorted(took)
    p50, p99 = (took[int(len(took) * share)] * 1000 for share in (0.5, 0.99))
    return {"per_s": len(took) / seconds, "p50_ms": p50, "p99_ms": p99}
