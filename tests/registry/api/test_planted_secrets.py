"""Secrets that were planted everywhere are in no answer to a read, no event and no line of the log."""

from collections.abc import AsyncIterator
from itertools import product

import pytest
from structlog.testing import capture_logs

from tests.registry.http.conftest import Api, volume
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, served, with_token
from tests.registry.http.routes import API, ENDLESS

MARK = "planted-"
MANAGER = with_token(MANAGEMENT)
METHOD = {
    "Name": "sso",
    "Type": "OIDC",
    "TokenLocality": "local",
    "MaxTokenTTL": "1h",
    "Config": {
        "OIDCDiscoveryURL": "https://idp.example",
        "OIDCClientID": "volstore",
        "OIDCClientSecret": f"{MARK}client",
        "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
    },
}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        yield one


async def test_no_read_no_event_and_no_log_shows_a_secret(api: Api) -> None:
    hidden = [MARK, MANAGEMENT, NODE_SECRET]
    with capture_logs() as logs:

        async def done(method: str, path: str, json: object = None) -> dict[str, object]:
            status, _, answer = await api.do(method, path, json=json, **MANAGER)
            assert status == 200, answer
            return dict(answer) if isinstance(answer, dict) else {}

        for number in range(2):  # the second time they change, which history tells
            for id in ("kept", "gone"):
                options = {"FSType": "ext4", "MountFlags": [f"password={MARK}flag{number}"]}
                body = volume(id, Secrets={"key": f"{MARK}{number}"}, MountOptions=options)
                await done("PUT", f"/v1/volume/csi/{id}", {"Volumes": [body]})
        await done("DELETE", "/v1/volume/csi/gone")
        await done("PUT", "/v1/acl/auth-method", METHOD)
        token = await done("PUT", "/v1/acl/token", {"Name": "t", "Type": "management"})
        offered = await done("PUT", "/v1/acl/token/onetime")
        one_time = offered["OneTimeToken"]
        assert isinstance(one_time, dict)
        hidden += [str(token["SecretID"]), str(one_time["OneTimeSecretID"])]
        opened = await done("PUT", "/v1/acl/token/onetime/exchange", {"OneTimeSecretID": hidden[-1]})
        session = opened["Token"]
        assert isinstance(session, dict)
        hidden.append(str(session["SecretID"]))
        ids = ("kept", "gone", "n1", "sso", "plugin-id1", str(token["AccessorID"]), str(session["AccessorID"]))
        texts = []
        for route in API:
            if "GET" not in route.endpoints:
                continue
            paths = {route.path.replace("{id}", id) for id in ids}
            for path, query in product(sorted(paths), ("", "?namespace=*", f"?as_of={api.registry.state.index - 1}")):
                status, headers, answer = await api.get(path + query, **MANAGER)
                assert status != 500, (path, answer)
                texts.append((path + query, f"{dict(headers)} {answer}"))
        async with api.request("GET", f"{ENDLESS[0].path}?index=1&namespace=*", **MANAGER) as stream:
            events = b""
            while b"ACLToken" not in events or str(session["AccessorID"]).encode() not in events:
                events += await stream.content.readany()
            texts.append(("events", events.decode()))
    texts.append(("logs", str(logs)))
    assert any("sso" in text for _, text in texts)
    assert [(where, secret) for where, text in texts for secret in hidden if secret in text] == []
