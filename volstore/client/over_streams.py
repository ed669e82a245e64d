"""Requests over asyncio's streams, for processes that idle for months: aiohttp would take 12 MiB."""

from __future__ import annotations

import asyncio
import ssl
from urllib.parse import urlsplit

import h11

from volstore.client.connection import SCHEME_PORTS
from volstore.client.errors import broken, closed, refused, silent, unsendable
from volstore.client.exchange import CONNECTING, Answer, Request

IDLE = 15.0
"""Seconds for which an unused connection is kept: a firewall between may drop it silently."""
_PIECE_BYTES = 64 << 10


class _NoAnswer(Exception):
    """The connection ended before a first byte came."""


class _Headers(dict[str, str]):
    """Headers by their names in lower case."""

    def get(self, name: str, default: str = "", /) -> str:  # type: ignore[override]
        return super().get(name.lower(), default)

    def __getitem__(self, name: str, /) -> str:
        return super().__getitem__(name.lower())


class _Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.idle_since = 0.0
        self._speaks_http = False
        self._reader = reader
        self._writer = writer
        self._http = h11.Connection(h11.CLIENT)

    def is_usable(self, now: float) -> bool:
        return now - self.idle_since < IDLE and not self._reader.at_eof() and not self._writer.is_closing()

    @property
    def broke_off(self) -> bool:
        """The server closed it in the middle of an answer."""
        return self._speaks_http and self._http.trailing_data[1]

    def close(self) -> None:
        self._writer.close()

    async def ask(self, server: str, request: Request) -> Answer:
        """Raises _NoAnswer, and h11's errors for what HTTP can't carry."""
        http, body = self._http, request.body or b""
        host = urlsplit(server).netloc.rpartition("@")[2]
        fields = {"Host": host, **request.headers, "Content-Length": str(len(body))}
        encoded = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields.items()]
        head = h11.Request(method=request.method, target=request.target, headers=encoded)
        data = b"".join(http.send(event) or b"" for event in (head, h11.Data(data=body), h11.EndOfMessage()))
        try:
            self._writer.write(data)
            await self._writer.drain()
            start = await self._receive()
        except ConnectionError:
            raise _NoAnswer from None
        if not start:
            raise _NoAnswer
        self._speaks_http = start.startswith(b"HTTP/")
        status, headers, content = 0, _Headers(), bytearray()
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                await self._receive()
            elif isinstance(event, h11.Response):
                status = event.status_code
                headers.update((name.decode("latin-1"), value.decode("latin-1")) for name, value in event.headers)
            elif isinstance(event, h11.Data):
                content += event.data
        return Answer(server, status, headers, bytes(content))

    async def _receive(self) -> bytes:
        data = await self._reader.read(_PIECE_BYTES)
        self._http.receive_data(data)
        return data

    def can_go_on(self) -> bool:
        """Whether server and client agree that another request may follow the last one."""
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        return True


class OverStreams:
    """A Transport for one event loop: create it there, and close it. It follows no redirects.

    If a reused connection turns out closed, the same request is sent once more, as Nomad's Go clients do.
    """

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        """`tls`: None trusts the system's authorities."""
        self._tls = tls
        self._idle: dict[str, list[_Connection]] = {}

    async def send(self, server: str, request: Request) -> Answer:
        sent = False
        try:
            async with asyncio.timeout(request.seconds):
                if (kept := self._kept(server)) is not None:
                    sent = True
                    try:
                        return await self._ask(kept, server, request)
                    except _NoAnswer:
                        if request.method == "POST":
                            raise
                async with asyncio.timeout(CONNECTING):
                    connection = await self._connect(server)
                sent = True
                return await self._ask(connection, server, request)
        except OSError as error:  # a TimeoutError is one
            if isinstance(error, TimeoutError):
                raise silent(server, request, sent=sent) from None
            raise refused(server, error, sent=sent) from None
        except _NoAnswer:
            raise closed(server, request) from None
        except (h11.LocalProtocolError, UnicodeError):
            raise unsendable() from None

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        for connections in self._idle.values():
            for connection in connections:
                connection.close()
        self._idle = {}

    def _kept(self, server: str) -> _Connection | None:
        now, kept = asyncio.get_running_loop().time(), self._idle.get(server, [])
        while kept:
            connection = kept.pop()
            if connection.is_usable(now):
                return connection
            connection.close()
        return None

    async def _connect(self, server: str) -> _Connection:
        parts = urlsplit(server)
        tls = (self._tls or True) if parts.scheme == "https" else None
        return _Connection(
            *await asyncio.open_connection(parts.hostname, parts.port or SCHEME_PORTS[parts.scheme], ssl=tls)
        )

    async def _ask(self, connection: _Connection, server: str, request: Request) -> Answer:
        """Keep the connection if it can be reused."""
        kept = False
        try:
            answer = await connection.ask(server, request)
            if kept := connection.can_go_on():
                connection.idle_since = asyncio.get_running_loop().time()
                self._idle.setdefault(server, []).append(connection)
            return answer
        except h11.RemoteProtocolError:
            if connection.broke_off:
                raise broken(server, request) from None
            raise broken(server, request, "answered something that is not HTTP") from None
        finally:
            if not kept:
                connection.close()
