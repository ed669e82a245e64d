"""Anybody may try to log in, so asking a provider must cost a node little."""

import asyncio
import ssl
import sys
import threading
from functools import cache

import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from volstore.common.proxies import proxy_for
from volstore.registry.api.login.provider import ProviderError, ask


async def test_the_systems_authorities_arent_read_for_each_login(monkeypatch: pytest.MonkeyPatch) -> None:
    readers: list[int] = []
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", lambda *_: readers.append(threading.get_ident()))
    monkeypatch.setattr("volstore.registry.api.login.provider._default_context", cache(ssl.create_default_context))

    async def log_in() -> None:
        with pytest.raises(ProviderError, match="can't be asked"):
            await ask("https://127.0.0.1:1/token")

    await asyncio.gather(*(log_in() for _ in range(5)))
    await log_in()
    assert len(readers) == 1
    assert threading.get_ident() not in readers, "that takes 40 ms of the loop"


_AS_AN_AGENT = """
import asyncio, sys
from volstore.registry.api.login.provider import ask
print(asyncio.run(ask(sys.argv[1])))
"""


async def test_an_agent_trusts_the_systems_authorities_and_no_others() -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        return web.json_response({})

    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    server = RawTestServer(answer)
    await server.start_server(ssl=tls)
    async with server:
        url = str(server.make_url("/"))
        with pytest.raises(ProviderError, match="certificate verify failed"):
            await ask(url)
        with authority.cert_pem.tempfile() as file:
            agent = await asyncio.create_subprocess_exec(
                sys.executable, "-c", _AS_AN_AGENT, url, env={"SSL_CERT_FILE": file}, stdout=asyncio.subprocess.PIPE
            )
            assert (await agent.communicate())[0] == b"{}\n"


def test_the_proxy_is_that_of_the_environment_but_not_for_this_machine(monkeypatch):
    monkeypatch.setenv("https_proxy", "127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", ".inside.test")
    assert proxy_for("https://id.test/keys") == "http://127.0.0.1:3128"
    for url in ("https://id.inside.test:8443/keys", "https://127.0.0.1/keys", "http://localhost:1/keys"):
        assert proxy_for(url) is None


async def test_a_provider_is_asked_through_the_proxy_whose_password_no_error_shows(monkeypatch):
    heads = []

    async def refuse(reader, writer):
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    monkeypatch.setenv("no_proxy", "")
    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as proxy:
        monkeypatch.setenv("https_proxy", f"http://ann:hidden@127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        with pytest.raises(ProviderError, match=r"can't be asked: HTTPS_PROXY answers 403$"):
            await ask("https://id.test/keys")
    assert heads[0].startswith(b"CONNECT id.test:443 ")
    assert b"Proxy-Authorization: Basic " in heads[0]
    monkeypatch.setenv("https_proxy", "http://ann:hidden@127.0.0.1:port")
    with pytest.raises(ProviderError, match="through HTTPS_PROXY") as refused:
        await ask("https://id.test/keys")
    assert "hidden" not in str(refused.value)
