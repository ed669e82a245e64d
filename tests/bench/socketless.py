"""Connections of an HTTP server in this process that have no sockets, so that the kernel's work isn't measured."""

import asyncio
import socket
from collections.abc import Callable
from typing import Any

from volstore.registry.http.limits.capacity import Ticket
from volstore.registry.http.server.server import HttpServer

_EXTRA = {"peername": ("127.0.0.1", 1), "socket": socket.socket(type=socket.SOCK_DGRAM)}
"""The server asks a connection's socket whether input waits. This socket never has any."""


class Socketless(asyncio.Transport):
    """A connection to `server`, which must be started. `received` gets each piece that the server writes."""

    def __init__(self, server: HttpServer, received: Callable[[bytes], None]) -> None:
        super().__init__()
        ticket = server.admission.admit("127.0.0.1")
        assert isinstance(ticket, Ticket)
        self._received, self._closed = received, False
        self._connection = server._listener._make(ticket, 0)
        self._connection.connection_made(self)

    def send(self, data: bytes) -> None:
        self._connection.data_received(data)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return _EXTRA.get(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._received(bytes(data))

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            asyncio.get_running_loop().call_soon(self._connection.connection_lost, None)

    def abort(self) -> None:
        raise RuntimeError("the connection was given up")
