"""Every HTTPS client accepts a private authority as the usual `openssl` commands make it."""

import datetime
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from volstore.client import ClientError, Connection, SyncClient, Volume
from volstore.registry.api.login import provider

PEM = serialization.Encoding.PEM


def certificate(name, key, signer, extension):
    """Like the result of `openssl req -x509` or `openssl x509 -req`, this has no key usage."""
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    subject, issuer = (x509.Name.from_rfc4514_string(f"CN={one}") for one in (name, "authority"))
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), 1 + len(name), now - day, now + day)
    return builder.add_extension(extension, critical=False).sign(signer, hashes.SHA256()).public_bytes(PEM)


def authority(file):
    key = ec.generate_private_key(ec.SECP256R1())
    file.write_bytes(certificate("authority", key, key, x509.BasicConstraints(ca=True, path_length=None)))
    return key


class Answering(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"[]" if self.path.startswith("/v1/") else b"{}")


@pytest.fixture
def url(tmp_path):
    """A server whose authority is in ca.pem."""
    key, names = ec.generate_private_key(ec.SECP256R1()), [x509.IPAddress(ip_address("127.0.0.1"))]
    (own := tmp_path / "server.pem").write_bytes(
        certificate("server", key, authority(tmp_path / "ca.pem"), x509.SubjectAlternativeName(names))
        + key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own)
    with HTTPServer(("127.0.0.1", 0), Answering) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        (thread := threading.Thread(target=server.serve_forever, args=(0.01,))).start()
        yield f"https://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_a_client_accepts_the_servers_authority_and_no_other(url, tmp_path):
    with SyncClient(Connection(url, cacert=str(tmp_path / "ca.pem")), patience=0) as client:
        assert client.find(Volume) == []
    authority(other := tmp_path / "other.pem")
    with SyncClient(Connection(url, cacert=str(other)), patience=0) as client, pytest.raises(ClientError, match="cert"):
        client.find(Volume)


async def test_an_identity_provider_may_have_such_an_authority(url, tmp_path):
    assert await provider.ask(url, (tmp_path / "ca.pem").read_text()) == {}


async def test_such_an_authority_may_be_one_of_the_systems(url, tmp_path, monkeypatch, request):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    provider._default_context.cache_clear()
    request.addfinalizer(provider._default_context.cache_clear)
    assert await provider.ask(url) == {}
