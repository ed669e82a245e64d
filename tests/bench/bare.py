"""The yardstick of the part `nomad`: servers of aiohttp and uvloop with TLS, whose handler only returns a fixed answer.

No change to volstore's own code can make a request cheaper than it is here.
"""

import asyncio
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import uvloop
from aiohttp import web

from tests.bench.certificates import Certificates

_ANSWER = b'"' + b"x" * 1000 + b'"'
"""A volume's JSON is about as long."""


@dataclass(frozen=True, slots=True)
class BareAgent:
    url: str
    process: subprocess.Popen[bytes]


@contextmanager
def bare(certificates: Certificates, count: int) -> Iterator[list[BareAgent]]:
    """`count` servers that are ready for requests, each in a process of its own."""
    own, agents = certificates.server("bare"), []
    with ExitStack() as running:
        for _ in range(count):
            command = [sys.executable, "-m", __name__, str(own.certificate), str(own.key)]
            process = running.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            running.callback(process.kill)
            agents.append(BareAgent(f"https://127.0.0.1:{int(process.stdout.readline())}", process))
        yield agents


async def _answer(request: web.BaseRequest) -> web.Response:
    if request.body_exists:
        await request.read()
    return web.Response(body=_ANSWER, content_type="application/json")


async def _serve(certificate: Path, key: Path) -> None:
    """Print the port, and serve until the process is killed."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    runner, listening = web.ServerRunner(web.Server(_answer, access_log=None)), socket.create_server(("127.0.0.1", 0))
    await runner.setup()
    await web.SockSite(runner, listening, ssl_context=tls).start()
    print(listening.getsockname()[1], flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(_serve(*map(Path, sys.argv[1:])))
