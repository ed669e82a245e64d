"""Pages of members may ask, those of other sites get no answer that a browser would show them, and change nothing."""

from __future__ import annotations

import pytest

from tests.http.conftest import Api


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
