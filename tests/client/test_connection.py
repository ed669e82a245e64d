"""The clients' servers and credentials, and their errors for every kind of failure."""

import asyncio
import contextlib
import datetime
import gc
import re
import socket
import ssl
import warnings
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trustme
from aiohttp import web

from tests.cli.recorded import RecordedServer
from tests.client.conftest import Ask
from tests.process.agents import free_ports
from volstore.client import (
    BadAddress,
    BadAnswer,
    Client,
    Connection,
    HttpError,
    SyncClient,
    Unreachable,
    from_environment,
    segment,
)
from volstore.client.connection import servers_of
from volstore.tls.certificates import Role, create_authority, create_certificate
from volstore.tls.revocation import revoke


def test_our_variables_beat_nomads_and_arguments_beat_both() -> None:
    environ = {
        "VOLSTORE_ADDR": "http://ours:1",
        "NOMAD_ADDR": "http://theirs:1",
        "NOMAD_TOKEN": "theirs",
        "VOLSTORE_NAMESPACE": "",
        "NOMAD_NAMESPACE": "theirs",
        "VOLSTORE_REGION": "ours",
        "NOMAD_CACERT": "ca.pem",
    }
    connection = from_environment(environ, {"region": "flag", "token": None})
    assert connection == Connection("http://ours:1", "theirs", "theirs", "flag", cacert="ca.pem")


def test_without_anything_the_agent_on_this_machine_is_asked() -> None:
    assert from_environment({}).address == "http://127.0.0.1:4646"


def test_a_connection_does_not_show_its_token() -> None:
    assert "hunter2" not in repr(Connection(token="hunter2"))


async def test_token_namespace_and_region_go_along(server: RecordedServer, ask: Ask) -> None:
    server.will_answer("GET", "/v1/volumes?namespace=a%2Fb&region=eu&type=csi", json=[])
    connection = Connection(server.url, token="t", namespace="a/b", region="eu")

    assert await ask(connection, "GET", "/v1/volumes", type="csi", prefix="") == []
    assert server.asked[0].headers["X-Nomad-Token"] == "t"


async def test_an_address_needs_no_scheme(server: RecordedServer, ask: Ask) -> None:
    server.will_answer("GET", "/v1/regions", json=["global"])
    assert await ask(Connection(server.url.removeprefix("http://")), "GET", "/v1/regions") == ["global"]


@pytest.mark.parametrize(
    "address",
    ["ftp://h", "http://", "http://h:x", "http://h:99999", "http://h/path", "http://u@h", "http://h?x=1", "[::1", "a,"],
)
def test_an_address_that_is_none_is_refused_with_an_example(address: str) -> None:
    with pytest.raises(BadAddress, match="bad address"):
        SyncClient(Connection(address), patience=0)


async def test_a_client_with_a_bad_address_leaves_nothing_open() -> None:
    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        with pytest.raises(BadAddress):
            Client(Connection("ftp://host"))
        gc.collect()
    assert not told


async def test_a_refusal_has_status_and_text(server: RecordedServer, ask: Ask) -> None:
    server.will_answer("DELETE", "/v1/volume/csi/v", status=409, text="volume in use: v\n")
    with pytest.raises(HttpError, match=re.escape("volume in use: v (409)")) as caught:
        await ask(Connection(server.url), "DELETE", "/v1/volume/csi/v")
    assert (caught.value.status, caught.value.text) == (409, "volume in use: v")


async def test_an_answer_without_a_body_is_nothing(server: RecordedServer, ask: Ask) -> None:
    server.will_answer("PUT", "/v1/volume/csi/v", text="")
    assert await ask(Connection(server.url), "PUT", "/v1/volume/csi/v") is None


async def test_an_answer_that_is_not_json_is_told(server: RecordedServer, ask: Ask) -> None:
    server.will_answer("GET", "/v1/volumes", text="<html>")
    with pytest.raises(BadAnswer, match="is it volstore"):
        await ask(Connection(server.url), "GET", "/v1/volumes")


async def test_a_server_that_is_not_there_is_told(ask: Ask) -> None:
    [port] = free_ports(1)
    with pytest.raises(Unreachable, match=rf"can't reach http://127\.0\.0\.1:{port}: .*onnect") as caught:
        await ask(Connection(f"http://127.0.0.1:{port}"), "PUT", "/v1/volumes")
    assert not caught.value.sent


@pytest.fixture
def deaf() -> Iterator[str]:
    """The address of a server whose queue of connections is full, so that the kernel answers no more."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listening, contextlib.ExitStack() as waiting:
        for _ in range(4):
            client = waiting.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(listening.getsockname())
        yield f"http://127.0.0.1:{listening.getsockname()[1]}"


async def test_a_server_that_takes_no_connection_is_told(deaf: str, ask: Ask) -> None:
    with pytest.raises(Unreachable, match="took no connection") as caught:
        await ask(Connection(deaf), "PUT", "/v1/volumes", 0.3)
    assert not caught.value.sent


Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


async def against(serve: Serve, ask: Ask, patience: float, method: str) -> None:
    """Sends one request to a server that does as `serve` says."""
    listening = await asyncio.start_server(serve, "127.0.0.1", 0)
    address = f"http://127.0.0.1:{listening.sockets[0].getsockname()[1]}"
    with contextlib.closing(listening):  # Since Python 3.12, `async with` would wait for a silent connection.
        await ask(Connection(address), method, "/v1/volumes", patience)


async def test_a_server_that_is_silent_is_told_and_so_is_that_a_write_may_count(ask: Ask) -> None:
    done = asyncio.Event()

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await done.wait()
        writer.close()

    with pytest.raises(Unreachable, match=r"did not answer within 0\.5s$"):
        await against(silent, ask, 0.5, "GET")
    with pytest.raises(Unreachable, match=r"did not answer within 0\.5s; the request may still take effect") as caught:
        await against(silent, ask, 0.5, "PUT")
    assert caught.value.sent
    done.set()


async def test_an_answer_that_breaks_off_is_told(ask: Ask) -> None:
    async def broken(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n[")
        writer.close()

    with pytest.raises(Unreachable, match="broke off the answer"):
        await against(broken, ask, 5.0, "GET")


async def test_a_token_that_http_cannot_carry_is_refused_without_showing_it(server: RecordedServer, ask: Ask) -> None:
    with pytest.raises(BadAddress) as caught:
        await ask(Connection(server.url, token="hunter2\n"), "GET", "/v1/volumes")
    assert "hunter2" not in str(caught.value)


async def test_https_takes_certificates_that_the_authority_signed(ask: Ask) -> None:
    authority = trustme.CA()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=None)
    authority.issue_cert("volstore.example").configure_cert(context)
    authority.configure_trust(context)
    context.verify_mode = ssl.CERT_REQUIRED
    authority.cert_pem.write_to_path("ca.pem")
    ours = authority.issue_cert("client.example")
    ours.private_key_and_cert_chain_pem.write_to_path("client.pem")

    async def answer(request: web.BaseRequest) -> web.Response:
        return web.json_response("ok")

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    listening = socket.create_server(("127.0.0.1", 0))
    await web.SockSite(runner, listening, ssl_context=context).start()
    address = f"https://127.0.0.1:{listening.getsockname()[1]}"
    try:
        files = {"cacert": "ca.pem", "client_cert": "client.pem"}
        assert await ask(Connection(address, **files, tls_server_name="volstore.example"), "GET", "/v1/x") == "ok"
        with pytest.raises(BadAddress, match="can't trust"):  # the certificate is for another name than 127.0.0.1
            await ask(Connection(address, **files), "GET", "/v1/x")
    finally:
        await runner.cleanup()


@pytest.mark.parametrize("days", [-3, 2], ids=["expired", "not yet valid"])
async def test_a_certificate_that_is_out_of_date_points_to_the_clocks(ask: Ask, days: int) -> None:
    authority, begins = trustme.CA(), datetime.datetime.now(datetime.UTC) + datetime.timedelta(days)
    authority.cert_pem.write_to_path("ca.pem")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    certificate = authority.issue_cert("127.0.0.1", not_before=begins, not_after=begins + datetime.timedelta(1))
    certificate.configure_cert(context)
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context) as server:
        address = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(BadAddress, match="check the clocks"):
            await ask(Connection(address, cacert="ca.pem"), "GET", "/v1/x")


async def test_a_revoked_server_is_refused_by_who_trusts_a_file_with_the_list(ask: Ask, tmp_path: Path) -> None:
    now = datetime.datetime.now(datetime.UTC)
    ca = create_authority(tmp_path, now=now)
    stolen, good = (
        create_certificate(tmp_path, Role.SERVER, name, ca=ca.certificate, ca_key=ca.key, now=now)
        for name in ("s1", "s2")
    )
    listed, trusted = tmp_path / "crl.pem", tmp_path / "trusted.pem"
    revoke(listed, [str(stolen.certificate)], ca=ca.certificate, ca_key=ca.key, now=now)
    trusted.write_bytes(ca.certificate.read_bytes() + listed.read_bytes())
    (folder := tmp_path / "folder/below").mkdir(parents=True)
    for file in (ca.certificate, ca.key, listed):
        (folder / file.name).symlink_to(file)

    async def answer(request: web.BaseRequest) -> web.Response:
        return web.json_response("ok")

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    try:
        for own, name in ((stolen, "s1"), (good, "s2")):
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(own.certificate, own.key)
            listening = socket.create_server(("127.0.0.1", 0))
            await web.SockSite(runner, listening, ssl_context=context).start()
            address = f"https://127.0.0.1:{listening.getsockname()[1]}"
            assert await ask(Connection(address, cacert=str(ca.certificate)), "GET", "/v1/x") == "ok"
            assert await ask(Connection(address, skip_verify="1"), "GET", "/v1/x") == "ok"
            for wrong in ({"skip_verify": "false"}, {"skip_verify": "no"}, {"capath": str(tmp_path / "none")}):
                with pytest.raises(BadAddress):
                    await ask(Connection(address, **wrong), "GET", "/v1/x")
            by_folder = ask(Connection(address, capath=str(folder.parent)), "GET", "/v1/x")
            with contextlib.nullcontext() if name == "s2" else pytest.raises(BadAddress, match="was revoked"):
                assert await by_folder == "ok"
            connection = Connection(address, cacert=str(trusted))
            if name == "s2":
                assert await ask(connection, "GET", "/v1/x") == "ok"
                continue
            with pytest.raises(BadAddress, match=r"can't trust https://\S+: the certificate of s1 was revoked$"):
                await ask(connection, "GET", "/v1/x")
    finally:
        await runner.cleanup()


async def test_a_list_that_its_authority_did_not_sign_is_told(ask: Ask, tmp_path: Path) -> None:
    trusted = tmp_path / "trusted.pem"
    ca = create_authority(tmp_path, now=datetime.datetime.now(datetime.UTC))
    trusted.write_bytes(ca.certificate.read_bytes() + b"-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n")
    with pytest.raises(BadAddress, match=r"trusted\.pem"):
        await ask(Connection("https://127.0.0.1:1", cacert=str(trusted)), "GET", "/v1/x")


def test_the_blocking_client_reads_certificates_once(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[ssl.SSLContext] = []

    def create(**options: str | None) -> ssl.SSLContext:
        made.append(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        return made[-1]

    monkeypatch.setattr(ssl, "create_default_context", create)
    [port] = free_ports(1)
    client = SyncClient(Connection(f"https://127.0.0.1:{port}"), patience=0)
    for _ in range(2):
        with pytest.raises(Unreachable):
            client.get("/v1/volumes")
    assert len(made) == 1


async def test_certificate_files_that_are_not_there_are_told(ask: Ask) -> None:
    with pytest.raises(BadAddress, match=r"can't use nowhere\.pem: No such file"):
        await ask(Connection("https://127.0.0.1:1", cacert="nowhere.pem"), "GET", "/v1/x")


def test_an_id_is_one_segment_of_a_path() -> None:
    assert segment("a/b c?é") == "a%2Fb%20c%3F%C3%A9"


def test_a_url_without_a_port_has_that_of_its_scheme() -> None:
    assert servers_of(Connection("https://a,http://b,c")) == ("https://a:443", "http://b:80", "http://c:4646")


async def test_volstore_is_known_behind_a_proxy_that_names_itself_too() -> None:
    async def caddy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nServer: Caddy\r\nServer: volstore\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async def both(connection: Connection, method: str, path: str, seconds: float) -> None:
        plain = SyncClient(connection, patience=0)
        await asyncio.to_thread(plain.get, path)
        async with Client(connection, patience=0.0) as client:
            await client.request(method, path)
        assert (plain.of_volstore, client.of_volstore) == (True, True)

    await against(caddy, both, 60.0, "GET")
