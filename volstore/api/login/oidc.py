"""OpenID Connect's authorization code flow, with PKCE (RFC 7636): makes the browser's address, and exchanges its code
for claims.

Members store nothing between the two steps: `state` contains the time, signed with the method's key, which every member
has. The signature covers the redirect, the client's nonce and the method, so `state` is valid only for them.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
from typing import Any
from urllib.parse import quote, urlencode

from volstore.api.login.provider import ProviderError, Providers, ask
from volstore.api.login.signed import Claims, Unverified, check, signed_by_provider
from volstore.core.acl.rows import AuthMethod

BEGUN_FOR = 600 * 10**9
"""The longest time between the two steps, in nanoseconds."""
_TIME, _RANDOM = 8, 16


async def address(method: AuthMethod, redirect_uri: str, nonce: str, providers: Providers, now: int) -> str:
    """The address at which the browser logs in. Raises Unverified for a redirect that the method doesn't allow, and
    ProviderError."""
    config = method.config
    if redirect_uri not in config.redirect_uris:
        raise Unverified(f"AllowedRedirectURIs doesn't have {redirect_uri[:200]!r}")
    found = await providers.discover(config.discovery_url, "\n".join(config.discovery_ca))
    state = _begun(method, redirect_uri, nonce, now)
    asked = {
        "response_type": "code",
        "client_id": config.client_id,
        "redirect_uri": redirect_uri,
        "scope": " ".join(dict.fromkeys(("openid", *config.scopes))),
        "state": state,
        "nonce": nonce,
    }
    if config.pkce:
        challenge = _encoded(hashlib.sha256(_verifier(method, state).encode()).digest())
        asked |= {"code_challenge": challenge, "code_challenge_method": "S256"}
    endpoint = _endpoint(found, "authorization_endpoint")
    return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(asked)}"


async def claims_for(
    method: AuthMethod,
    code: str,
    state: str,
    redirect_uri: str,
    nonce: str,
    issuer: str,
    providers: Providers,
    now: int,
) -> Claims:
    """Exchange `code` for claims. `issuer`: "" if the provider named none. Raises Unverified, ProviderError."""
    config = method.config
    _check_begun(method, state, redirect_uri, nonce, now)
    ca = "\n".join(config.discovery_ca)
    found = await providers.discover(config.discovery_url, ca)
    if issuer and issuer != found["issuer"]:
        raise Unverified("another provider answered (RFC 9207)")
    form = {"grant_type": "authorization_code", "code": code, "redirect_uri": redirect_uri}
    if config.pkce:
        form["code_verifier"] = _verifier(method, state)
    headers = {}
    if config.client_secret and "client_secret_basic" in _supported(found):
        pair = f"{quote(config.client_id, safe='')}:{quote(config.client_secret, safe='')}"
        headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
    else:
        form["client_id"] = config.client_id
        if config.client_secret:
            form["client_secret"] = config.client_secret
    given = await ask(_endpoint(found, "token_endpoint"), ca, form, headers)
    claims = await signed_by_provider(
        str(given.get("id_token", "")), _endpoint(found, "jwks_uri"), ca, config, providers
    )
    check(claims, config, str(found["issuer"]), (config.client_id,), now)
    if not hmac.compare_digest(str(claims.get("nonce", "")).encode(), nonce.encode()):
        raise Unverified("it was made for another login (nonce)")
    if claims.get("azp", config.client_id) != config.client_id:
        raise Unverified("it was made for another client (azp)")
    if config.audiences:
        check(claims, config, "", config.audiences, now)
    if not config.no_user_info and isinstance(found.get("userinfo_endpoint"), str):
        bearer = {"Authorization": f"Bearer {given.get('access_token', '')}"}
        more = await ask(found["userinfo_endpoint"], ca, headers=bearer)
        if more.get("sub") != claims.get("sub"):
            raise Unverified("the provider's user info is somebody else's (sub)")
        claims = {**more, **claims}
    return claims


def _supported(found: dict[str, Any]) -> Any:
    """The provider's methods for client authentication; if absent, the default of RFC 8414 §2."""
    stated = found.get("token_endpoint_auth_methods_supported")
    return stated if isinstance(stated, list) else ["client_secret_basic"]


def _endpoint(found: dict[str, Any], name: str) -> str:
    endpoint = found.get(name)
    if not isinstance(endpoint, str):
        raise ProviderError(f"the provider names no {name}")
    return endpoint


def _begun(method: AuthMethod, redirect_uri: str, nonce: str, now: int) -> str:
    moment = now.to_bytes(_TIME, "big") + os.urandom(_RANDOM)
    return _encoded(moment + _mark(method, "state", moment, redirect_uri, nonce))


def _check_begun(method: AuthMethod, state: str, redirect_uri: str, nonce: str, now: int) -> None:
    try:
        given = base64.urlsafe_b64decode(state + "=" * (-len(state) % 4))
    except ValueError:
        given = b""
    moment, mark = given[: _TIME + _RANDOM], given[_TIME + _RANDOM :]
    if not hmac.compare_digest(mark, _mark(method, "state", moment, redirect_uri, nonce)):
        raise Unverified("this login wasn't begun here (state)")
    if not 0 <= now - int.from_bytes(moment[:_TIME], "big") + 60 * 10**9 <= BEGUN_FOR + 60 * 10**9:
        raise Unverified("this login was begun too long ago: begin again")


def _verifier(method: AuthMethod, state: str) -> str:
    return _encoded(_mark(method, "pkce", state.encode()))


def _mark(method: AuthMethod, purpose: str, *parts: bytes | str) -> bytes:
    """The signature of `state`; only members can make it. Each part has its length before it, so that parts can't
    shift."""
    mark = hmac.new(method.key, digestmod=hashlib.sha256)
    for part in (purpose, method.name, *parts):
        encoded = part.encode() if isinstance(part, str) else part
        mark.update(len(encoded).to_bytes(8, "big") + encoded)
    return mark.digest()


def _encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
