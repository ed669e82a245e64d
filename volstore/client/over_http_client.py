"""The transport of the blocking client. It sends each request on a TCP connection of its own, with `http.client`, which
is quick to import and needs no event loop."""

from __future__ import annotations

import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from functools import cached_property
from http.client import (
    BadStatusLine,
    HTTPConnection,
    HTTPException,
    HTTPResponse,
    HTTPSConnection,
    RemoteDisconnected,
)
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from volstore.client.connection import Connection, tls_context
from volstore.client.errors import broken, closed, refused, silent, unsendable
from volstore.client.exchange import CONNECTING, Answer, Request

if TYPE_CHECKING:
    import ssl


class OverHttpClient:
    """A Transport whose methods block instead of suspending. It follows no redirects."""

    def __init__(self, connection: Connection) -> None:
        self._settings = connection

    async def send(self, server: str, request: Request) -> Answer:
        connection = self._connection(server, request)
        try:
            with _ask(connection, server, request) as response, _translated(server, request, sent=True):
                return Answer(server, response.status, response.headers, response.read())
        finally:
            connection.close()

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251  # There is no event loop that this could hold up.

    async def close(self) -> None:
        """Do nothing, because no connection outlives its request."""

    @contextmanager
    def endless(self, server: str, request: Request) -> Iterator[HTTPResponse]:
        """Open an answer that never ends, so that it can be read line by line. Raises the same errors as `send`."""
        connection = self._connection(server, request)
        try:
            # The response must be closed too, because it owns the socket if its body ends only with the connection.
            with _ask(connection, server, request) as response:
                yield response
        finally:
            connection.close()

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        """The TLS context, which all requests share. Reading the system's authorities takes longer than most
        requests."""
        return tls_context(self._settings)

    def _connection(self, server: str, request: Request) -> HTTPConnection:
        parts, seconds = urlsplit(server), min(request.seconds, CONNECTING)
        host, port = parts.hostname or "", parts.port
        if parts.scheme == "http":
            return HTTPConnection(host, port, timeout=seconds)
        if self._settings.tls_server_name:
            return _Named(self._settings.tls_server_name, host, port, timeout=seconds, context=self._tls)
        return HTTPSConnection(host, port, timeout=seconds, context=self._tls)


def result_of[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine without an event loop, and return its result. The coroutine must await nothing but this
    transport, which never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    coroutine.close()
    raise RuntimeError("the transport suspended instead of blocking")


class _Named(HTTPSConnection):
    """An HTTPS connection to a server whose certificate has another name than its address."""

    def __init__(self, name: str, *args: Any, context: Any, **kwargs: Any) -> None:
        super().__init__(*args, context=context, **kwargs)
        self._name, self._tls = name, context

    def connect(self) -> None:
        HTTPConnection.connect(self)
        self.sock = self._tls.wrap_socket(self.sock, server_hostname=self._name)


def _ask(connection: HTTPConnection, server: str, request: Request) -> HTTPResponse:
    """Connect and send the request. Returns the response, whose body is still unread."""
    with _translated(server, request, sent=False):
        connection.connect()
    connection.sock.settimeout(request.seconds)
    with _translated(server, request, sent=True):
        connection.request(request.method, request.target, request.body, dict(request.headers))
        return connection.getresponse()


@contextmanager
def _translated(server: str, request: Request, *, sent: bool) -> Iterator[None]:
    """Turn the exceptions of `http.client` into ClientErrors."""
    try:
        yield
    except TimeoutError:
        raise silent(server, request, sent=sent) from None
    except RemoteDisconnected:
        raise closed(server, request) from None
    except OSError as error:
        raise refused(server, error, sent=sent) from None
    except HTTPException as error:
        if isinstance(error, BadStatusLine):
            raise broken(server, request, "answered something that is not HTTP") from None
        raise broken(server, request) from None
    except ValueError:
        raise unsendable() from None
