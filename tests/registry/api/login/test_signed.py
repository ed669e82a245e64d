"""Tokens that are signed wrongly in every known way prove nothing."""

import base64
import hashlib
import hmac
import json
from typing import Any

import pytest
from joserfc import jwk, jws, jwt
from msgspec.structs import replace

from volstore.registry.api.login.provider import Providers
from volstore.registry.api.login.signed import ALGORITHMS, LONGEST, Unverified, public_key, verified
from volstore.registry.core.acl.rows import MethodConfig

NOW = 1_800_000_000
OWN, OTHER = (jwk.RSAKey.generate_key(2048, {"kid": name}) for name in ("own", "other"))
CURVE = jwk.ECKey.generate_key("P-256")
ED = jwk.OKPKey.generate_key("Ed25519")
GOOD: dict[str, Any] = {"iss": "https://id.example", "aud": "volstore", "sub": "ann", "iat": NOW, "exp": NOW + 600}
CONFIG = MethodConfig(
    public_keys=(OWN.as_pem(private=False).decode(),), issuers=("https://id.example",), audiences=("volstore",)
)


def signed(claims: dict[str, Any] = GOOD, key: Any = OWN, alg: str = "RS256", **header: Any) -> str:
    return str(jwt.encode({"alg": alg, **header}, claims, key, algorithms=[alg]))


def part(value: Any) -> str:
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def by_shared_secret(secret: bytes, alg: str = "HS256") -> str:
    """A token that a careless verifier accepts: its HMAC's secret is the public key, which everybody has."""
    body = f"{part({'alg': alg, 'typ': 'JWT'})}.{part(GOOD)}"
    return f"{body}.{part(hmac.new(secret, body.encode(), hashlib.sha256).digest())}"


async def check(token: str, config: MethodConfig = CONFIG, now: int = NOW) -> dict[str, Any]:
    return await verified(token, config, Providers(), now * 10**9)


async def test_a_token_that_is_signed_rightly_is_taken() -> None:
    assert await check(signed()) == GOOD
    assert (await check(signed({**GOOD, "aud": ["x", "volstore"]})))["sub"] == "ann"


PEM = OWN.as_pem(private=False)
HEAD, BODY, SIGNATURE = signed().split(".")
WRONG: dict[str, tuple[str, str]] = {
    "no signature, alg none": (f"{part({'alg': 'none'})}.{part(GOOD)}.", "it is signed by 'none'"),
    "alg None": (f"{part({'alg': 'None'})}.{part(GOOD)}.", "it is signed by 'None'"),
    "no alg": (f"{part({'typ': 'JWT'})}.{part(GOOD)}.{SIGNATURE}", "it is"),
    "alg none, signature kept": (f"{part({'alg': 'none'})}.{BODY}.{SIGNATURE}", "it is signed by 'none'"),
    "HS256 with the public key": (by_shared_secret(PEM), "it is signed by 'HS256'"),
    "HS256 with the public key, stripped": (by_shared_secret(PEM.strip()), "it is signed by 'HS256'"),
    "HS256 that says RS256": (by_shared_secret(PEM, "RS256"), "its signature is wrong"),
    "another's key": (signed(key=OTHER), "its signature is wrong"),
    "another's key under our kid": (signed(key=OTHER, kid="own"), "its signature is wrong"),
    "its own key in its header": (signed(key=OTHER, jwk=OTHER.as_dict(private=False)), "its signature is wrong"),
    "another alg": (signed(alg="RS512"), "it is signed by 'RS512', and RS256 will do"),
    "an altered claim": (f"{HEAD}.{part({**GOOD, 'sub': 'root'})}.{SIGNATURE}", "its signature is wrong"),
    "no signature": (f"{HEAD}.{BODY}.", "its signature is wrong"),
    "cut": (f"{HEAD}.{BODY}.{SIGNATURE[:-8]}", "its signature is wrong"),
    "two parts": (f"{HEAD}.{BODY}", "it is no signed JWT"),
    "five parts, as encrypted ones have": (f"{HEAD}.{BODY}.{SIGNATURE}.x.y", "it is no signed JWT"),
    "nothing": ("", "it is no signed JWT"),
    "no JSON": ("a.b.c", "it is no signed JWT"),
    "not ASCII": ("é.é.é", "it is no signed JWT"),
    "too long": ("x" * (LONGEST + 1), "it is longer than"),
    "another issuer": (signed({**GOOD, "iss": "https://id.example.evil"}), "its issuer is"),
    "no issuer": (signed({**GOOD, "iss": None}), "its issuer is"),
    "an issuer in a list": (signed({**GOOD, "iss": ["https://id.example"]}), "its issuer is"),
    "another audience": (signed({**GOOD, "aud": "payroll"}), "it is for 'payroll'"),
    "no audience": (signed({**GOOD, "aud": None}), "it is for 'nobody'"),
    "other audiences": (signed({**GOOD, "aud": ["volstore2", {"volstore": 1}]}), "it is for"),
    "expired": (signed({**GOOD, "exp": NOW - 61}), "it has expired"),
    "never expires": (signed({**GOOD, "exp": None}), "it never expires"),
    "expires at a text": (signed({**GOOD, "exp": str(NOW + 60)}), "its exp is no time"),
    "expires at true": (signed({**GOOD, "exp": True}), "its exp is no time"),
    "expires at infinity": (signed({**GOOD, "exp": 1e300}), "its exp is no time"),
    "not yet valid": (signed({**GOOD, "nbf": NOW + 61}), "it isn't valid yet (nbf)"),
    "issued tomorrow": (signed({**GOOD, "iat": NOW + 86400}), "it isn't valid yet (iat)"),
}


@pytest.mark.parametrize(("token", "why"), WRONG.values(), ids=WRONG)
async def test_a_token_that_is_signed_wrongly_is_refused_with_its_reason(token: str, why: str) -> None:
    with pytest.raises(Unverified) as refused:
        await check(token)
    assert why in str(refused.value)


async def test_a_token_for_somebody_is_not_for_a_method_that_names_no_audience() -> None:
    nobody = replace(CONFIG, audiences=())
    with pytest.raises(Unverified, match="which BoundAudiences doesn't name"):
        await check(signed(), nobody)
    assert (await check(signed({name: GOOD[name] for name in ("iss", "sub", "iat", "exp")}), nobody))["sub"] == "ann"


@pytest.mark.parametrize("time", [{"exp": NOW - 100}, {"nbf": NOW + 100}, {"iat": NOW + 100}])
async def test_only_the_clocks_leeway_extends_a_tokens_times(time) -> None:
    token, hour = signed({**GOOD, **time}), 3600 * 10**9
    assert await check(token, replace(CONFIG, clock_leeway=101 * 10**9))
    with pytest.raises(Unverified, match=r"has expired|isn't valid yet"):
        await check(token, replace(CONFIG, expiration_leeway=hour, not_before_leeway=hour))


async def test_a_token_without_a_beginning_is_valid_only_shortly_before_its_end() -> None:
    undated = {**GOOD, "iat": None}
    with pytest.raises(Unverified, match="neither nbf nor iat"):
        await check(signed(undated))
    assert await check(signed(undated), replace(CONFIG, not_before_leeway=600 * 10**9))
    assert await check(signed({**undated, "exp": NOW + 200}))


@pytest.mark.filterwarnings("ignore:EdDSA is deprecated")  # when it signs here
@pytest.mark.parametrize(("key", "alg"), [(CURVE, "ES256"), (ED, "EdDSA"), (OWN, "PS256")])
async def test_other_algorithms_count_where_the_method_names_them(key: Any, alg: str) -> None:
    config = replace(CONFIG, public_keys=(key.as_pem(private=False).decode(),))
    token = signed(key=key, alg=alg)
    with pytest.raises(Unverified, match="and RS256 will do"):
        await check(token, config)
    assert await check(token, replace(config, algorithms=ALGORITHMS)) == GOOD


@pytest.mark.parametrize(
    "pem", ["", "x", "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----", OWN.as_pem(private=True).decode()]
)
def test_input_that_is_no_public_key_is_refused(pem: str) -> None:
    with pytest.raises(ValueError, match="public key"):
        public_key(pem)


def with_header(**fields):
    body = f"{part({'alg': 'RS256', **fields})}.{part(GOOD)}"
    return f"{body}.{part(jws.JWSRegistry().get_alg('RS256').sign(body.encode(), OWN))}"


@pytest.mark.parametrize("fields", [{"client_id": "volstore"}, {"cat": {"a": 1}}, {"x5c": ["A" * 2000] * 3}])
async def test_unknown_and_long_fields_of_a_header_are_ignored(fields):
    assert await check(with_header(**fields)) == GOOD


async def test_an_unknown_field_that_the_signer_calls_critical_is_refused():
    with pytest.raises(Unverified, match=r"unknown extensions \(crit\): \['cat'\]"):
        await check(with_header(cat=1, crit=["cat"]))
