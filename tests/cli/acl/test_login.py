"""`volstore login` and what an operator sets up for it."""

import json
import socket
import threading
import time
import urllib.request
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from joserfc import jwk, jwt

from tests.cli.acl.helpers import RULES, management, registry, shown
from tests.cli.conftest import Cli, write
from tests.process.agents import free_ports
from volstore.client import SyncClient

__all__ = ["management", "registry"]
KEY = jwk.ECKey.generate_key("P-256")
METHOD: dict[str, Any] = {
    "Name": "ci",
    "Type": "JWT",
    "TokenLocality": "local",
    "MaxTokenTTL": "1h",
    "Config": {
        "JWTValidationPubKeys": [KEY.as_pem(private=False).decode()],
        "SigningAlgs": ["ES256"],
        "BoundAudiences": ["volstore"],
        "ClaimMappings": {"sub": "who"},
    },
}


def signed(who: str) -> bytes:
    claims = {"sub": who, "aud": "volstore", "iat": int(time.time()), "exp": int(time.time()) + 600}
    return str(jwt.encode({"alg": "ES256"}, claims, KEY, algorithms=["ES256"])).encode()


async def test_a_program_logs_in_with_the_token_in_a_file(
    management: str, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cli("acl", "policy", "apply", "readers", "-", stdin=RULES.encode())
    applied = await cli("acl", "auth-method", "apply", "-", stdin=json.dumps(METHOD).encode())
    assert applied.stdout == 'Successfully wrote "ci" ACL auth method!\n', applied
    rule = ("-auth-method", "ci", "-selector", "value.who == deploy", "-bind-type", "policy", "-bind-name", "readers")
    assert (await cli("acl", "binding-rule", "create", *rule)).code == 0
    assert "value.who == deploy" in (await cli("acl", "binding-rule", "list")).stdout
    monkeypatch.setenv("VOLSTORE_TOKEN", "one-that-has-expired")
    made = await cli("login", "-", stdin=signed("deploy"))
    assert (made.code, shown(made.stdout)["Policies"]) == (0, "readers"), made
    refused = await cli("login", "-", stdin=signed("somebody"))
    assert (refused.code, refused.stderr) == (1, "Error logging in: no role or policy bindings matched (400)\n")
    write("token.jwt", b"x.y.z")
    assert "unable to validate provided token: it is no signed JWT" in (await cli("login", "token.jwt")).stderr
    assert "takes a signed token: give its FILE" in (await cli("login")).stderr


async def test_the_browsers_callback_is_passed_to_the_server(
    management: str, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The provider refuses here; tests/registry/api/login/test_login.py has one that doesn't."""
    (port,) = free_ports(1)
    asked: dict[str, str] = {}
    closed = threading.Event()

    def browse(url: str) -> bool:
        """Runs in the foreground until it is closed, as a text browser does, and opens a connection ahead of need."""
        back = f"http://127.0.0.1:{port}/oidc/callback?error=access_denied&state="
        with socket.create_connection(("127.0.0.1", port)), socket.create_connection(("127.0.0.1", port)) as hasty:
            for stray in (f"http://127.0.0.1:{port}/favicon.ico", f"{back}of-an-older-page"):
                with pytest.raises(urllib.error.HTTPError) as refused:
                    urllib.request.urlopen(stray, timeout=10)
                refused.value.close()
            hasty.sendall(f"GET {back}{parse_qs(urlsplit(url).query)['state'][0]} HTTP/1.1\r\n\r\n".encode())
            hasty.shutdown(socket.SHUT_RDWR)
        closed.wait(60)
        return True

    config = {
        "OIDCDiscoveryURL": "https://id.example.org",
        "OIDCClientID": "volstore",
        "AllowedRedirectURIs": [f"http://localhost:{port}/oidc/callback"],
    }
    body = {**METHOD, "Name": "sso", "Type": "OIDC", "Config": config}
    assert (await cli("acl", "auth-method", "apply", "-", stdin=json.dumps(body).encode())).code == 0
    monkeypatch.setattr("webbrowser.open", browse)
    put = SyncClient.put

    def answering(client: SyncClient, path: str, body: Any) -> Any:
        if path != "/v1/acl/oidc/auth-url":
            return put(client, path, body)
        asked.update(body)
        return {"AuthURL": "https://id.example.org/auth?state=s1"}

    monkeypatch.setattr(SyncClient, "put", answering)
    ended = await cli("login", "-oidc-callback-addr", f"localhost:{port}")
    closed.set()
    assert asked["RedirectURI"] == f"http://localhost:{port}/oidc/callback"
    assert (ended.code, ended.stderr.splitlines()[-1]) == (1, "Error logging in: access_denied")
