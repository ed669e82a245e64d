"""Without access control a node serves its own pages and clients that aren't browsers, but no pages of other sites."""

import json
from dataclasses import replace

import pytest

from tests.registry.http.conftest import SETTINGS, Api, serve, volume
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import PutAclPolicy

Headers = dict[str, str]

OWN: dict[str, Headers] = {
    "no browser": {},
    "an address that the user typed": {"Sec-Fetch-Site": "none"},
    "the console, by https or on this machine": {"Sec-Fetch-Site": "same-origin", "Origin": "http://10.0.0.1:4646"},
    "the console, behind a proxy with a name of its own": {
        "Sec-Fetch-Site": "same-origin",
        "Origin": "https://volumes.example",
    },
    "the console, from an older browser": {"Host": "10.0.0.1:4646", "Origin": "http://10.0.0.1:4646"},
    "localhost": {"Host": "localhost:4646"},
    "a name below localhost": {"Host": "s1.localhost"},
    "an IPv6 address": {"Host": "[fd00::1]:4646"},
    "a name that only this network knows": {"Host": "volstore1:4646"},
    "the same, from Node.js": {"Host": "volstore1:4646", "Accept-Language": "*", "Sec-Fetch-Mode": "cors"},
    "a program that uses any name": {"Host": "volstore.service.consul:4646", "User-Agent": "curl/8.5.0"},
    "PowerShell": {"Host": "volstore.corp.example", "User-Agent": "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4.1"},
    "a name that is configured": {"Host": "Volumes.Example:4646", "Accept-Language": "en"},
    "a name that is configured, with its last dot": {"Host": "volumes.example.", "Accept-Language": "en"},
}
FOREIGN: dict[str, Headers] = {
    "a page of another site": {"Sec-Fetch-Site": "cross-site", "Origin": "http://evil.example"},
    "a page of another port": {"Sec-Fetch-Site": "same-site", "Origin": "http://127.0.0.1:1"},
    "a link on another site": {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"},
    "an older browser's foreign page": {"Origin": "http://evil.example"},
    "a page without an origin": {"Origin": "null"},
    "a name that leads here": {"Host": "rebind.evil.example:4646", "Accept-Language": "en"},
    "the same, from a page that empties the language": {"Host": "rebind.evil.example", "Accept-Language": ""},
    "the same, in a Firefox without one": {"Host": "rebind.evil.example", "User-Agent": "Gecko/20100101 Firefox/128"},
    "a name that leads here, as its own origin": {
        "Host": "rebind.evil.example",
        "Origin": "http://rebind.evil.example",
        "Sec-Fetch-Site": "same-origin",
    },
    "a short name, which anybody on the network may answer for": {"Host": "printer:4646", "Accept-Language": "en"},
    "the same, in a headless browser": {"Host": "printer:4646", "User-Agent": "Mozilla/5.0 AppleWebKit/537.36"},
    "a name that begins like an address": {"Host": "127.0.0.1.evil.example", "Accept-Language": "en"},
    "a name that is none": {"Host": "[::1.evil.example", "Accept-Language": "en"},
}
BODY = json.dumps({"Volumes": [volume("v")]}).encode()


@pytest.mark.parametrize("headers", OWN.values(), ids=OWN)
async def test_own_pages_and_programs_are_served(headers: Headers) -> None:
    async for api in serve(replace(SETTINGS, names=frozenset({"volumes.example"}))):
        assert (await api.get("/v1/volumes?type=csi", headers=headers))[0] == 200


@pytest.mark.parametrize("headers", FOREIGN.values(), ids=FOREIGN)
async def test_no_route_serves_a_page_of_somebody_else(api: Api, headers: Headers) -> None:
    """A body of text/plain is sent without asking the node first."""
    plain = {**headers, "Content-Type": "text/plain"}
    for method, path in (("POST", "/v1/volume/csi/v"), ("PUT", "/v1/volume/csi/v"), ("GET", "/v1/nodes")):
        status, _, text = await api.do(method, path, headers=plain, data=BODY)
        assert status == 403
        assert "without a token" in text
    assert (await api.do("OPTIONS", "/v1/volumes", headers=headers))[0] == 403
    assert (await api.get("/v1/volumes"))[2] == []


async def test_a_link_may_lead_to_the_console_and_nothing_else(api: Api) -> None:
    followed = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}
    assert (await api.get("/ui/", headers=followed))[0] == 200
    assert (await api.get("/ui/", headers={**followed, "Sec-Fetch-Mode": "no-cors"}))[0] == 403
    assert (await api.get("/v1/volumes", headers=followed))[0] == 403


async def test_with_access_control_a_token_decides_alone() -> None:
    async for api in serve(replace(SETTINGS, acl_enabled=True)):
        headers = {"Host": "any.example", "Sec-Fetch-Site": "cross-site"}
        token = {"X-Nomad-Token": "11111111-2222-4333-8444-555555555555"}
        status, _, text = await api.get("/v1/volumes?type=csi", headers={**headers, **token})
        assert (status, text) == (403, "ACL token not found")
        assert (await api.get("/v1/volumes", headers={"Host": "any.example"}))[0] == 200


@pytest.mark.parametrize("headers", FOREIGN.values(), ids=FOREIGN)
async def test_no_page_of_somebody_else_makes_the_first_token(headers: Headers) -> None:
    """It would choose the secret, and rule the cluster with it."""
    chosen = b'{"BootstrapSecret":"11111111-2222-4333-8444-555555555555"}'
    by_browser = {"Origin": f"http://{headers.get('Host', 'evil.example')}", **headers, "Content-Type": "text/plain"}
    async for api in serve(replace(SETTINGS, acl_enabled=True)):
        for method in ("POST", "PUT"):
            assert (await api.do(method, "/v1/acl/bootstrap", headers=by_browser, data=chosen))[0] == 403
        made_up = {**by_browser, "X-Nomad-Token": "any"}
        assert (await api.do("POST", "/v1/acl/bootstrap", headers=made_up, data=chosen))[0] == 403
        program = {"Host": headers.get("Host", "volumes.example")}
        assert (await api.do("POST", "/v1/acl/bootstrap", headers=program, data=chosen))[0] == 200


@pytest.mark.parametrize("kind", ["text/plain", "Text/Plain;charset=UTF-8"])
async def test_a_body_of_plain_text_is_refused_only_to_browsers(api: Api, kind: str) -> None:
    await api.report_node()
    of_browser = {"Content-Type": kind, "Accept-Language": "en"}
    for options in ({}, {"chunked": True}):
        status, _, text = await api.do("POST", "/v1/volume/csi/v", headers=of_browser, data=BODY, **options)
        assert (status, "Content-Type: application/json" in text) == (403, True)
    assert (await api.get("/v1/volumes?type=csi", headers={"Content-Type": kind}))[2] == []
    of_curl = {"Content-Type": "application/x-www-form-urlencoded"}
    of_node = {"Content-Type": kind, "Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
    for headers in (of_curl, of_node, {"Content-Type": kind}):
        assert (await api.do("POST", "/v1/volume/csi/v", headers=headers, data=BODY))[0] == 200


async def test_a_page_under_another_name_does_not_get_the_rights_of_the_anonymous() -> None:
    rules, program = 'node { policy = "read" }', {"Host": "rebind.evil.example"}
    page = {**program, "Accept-Language": "en"}
    async for api in serve(replace(SETTINGS, acl_enabled=True)):
        assert (await api.get("/v1/status/leader", headers=page))[0] == 200
        api.registry.apply(PutAclPolicy("anonymous", "", rules, parse_policy(rules)))
        assert (await api.get("/v1/nodes", headers=page))[0] == 403
        assert (await api.get("/v1/nodes", headers=program))[0] == 200
        assert (await api.get("/ui/", headers=page))[0] == 200
