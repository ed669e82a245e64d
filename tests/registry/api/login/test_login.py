"""Logging in over real sockets, by an identity provider that others wrote (oidc-provider-mock)."""

import time
from collections.abc import AsyncIterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
import requests
import structlog
from joserfc import jwk, jwt

from tests.registry.api.acl.helpers import Behind
from tests.registry.api.login.helpers import CONFIG, OIDC, REDIRECT, provider
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import DENIED, MANAGEMENT, client, served, with_token
from volstore.registry.api.login import signed
from volstore.registry.api.login.provider import Providers
from volstore.registry.core.acl.methods import DeleteBindingRule, PutBindingRule
from volstore.registry.core.acl.rows import GrantedToken
from volstore.registry.core.acl.tables import ONE_FAMILY

__all__ = ["provider"]

RULE = {"AuthMethod": "sso", "Selector": "storage in list.groups", "BindType": "policy", "BindName": "p-00000001"}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        client(one, 1, 'namespace "default" { policy = "read" }')
        yield one


async def post(api: Api, path: str, body: dict[str, Any], secret: str = "") -> tuple[int, Any]:
    options = with_token(secret) if secret else {}
    status, _, answer = await api.do("POST", f"/v1/acl/{path}", json=body, **options)
    return status, answer


async def make(api: Api, provider: str, **config: Any) -> None:
    body = {**OIDC, "Config": {**CONFIG, "OIDCDiscoveryURL": provider, **config}}
    assert (await post(api, "auth-method", body, MANAGEMENT))[0] == 200
    assert (await post(api, "binding-rule", RULE, MANAGEMENT))[0] == 200


def browse(url: str, who: str = "ann") -> dict[str, str]:
    """The redirect from the provider to the browser after `who` has logged in there."""
    answer = requests.post(url, data={"sub": who}, allow_redirects=False, timeout=10)
    place = answer.headers["Location"]
    assert place.startswith(REDIRECT)
    return {name: values[0] for name, values in parse_qs(urlsplit(place).query).items()}


def exchanged(provider: str, code: str) -> str:
    form = {"grant_type": "authorization_code", "code": code, "redirect_uri": REDIRECT}
    answer = requests.post(f"{provider}/oauth2/token", data=form, auth=("ci", "x"), timeout=10)
    return str(answer.json()["id_token"])


async def programs(api: Api) -> jwk.ECKey:
    """An auth method for all that this key signs."""
    key = jwk.ECKey.generate_key("P-256")
    config = {
        "JWTValidationPubKeys": [key.as_pem(private=False).decode()],
        "SigningAlgs": ["ES256"],
        "ClaimMappings": {"user": "user"},
    }
    body = {"Name": "ci", "Type": "JWT", "TokenLocality": "local", "MaxTokenTTL": "1h", "Config": config}
    assert (await post(api, "auth-method", body, MANAGEMENT))[0] == 200
    rule = {"AuthMethod": "ci", "BindType": "policy", "BindName": "p-00000001"}
    assert (await post(api, "binding-rule", rule, MANAGEMENT))[0] == 200
    return key


async def begin(api: Api, nonce: str = "n1", **changes: str) -> tuple[int, Any]:
    return await post(
        api, "oidc/auth-url", {"AuthMethodName": "sso", "RedirectURI": REDIRECT, "ClientNonce": nonce, **changes}
    )


async def complete(api: Api, back: dict[str, str], nonce: str = "n1", **changes: str) -> tuple[int, Any]:
    body = {"AuthMethodName": "sso", "RedirectURI": REDIRECT, "ClientNonce": nonce, "State": back["state"]}
    return await post(api, "oidc/complete-auth", {**body, "Code": back["code"], **changes})


@pytest.mark.slow
async def test_a_browser_logs_in_and_gets_what_the_rules_say(api: Api, provider: str) -> None:
    await make(api, provider)
    listed = (await api.get("/v1/acl/auth-methods"))[2]  # nobody has a token yet
    assert [(one["Name"], one["Type"], one["Default"]) for one in listed] == [("sso", "OIDC", True)]
    status, answer = await begin(api)
    asked = parse_qs(urlsplit(answer["AuthURL"]).query)
    assert (status, asked["scope"], asked["code_challenge_method"]) == (200, ["openid email"], ["S256"])
    status, token = await complete(api, browse(answer["AuthURL"]))
    assert (status, token["Name"], token["Policies"]) == (200, "OIDC-sso of ann", ["p-00000001"]), token
    assert token["ExpirationTTL"] == "1h0m0s"
    assert (await api.get("/v1/volume/csi/of-default", **with_token(token["SecretID"])))[0] == 200


@pytest.mark.slow
async def test_a_user_that_is_in_no_group_that_counts_gets_no_token(api: Api, provider: str) -> None:
    await make(api, provider)
    _, answer = await begin(api)
    count = len(api.registry.state.access.tokens)
    assert await complete(api, browse(answer["AuthURL"], "mallory")) == (400, "no role or policy bindings matched")
    assert len(api.registry.state.access.tokens) == count


@pytest.mark.slow
async def test_a_callback_that_belongs_to_another_login_is_refused(api: Api, provider: str) -> None:
    await make(api, provider)
    status, text = await begin(api, RedirectURI="https://evil.example/")
    assert (status, text.startswith("unauthorized redirect_uri")) == (400, True)
    _, answer = await begin(api)
    back = browse(answer["AuthURL"])
    _, other = await begin(api, "n2")
    others = browse(other["AuthURL"])
    for changes, why in (
        ({"ClientNonce": "n2"}, "wasn't begun here (state)"),
        ({"State": back["state"][:-2] + "AA"}, "wasn't begun here (state)"),
        ({"State": ""}, "wasn't begun here (state)"),
        ({"Iss": "https://evil.example"}, "another provider answered"),
        ({"Code": others["code"]}, "made for another login (nonce)"),
        ({"Code": "guess"}, "answers 400"),
    ):
        status, text = await complete(api, back, **changes)
        assert (status, why in text) == (401, True), text
    assert (await complete(api, back))[0] == 200
    assert (await complete(api, back))[0] == 401  # a code is good once


@pytest.mark.slow
async def test_a_program_logs_in_with_a_token_that_the_provider_signed(api: Api, provider: str) -> None:
    asked = f"{provider}/oauth2/authorize?response_type=code&client_id=ci&scope=openid&redirect_uri={REDIRECT}"
    given = exchanged(provider, browse(asked)["code"])
    config = {"OIDCDiscoveryURL": provider, "BoundAudiences": ["ci"], "ClaimMappings": {"sub": "sub"}}
    body = {**OIDC, "Name": "ci", "Type": "JWT", "Config": config, "TokenNameFormat": "ci of ${value.sub}"}
    assert (await post(api, "auth-method", body, MANAGEMENT))[0] == 200
    rule = {"AuthMethod": "ci", "Selector": "value.sub == ann", "BindType": "management"}
    assert (await post(api, "binding-rule", rule, MANAGEMENT))[0] == 200
    status, token = await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given})
    assert (status, token["Type"], token["Name"]) == (200, "management", "ci of ann"), token
    elsewhere = {**body, "Config": {**config, "BoundIssuer": ["https://id.example.org"]}}
    assert (await post(api, "auth-method", elsewhere, MANAGEMENT))[0] == 200
    status, text = await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given})
    assert (status, f"its issuer is '{provider}'" in text) == (401, True), text
    by_keys = {**body, "Config": {"JWKSURL": f"{provider}/jwks", "BoundAudiences": ["other"]}}
    assert (await post(api, "auth-method", by_keys, MANAGEMENT))[0] == 200
    status, text = await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given})
    assert (status, text.startswith("unable to validate provided token: it is for 'ci'")) == (401, True), text
    assert (await post(api, "login", {"AuthMethodName": "none", "LoginToken": given}))[0] == 400


async def test_people_whose_tokens_name_no_subject_are_told_apart_by_what_the_method_takes(api: Api) -> None:
    key = await programs(api)
    subjects = []
    for user in ("ann", "bob", "ann"):
        given = jwt.encode({"alg": "ES256"}, {"user": user, "exp": int(time.time()) + 150}, key)
        status, token = await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given})
        assert status == 200, token
        row = api.registry.state.access.tokens.rows[token["AccessorID"]]
        assert isinstance(row, GrantedToken)
        subjects.append(row.subject.partition("\n")[0])
    assert subjects == ["ci user=ann", "ci user=bob", "ci user=ann"]


async def test_a_rule_that_another_node_made_a_moment_ago_counts_here_too(api: Api) -> None:
    key = await programs(api)
    (rule,) = api.registry.state.access.rules
    assert api.registry.apply(DeleteBindingRule(rule.id)).status == 200
    given = jwt.encode({"alg": "ES256"}, {"sub": "x", "exp": int(time.time()) + 150}, key)
    body = {"AuthMethodName": "ci", "LoginToken": given}
    assert await post(api, "login", body) == (400, "no role or policy bindings matched")
    late = PutBindingRule(rule.id, method="ci", bind_type=rule.bind_type, bind_name=rule.bind_name, new=True)
    Behind(api, lambda: api.registry.apply(late))
    assert (await post(api, "login", body))[0] == 200


async def test_the_jobs_of_one_project_leave_each_other_their_tokens(api: Api) -> None:
    key = await programs(api)
    claims = {"sub": "project", "exp": int(time.time()) + 150}
    tokens = []
    for job in range(3 * ONE_FAMILY):
        given = jwt.encode({"alg": "ES256"}, {**claims, "job": job}, key)
        tokens.append((await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given}))[1]["AccessorID"])
    assert all(token in api.registry.state.access.tokens.rows for token in tokens)
    for _ in range(ONE_FAMILY + 1):
        tokens.append((await post(api, "login", {"AuthMethodName": "ci", "LoginToken": given}))[1]["AccessorID"])
    gone = [token for token in tokens if token not in api.registry.state.access.tokens.rows]
    assert gone, "one signed token gives any number of tokens"


@pytest.mark.slow
async def test_a_clients_secret_is_shown_to_nobody_and_stays_when_it_is_sent_back(api: Api, provider: str) -> None:
    await make(api, provider)
    _, _, shown = await api.get("/v1/acl/auth-method/sso", **with_token(MANAGEMENT))
    assert shown["Config"]["OIDCClientSecret"] == "redacted"
    assert (await api.do("PUT", "/v1/acl/auth-method/sso", json=shown, **with_token(MANAGEMENT)))[0] == 200
    assert api.registry.state.access.methods.rows["sso"].config.client_secret == "hush"
    _, _, again = await api.get("/v1/acl/auth-method/sso", **with_token(MANAGEMENT))
    assert again["Config"] == shown["Config"]
    moved = {**shown, "Config": {**shown["Config"], "OIDCDiscoveryURL": "https://evil.example"}}
    status, text = await post(api, "auth-method", moved, MANAGEMENT)
    assert (status, text.startswith("OIDCClientSecret: give it again")) == (400, True), text
    moved["Config"]["OIDCClientSecret"] = "new"
    assert (await post(api, "auth-method", moved, MANAGEMENT))[0] == 200
    other = client(api, 2, 'namespace "*" { policy = "write" }')
    for path in ("auth-method/sso", "binding-rules"):
        assert (await api.get(f"/v1/acl/{path}", **with_token(other)))[0::2] == DENIED


@pytest.mark.parametrize(
    ("changes", "config", "error"),
    [
        ({"Type": "SAML"}, {}, "invalid token type 'SAML'"),
        ({"TokenLocality": ""}, {}, "invalid token locality"),
        ({"MaxTokenTTL": "48h"}, {}, "invalid MaxTokenTTL: from 1m to 24h"),
        ({"TokenNameFormat": "${user}"}, {}, "${user} means nothing here"),
        ({}, {"OIDCDiscoveryURL": "http://id.example.org"}, "is no https:// URL"),
        ({}, {"OIDCDiscoveryURL": "file:///etc/passwd"}, "is no https:// URL"),
        ({}, {"OIDCClientID": ""}, "OIDCClientID is missing"),
        ({}, {"AllowedRedirectURIs": []}, "AllowedRedirectURIs is missing"),
        ({}, {"SigningAlgs": ["HS256"]}, "SigningAlgs: 'HS256' is none of"),
        ({}, {"SigningAlgs": ["none"]}, "SigningAlgs: 'none' is none of"),
        ({}, {"DiscoveryCaPem": ["x"]}, "isn't in PEM form"),
        ({}, {"OIDCClientAssertion": {"KeySource": "nomad"}}, "Config.OIDCClientAssertion: unknown field"),
        ({"Type": "JWT"}, {"JWKSURL": "https://x.example/k"}, "give one of JWTValidationPubKeys, JWKSURL and"),
        ({"Type": "JWT"}, {"OIDCDiscoveryURL": "", "JWTValidationPubKeys": ["x"]}, "this is no public key"),
    ],
)
async def test_a_method_by_which_nobody_could_log_in_safely_is_refused(
    api: Api, changes: dict[str, Any], config: dict[str, Any], error: str
) -> None:
    whole = {**CONFIG, "OIDCDiscoveryURL": "https://id.example.org", **config}
    status, text = await post(api, "auth-method", {**OIDC, **changes, "Config": whole}, MANAGEMENT)
    assert (status, error in text) == (400, True), text


async def test_a_crowd_of_logins_takes_turns_after_its_barrier(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The barrier lets them all go on at once, and anybody can have signatures checked."""
    await programs(api)
    steps, barrier = list[str](), api.registry.barrier

    async def noted_barrier(*, stale: bool, deadline: float) -> object:
        steps.append("barrier")
        return await barrier(stale=stale, deadline=deadline)

    async def noted_turn(caller: str, later_seconds: float = 0.0) -> None:
        steps.append("turn")

    monkeypatch.setattr(api.registry, "barrier", noted_barrier)
    monkeypatch.setattr(api.server._scheduler.work, "wait", noted_turn)
    monkeypatch.setattr(api.server._scheduler, "is_used_up", lambda: True)
    assert (await post(api, "login", {"AuthMethodName": "ci", "LoginToken": "x"}))[0] == 401
    assert steps[-2:] == ["barrier", "turn"]


async def test_failed_logins_do_not_fill_the_log(api: Api) -> None:
    await programs(api)
    api.server._service.warnings._clock = lambda: 0.0
    with structlog.testing.capture_logs() as logged:
        for _ in range(10):
            assert (await post(api, "login", {"AuthMethodName": "ci", "LoginToken": "x"}))[0] == 401
    assert [line["event"] for line in logged].count("login_refused") == 4


async def test_a_mapped_claim_that_is_an_object_gets_no_token(api: Api) -> None:
    claims = {"user": {"name": "ann"}, "exp": int(time.time()) + 60}
    token = jwt.encode({"alg": "ES256"}, claims, await programs(api))
    status, text = await post(api, "login", {"AuthMethodName": "ci", "LoginToken": token})
    assert (status, "its claim 'user' holds a value that is no text" in text) == (401, True)


@pytest.mark.slow
async def test_a_provider_that_announces_iss_must_be_named_in_the_callback(api: Api, provider: str, monkeypatch):
    discover = Providers.discover

    async def announcing(*arguments):
        return await discover(*arguments) | {"authorization_response_iss_parameter_supported": True}

    monkeypatch.setattr(Providers, "discover", announcing)
    await make(api, provider)
    back = browse((await begin(api))[1]["AuthURL"])
    status, text = await complete(api, back)
    assert (status, "lacks the parameter iss" in text) == (401, True)
    assert (await complete(api, back, Iss=provider))[0] == 200


@pytest.mark.slow
async def test_the_user_info_wins_over_the_id_token_except_for_the_issuer(api: Api, provider: str, monkeypatch):
    ask = signed.ask

    async def with_other_user_info(url, *arguments, **options):
        answer = await ask(url, *arguments, **options)
        return answer | {"email": "new@example.org", "iss": "another"} if url.endswith("userinfo") else answer

    monkeypatch.setattr(signed, "ask", with_other_user_info)
    await make(api, provider, ClaimMappings={"email": "email", "iss": "iss"})
    selector = f'value.email == "new@example.org" and value.iss == "{provider}"'
    rule = {"AuthMethod": "sso", "Selector": selector, "BindType": "management"}
    assert (await post(api, "binding-rule", rule, MANAGEMENT))[0] == 200
    assert (await complete(api, browse((await begin(api))[1]["AuthURL"])))[1]["Type"] == "management"
