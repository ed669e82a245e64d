"""Many TLS handshakes at once don't hold up the loop: 300 of them deposed a leader."""

import asyncio
import socket
import ssl
from contextlib import ExitStack, suppress

import pytest
import trustme
import uvloop

from tests.process.agents import until
from tests.registry.http.registry import InProcessRegistry
from tests.registry.http.wire.helpers import GET, answer, close, contexts
from volstore.registry.api.routes import api_server
from volstore.registry.http.limits import handshakes
from volstore.registry.http.server.settings import HttpSettings

CLIENTS = 40


def _hello(client: ssl.SSLContext) -> bytes:
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        client.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="127.0.0.1").do_handshake()
    return sent.read()


async def _crowd(*, holding_back: bool, patch: pytest.MonkeyPatch) -> tuple[int, int]:
    """The most steps of handshakes in one turn, and the clients whose hello was answered."""
    loop, faults = asyncio.get_running_loop(), list[object]()
    loop.set_exception_handler(lambda _, fault: faults.append(fault))  # A server would end.
    server, client = contexts(trustme.CA())
    turn, sizes = list[None](), list[int]()

    class Counted(ssl.SSLObject):
        def do_handshake(self) -> None:
            turn.append(None)
            sizes.append(len(turn))
            loop.call_soon(turn.clear)
            super().do_handshake()

    server.sslobject_class = Counted
    served = api_server(InProcessRegistry(10), HttpSettings(head_deadline=600.0))
    host, port = (await served.start("127.0.0.1", 0, server)).split(":")
    hello, answered = _hello(client), 0
    with ExitStack() as stack, patch.context() as patched:
        crowd = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(CLIENTS)]
        await until(lambda: served.admission.connections == CLIENTS)
        if holding_back:
            for one in crowd:
                one.sendall(hello[:-1])
            await until(lambda: len(sizes) == 2 * CLIENTS)  # one step at the start, and one for these bytes
            patched.setattr(handshakes, "HANDSHAKES_IN_A_PASS", 0.0005)
        for one in crowd:
            one.sendall(hello[-1:] if holding_back else hello)
            one.setblocking(False)
        for one in crowd:
            with suppress(ConnectionError):
                answered += bool(await loop.sock_recv(one, 1))
    honest = await asyncio.open_connection(host, int(port), ssl=client)
    assert (await answer(honest, GET)).startswith(b"HTTP/1.1 200 OK")
    close(honest)
    await honest[1].wait_closed()
    await served.stop()
    assert not faults
    return max(sizes), answered


def test_a_crowd_is_served_a_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    at_once, answered = uvloop.run(_crowd(holding_back=False, patch=monkeypatch))
    assert answered == CLIENTS
    assert at_once < CLIENTS / 2


def test_handshakes_that_were_held_back_fail_beyond_the_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    at_once, answered = uvloop.run(_crowd(holding_back=True, patch=monkeypatch))
    assert 0 < answered < CLIENTS / 2
    assert at_once < CLIENTS / 2
