"""The plugin's socket, and as much of HTTP as the engines speak: one POST with JSON on each connection."""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from volstore.common.tasks import Supervisor, log_only
from volstore.csi.sockets import make_room
from volstore.linux import peers
from volstore.node.frontends.claiming import Failed

LONGEST_BODY = 64 * 1024
REQUEST_SECONDS = 10.0
"""The time limit for a request to arrive."""
LAST_SECONDS = 3.0
"""Seconds that requests get to finish when the node agent stops."""
_FROM_SYSTEMD = 3
_REQUEST = re.compile(rb"POST /(\S+) HTTP/1\.[01]\r\n")
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d{1,9})\r\n", re.IGNORECASE)
_PODMAN = re.compile(rb"\r\nhost: *plugin\r\n", re.IGNORECASE)


class NoAnswer(Exception):
    """Any answer could mislead the engine: the connection is closed without one."""


@dataclass(frozen=True, slots=True)
class Request:
    """`method`: such as "VolumeDriver.Get". `hung_up`: whether the engine has stopped waiting. `pid`: the
    engine's process."""

    method: str
    body: bytes
    by_podman: bool
    pid: int
    hung_up: Callable[[], bool]


@dataclass(frozen=True, slots=True)
class Listening:
    """`of_unit`: systemd keeps it while no node agent runs."""

    socket: socket.socket
    of_unit: bool


Answering = Callable[[Request], Awaitable[dict[str, Any]]]
"""Raises Failed and NoAnswer."""


def open_socket(path: Path | None) -> Listening | None:
    """The socket that systemd has passed, otherwise a new one at `path`, if that is given. Raises OSError."""
    if os.environ.pop("LISTEN_PID", "") == str(os.getpid()) and os.environ.pop("LISTEN_FDS", ""):
        os.set_inheritable(_FROM_SYSTEMD, False)
        return Listening(socket.socket(fileno=_FROM_SYSTEMD), of_unit=True)
    if path is None:
        return None
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    make_room(path)
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    before = os.umask(0o177)
    try:
        listening.bind(os.fspath(path.absolute()))
        listening.listen()
    except OSError as error:
        listening.close()
        raise OSError(f"no socket can be made at {path}: {error.strerror or error}") from None
    finally:
        os.umask(before)
    return Listening(listening, of_unit=False)


async def serve(listening: socket.socket, answering: Answering) -> None:
    """Serve until cancelled. The socket's file stays: without it Docker would forget the plugin."""
    loop, conversations = asyncio.get_running_loop(), Supervisor(log_only)

    def accept() -> None:
        try:
            connection, _ = listening.accept()
        except BlockingIOError:
            return
        conversations.start(_converse(connection, answering))

    # Not asyncio's server, which drops what it has just accepted when it closes, and since Python 3.13 its file too.
    listening.setblocking(False)
    loop.add_reader(listening, accept)
    try:
        await asyncio.Event().wait()
    finally:
        loop.remove_reader(listening)
        listening.close()
        await conversations.stop(grace_seconds=LAST_SECONDS)


async def _converse(connection: socket.socket, answering: Answering) -> None:
    reader, writer = await asyncio.open_unix_connection(sock=connection)
    try:
        try:
            writer.write(_answer("200 OK", await answering(await _read(reader, peers.pid_of(connection)))))
        except Failed as error:
            writer.write(_answer("500 Internal Server Error", {"Err": str(error)}))
        await writer.drain()
    except (NoAnswer, ConnectionError):
        pass
    finally:
        writer.close()


async def _read(reader: asyncio.StreamReader, pid: int) -> Request:
    try:
        async with asyncio.timeout(REQUEST_SECONDS):
            head = await reader.readuntil(b"\r\n\r\n")
            line, length = _REQUEST.match(head), _LENGTH.search(head)
            size = int(length[1]) if length else 0
            if line is None or size > LONGEST_BODY:
                raise Failed(f"a volume plugin takes POST requests of at most {LONGEST_BODY} bytes")
            body = await reader.readexactly(size)
    except (TimeoutError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        raise NoAnswer from None
    return Request(
        method=line[1].decode("latin-1"),
        body=body,
        by_podman=_PODMAN.search(head) is not None,
        pid=pid,
        hung_up=lambda: reader.at_eof() or reader.exception() is not None,
    )


def _answer(status: str, content: dict[str, Any]) -> bytes:
    body = json.dumps(content).encode()
    head = f"HTTP/1.1 {status}\r\nContent-Type: application/vnd.docker.plugins.v1.2+json\r\nContent-Length: {len(body)}"
    # A request on a kept connection would be lost with this process; a new connection waits for the next one.
    return f"{head}\r\nConnection: close\r\n\r\n".encode() + body
