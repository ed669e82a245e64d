"""Pages of members may ask, those of other sites get no answer that a browser would show them, and change nothing."""

from dataclasses import replace

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.http.auth.csrf import shared_with


async def test_a_members_page_may_read_answers_and_a_strangers_may_not(api: Api) -> None:
    (server,) = api.registry.cluster().servers
    member = f"http://{server.http_address}"
    for origin, allowed in ((member, member), ("http://evil.example", None), ("null", None)):
        for method in ("GET", "OPTIONS"):
            _, headers, _ = await api.do(method, "/v1/volumes?type=csi", headers={"Origin": origin})
            assert headers.get("Access-Control-Allow-Origin") == allowed


@pytest.mark.parametrize("site", ["cross-site", "same-site"])
async def test_a_page_of_another_site_changes_nothing(api: Api, site: str) -> None:
    (server,) = api.registry.cluster().servers
    for origin, expected in (("http://evil.example", 403), (f"http://{server.http_address}", 200)):
        headers = {"Origin": origin, "Sec-Fetch-Site": site}
        status, _, text = await api.do("PUT", "/v1/namespace/n", json={}, headers=headers)
        assert status == expected, text


@pytest.mark.parametrize(
    ("member", "origin", "is_trusted"),
    [
        ("10.0.0.2:4646", "https://10.0.0.2:4646", True),
        ("10.0.0.2:4646", "https://10.0.0.2:8080", False),
        ("10.0.0.2:4646", "https://10.0.0.3:4646", False),
        ("10.0.0.2:4646", "https://all.example:4646", True),
        ("10.0.0.2:4646", "https://all.example", False),
        ("10.0.0.2:4646", "https://localhost:4646", False),
        ("127.0.0.1:4646", "http://localhost:4646", True),
        ("S2.example:443", "https://s2.example", True),
        ("s2.example:443", "https://s2.example.evil.example", False),
        ("[fd00::2]:4646", "https://[fd00::2]:4646", True),
        ("10.0.0.2:4646", "https://[:4646", False),
        ("10.0.0.2:4646", "https://10.0.0.2:x", False),
    ],
)
async def test_a_page_is_trusted_by_its_members_address_even_while_that_member_is_away(member, origin, is_trusted):
    cluster = replace(InProcessRegistry().cluster(), addresses={"away": member})
    assert bool(shared_with(origin, cluster, frozenset({"all.example"}))) == is_trusted
