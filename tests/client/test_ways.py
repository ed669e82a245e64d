"""How both clients reach a server: through a proxy, past a silent address, and after it has moved."""

import asyncio
import socket
from dataclasses import replace

import pytest

from tests.registry.http.conftest import api as api
from volstore.client import BadAddress, Client, Connection, Unreachable
from volstore.client.members import MEMBERS
from volstore.client.over_aiohttp import OverAiohttp
from volstore.client.over_http_client import connect
from volstore.common.proxies import proxy_for

FAR = Connection("https://registry.test:4646", "secret")


@pytest.fixture
async def proxy(monkeypatch):
    """Refuses ann, and opens anybody else's tunnel. The list gets each head, and the first bytes in the tunnel."""
    heard = []

    async def answer(reader, writer):
        heard.append(head := await reader.readuntil(b"\r\n\r\n"))
        is_ann = b"Basic YW5uOmhpZGRlbg==" in head
        writer.write(b"HTTP/1.1 403 No\r\nContent-Length: 0\r\n\r\n" if is_ann else b"HTTP/1.1 200 OK\r\n\r\n")
        heard.append(await reader.read(4096))
        writer.close()

    for name in ("no_proxy", "NO_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", heard


async def test_tls_goes_through_the_proxys_tunnel(ask, proxy, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", proxy[0])
    with pytest.raises(Unreachable):
        await ask(FAR, "GET", "/v1/regions")
    head, hello = proxy[1][:2]
    assert (head.startswith(b"CONNECT registry.test:4646 "), b"secret" in head) == (True, False)
    assert (hello[0], b"registry.test" in hello) == (22, True)


async def test_a_proxys_refusal_is_named_without_its_password(ask, proxy, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", f"http://ann:hidden@{proxy[0]}")
    with pytest.raises(Unreachable, match=r"through HTTPS_PROXY: .*403") as refused:
        await ask(FAR, "PUT", "/v1/plugin/csi/p")
    assert (refused.value.sent, "hidden" in str(refused.value)) == (False, False)
    monkeypatch.setenv("HTTPS_PROXY", "socks5://ann:hidden@proxy:port")
    with pytest.raises(BadAddress, match="HTTPS_PROXY can't be used"):
        await ask(FAR, "GET", "/v1/regions")


def test_a_network_is_exempt_from_the_proxy(proxy, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "proxy:3128")
    monkeypatch.setenv("NO_PROXY", "inside.test, 192.0.2.0/25")
    assert [proxy_for(f"https://192.0.2.{last}:4646") for last in (7, 200)] == [None, "http://proxy:3128"]


def test_a_silent_or_closed_address_does_not_use_up_the_time_for_the_next(monkeypatch):
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),  # The kernel now drops further connections.
        socket.socket() as closed,
        socket.create_server(("127.0.0.1", 0)) as good,
    ):
        closed.bind(("127.0.0.1", 0))
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", one.getsockname()) for one in (full, closed, good)]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        with connect("registry.test", 4646, 3600) as stream:
            assert stream.getpeername() == good.getsockname()
        del found[1:]
        with pytest.raises(TimeoutError):
            connect("registry.test", 4646, 0.01)


async def test_the_members_are_read_again_when_a_server_has_moved(api, monkeypatch):
    class Counting(OverAiohttp):
        asked = 0

        async def send(self, server, request):
            self.asked += request.target == MEMBERS
            return await super().send(server, request)

    monkeypatch.setattr("volstore.registry.http.server.addresses._KEPT_SECONDS", 0)
    async with Client(Connection(api.url), transport=(way := Counting(None))) as client:
        for times, addresses in enumerate(({"b": "127.0.0.1:1"}, {"b": "127.0.0.1:2"}), 1):
            view = replace(api.registry.cluster(), addresses=addresses)
            monkeypatch.setattr(api.registry, "cluster", lambda view=view: view)
            for _ in range(3):
                await client.request("GET", "/v1/regions")
            assert way.asked == times
