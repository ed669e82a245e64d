"""Helpers that the tests of logins share."""

import json
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import requests

from tests.process.agents import free_ports

REDIRECT = "http://localhost:4649/oidc/callback"
ANN = {"sub": "ann", "email": "ann@example.org", "groups": ["storage", "web"]}
CONFIG: dict[str, Any] = {
    "OIDCClientID": "volstore",
    "OIDCClientSecret": "hush",
    "OIDCEnablePKCE": True,
    "OIDCScopes": ["email"],
    "AllowedRedirectURIs": [REDIRECT],
    "ClaimMappings": {"email": "email"},
    "ListClaimMappings": {"groups": "groups"},
}
OIDC: dict[str, Any] = {"Name": "sso", "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": "1h", "Default": True}


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    """Its URL."""
    (port,) = free_ports(1)
    command = [sys.executable, "-W", "ignore", "-m", "oidc_provider_mock", "-p", str(port)]
    process = subprocess.Popen([*command, "--user-claims", json.dumps(ANN)], stderr=subprocess.DEVNULL)
    url = f"http://127.0.0.1:{port}"
    try:
        while True:
            assert process.poll() is None, "the provider didn't start"
            try:
                requests.get(f"{url}/.well-known/openid-configuration", timeout=10).raise_for_status()
                break
            except requests.ConnectionError:
                continue
        yield url
    finally:
        process.terminate()
        process.wait()
